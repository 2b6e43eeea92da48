#!/usr/bin/env python3
"""Measures the connection rate while a stream stores all client events. Exits with status 3 below a ratio of 0.75."""

import contextlib
import socket
import statistics
import sys
import tempfile
import time
from pathlib import Path

from local_broker import LocalBroker, exchange, packet, text

CONNECTIONS = 10_000
CONCURRENT = 50
ROUNDS = 5
STREAMS = {"streams": [{"name": "presence", "filters": ["$events/#"], "partitions": 1}]}


def connect_and_leave(port, first):
    clients = [socket.socket() for _ in range(CONCURRENT)]
    for number, client in enumerate(clients, first):
        client.connect(("127.0.0.1", port))
        client.sendall(packet(0x10, text("MQTT") + b"\x04\x02\0\0" + text(f"device-{number}")))
    for client in clients:
        exchange(client, b"", b"\x20\x02\0\0")
        client.sendall(b"\xe0\0")
    for client in clients:
        # The broker closes first, so that the client's ports stay available.
        client.recv(1)
        client.close()


def measure(binary, has_events):
    """The connections per second, and the CPU of each in microseconds."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        broker = LocalBroker(stack, binary, directory, STREAMS | {"clientEvents": has_events})
        started, cpu = time.monotonic(), broker.cpu_micros()
        for first in range(0, CONNECTIONS, CONCURRENT):
            connect_and_leave(broker.port, first)
        rate = CONNECTIONS / (time.monotonic() - started)
        while stored_events(broker) != 2 * CONNECTIONS * has_events:
            if time.monotonic() > started + 120:
                sys.exit(f"the stream has {stored_events(broker)} events")
            time.sleep(0.1)
        return rate, (broker.cpu_micros() - cpu) / CONNECTIONS


def stored_events(broker):
        return sum(partition["hotMessages"] for partition in broker.request("GET", "/v1/streams/presence")["partitions"])


def main(binary):
    rounds = [measure(binary, False) + measure(binary, True) for _ in range(ROUNDS)]
    rate, cpu, event_rate, event_cpu = map(statistics.median, zip(*rounds, strict=True))
    print(f"without events: {rate:,.0f} connections per second, {cpu:.0f} µs of CPU each")
    print(f"with events: {event_rate:,.0f} connections per second, {event_cpu:.0f} µs, ratio {event_rate / rate:.2f}")
    return 3 if event_rate < 0.75 * rate else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
