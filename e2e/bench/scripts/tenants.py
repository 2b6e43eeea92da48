#!/usr/bin/env python3
"""Measures the p99 of one tenant while another offers ten times its quota. Exits with status 3 above a ratio of 1.5."""

import contextlib
import itertools
import multiprocessing
import statistics
import sys
import tempfile
import time
from pathlib import Path

from local_broker import LocalBroker, exchange, packet, text

QUOTA = 5000
CONFIG = {
    "auth": {"storedUsers": True},
    "sessions": {"queue": {"ageSecs": 60}},
    "tenants": [{"name": "quiet"}, {"name": "loud", "quotas": {"publishesPerSecond": QUOTA}}],
}
# The offered rate of the loud tenant. The control repeats the baseline.
OFFERS = {"baseline": QUOTA, "tenfold": 10 * QUOTA, "control": QUOTA, "idle": 0}
MESSAGE = packet(0x30, text("t") + bytes(100))
PUBLISHERS = 10
ROUNDS = 10
SAMPLES = 1000


def subscribe(client):
    exchange(client, packet(0x82, b"\0\x01" + text("t") + b"\0"), b"\x90\x03\0\x01\0")


def offer(clients, rate):
    """Publishes once per millisecond, and reads all deliveries. A full socket skips its turn."""
    subscribe(clients[0])
    unsent = dict.fromkeys(clients[1:], b"")
    for client in clients:
        client.setblocking(False)
    started = time.monotonic()
    for tick, client in enumerate(itertools.cycle(clients[1:])):
        unsent[client] = unsent[client] or MESSAGE * (rate // 1000)
        with contextlib.suppress(BlockingIOError):
            unsent[client] = unsent[client][client.send(unsent[client]) :]
        with contextlib.suppress(BlockingIOError):
            clients[0].recv(1 << 20)
        time.sleep(max(0, started + tick / 1000 - time.monotonic()))


def measure(binary, rate):
    """The p99 of the quiet tenant in microseconds, and the accepted rate of the loud tenant."""
    with contextlib.ExitStack() as stack:
        broker = LocalBroker(stack, binary, Path(stack.enter_context(tempfile.TemporaryDirectory())), CONFIG)

        def connect(user):
            password = broker.request("POST", "/v1/users", {"name": user})["password"]
            return stack.enter_context(broker.log_in("", user, password))

        loud, quiet = [connect(f"loud/{number}") for number in range(PUBLISHERS + 1)], connect("quiet/0")
        subscribe(quiet)
        load = multiprocessing.get_context("fork").Process(target=offer, args=(loud, rate))
        load.start()
        stack.callback(load.kill)
        latencies = []
        for _ in range(SAMPLES):
            time.sleep(0.0023)
            started = time.monotonic()
            exchange(quiet, MESSAGE, MESSAGE)
            latencies.append((time.monotonic() - started) * 1e6)
        accepted = broker.request("GET", "/v1/tenants")["tenants"][0]["publishesPerSecond"]
        return statistics.quantiles(latencies, n=100)[98], accepted


def main(binary):
    rounds = [{name: measure(binary, rate) for name, rate in OFFERS.items()} for _ in range(ROUNDS)]
    ratios = {name: statistics.median(one[name][0] / one["baseline"][0] for one in rounds) for name in OFFERS}
    for name, ratio in ratios.items():
        p99, accepted = map(statistics.median, zip(*(one[name] for one in rounds), strict=True))
        print(f"{name}: p99 {p99:.0f} µs, ratio {ratio:.2f}, {accepted:.0f} accepted messages per second")
    return 3 if ratios["tenfold"] > 1.5 else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
