#!/usr/bin/env python3
"""Measures the CPU of route steps, and the instructions of a plain route beside another build.

TIDEMILL_E2E_KAFKA names the target. Exits with status 3 above three times the CPU, or above 1% more instructions.
"""

import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from instructions import connect, disable_get_auxv
from local_broker import LocalBroker, exchange, packet, text

READING = {"t": 21.5, "rh": 48, "ts": 1798761600000, "fw": "2.4.1", "ok": True, "pos": {"lat": 48.137, "lon": 11.575}}
PAYLOAD = json.dumps(READING | {"note": "x" * (188 - len(json.dumps(READING)))}).encode()
FIELDS = {"device": "string", "celsius": "double", "humidity": "int", "time": "long"}
SCHEMA = {"type": "record", "name": "R", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}
STEPS = {
    "when": "payload.t > 0",
    "value": "{'device': levels[1], 'celsius': double(payload.t), 'humidity': payload.rh, 'time': payload.ts}",
    "encode": {"format": "avro", "schema": json.dumps(SCHEMA)},
}
KINDS = {"direct": {}, "buffered": {"buffer": {}}}
PUBLISHERS = 100
CALLGRIND = ["valgrind", "--tool=callgrind", "--callgrind-out-file=profile"]


def send(broker, clients, rounds):
    """Each publisher has one QoS 1 message in flight. Returns when Kafka has all messages."""
    expected = broker.request("GET", "/v1/bridges/b")["sent"] + rounds * PUBLISHERS
    for _ in range(rounds):
        for client in clients:
            client.sendall(packet(0x32, text("plant/7/data") + b"\0\x01" + PAYLOAD))
        for client in clients:
            exchange(client, b"", b"\x40\x02\0\x01")
    deadline = time.monotonic() + 120
    while (status := broker.request("GET", "/v1/bridges/b"))["sent"] < expected:
        if time.monotonic() > deadline:
            sys.exit(f"messages are missing: {status}")
        time.sleep(0.2)
    return rounds * PUBLISHERS


@contextlib.contextmanager
def warm_broker(binary, kind, steps, **options):
    bridge = KINDS[kind] | {"name": "b", "kafka": {"bootstrapServers": os.environ["TIDEMILL_E2E_KAFKA"]}}
    bridge |= {"createTopics": {"partitions": 1}, "out": [{"filter": "plant/+/data", "topic": "bench-routes"} | steps]}
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        broker = LocalBroker(stack, binary, directory, {"bridges": [bridge]}, **options)
        clients = [stack.enter_context(connect(broker.port, f"device-{number}")) for number in range(PUBLISHERS)]
        send(broker, clients, 50)
        yield broker, clients, directory


def cpu_micros(binary, kind, steps):
    with warm_broker(binary, kind, steps) as (broker, clients, _):
        before, messages = broker.cpu_micros(), send(broker, clients, 500)
        return (broker.cpu_micros() - before) / messages


def instructions(binary, kind):
    with warm_broker(binary, kind, {}, wrapper=CALLGRIND, preexec_fn=disable_get_auxv) as (broker, clients, directory):
        subprocess.run(["callgrind_control", "--zero", str(broker.process.pid)], check=True, capture_output=True)
        messages = send(broker, clients, 100)
        subprocess.run(["callgrind_control", "--dump", str(broker.process.pid)], check=True, capture_output=True)
        return int(re.search(r"^totals: (\d+)", (directory / "profile.1").read_text(), re.MULTILINE)[1]) / messages


def medians(runs):
    return map(statistics.median, zip(*runs, strict=True))


def main(binary, other=None):
    is_slow = False
    for kind in KINDS:
        plain, converted = medians([cpu_micros(binary, kind, steps) for steps in ({}, STEPS)] for _ in range(3))
        print(f"{kind}: {plain:.1f} µs per message, {converted:.1f} with steps, ratio {converted / plain:.2f}")
        is_slow |= converted > 3 * plain
        if other:
            own, beside = medians([instructions(one, kind) for one in (binary, other)] for _ in range(3))
            print(f"{kind}: {own:,.0f} instructions per message, other build {beside:,.0f}, {own / beside - 1:+.1%}")
            is_slow |= own > 1.01 * beside
    return 3 if is_slow else 0


if __name__ == "__main__":
    sys.exit(main(*(Path(path).resolve() for path in sys.argv[1:])))
