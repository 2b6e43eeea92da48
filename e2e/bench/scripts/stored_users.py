#!/usr/bin/env python3
"""Compares a broker with 1,000,000 stored users and one with 100. Exits with status 3 if it misses a target."""

import base64
import contextlib
import hashlib
import random
import statistics
import sys
import tempfile
import time
from pathlib import Path

from local_broker import LocalBroker

COUNTS = (100, 1_000_000)
CONFIG = {"auth": {"storedUsers": True}}
RULES = [{"allow": "publish", "topics": "up/${username}/#"}, {"allow": "subscribe", "topics": "down/${username}/#"}]
# The format of a generated password. The broker keeps a copy for each user.
PARTS = (bytes(16), hashlib.pbkdf2_hmac("sha512", b"secret", bytes(16), 101))
HASH = "$".join(["$7$101", *(base64.b64encode(part).decode() for part in PARTS)])
LOGINS = 300
ROUNDS = 15


def name(number):
    return f"device-{number:013}"


def fill(broker, count):
    for start in range(0, count, 1000):
        users = [{"name": name(n), "passwordHash": HASH, "rules": RULES} for n in range(start, count)[:1000]]
        broker.request("POST", "/v1/user-imports", {"users": users})


def login_micros(broker, count):
    before = broker.cpu_micros()
    for _ in range(LOGINS):
        broker.log_in("", name(random.randrange(count)), "secret").close()
    return (broker.cpu_micros() - before) / LOGINS


def deletion_secs(broker, number):
    with broker.log_in("", name(number), "secret") as client:
        started = time.monotonic()
        broker.request("DELETE", f"/v1/users/{name(number)}")
        client.recv(1)
        return time.monotonic() - started


def main(stack, binary):
    random.seed(1)
    directories = [Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in COUNTS]
    few, many = (LocalBroker(stack, binary, directory, CONFIG) for directory in directories)
    fill(few, COUNTS[0])
    started = time.monotonic()
    fill(many, COUNTS[1])
    print(f"import: {time.monotonic() - started:.1f} s")
    rounds = [(login_micros(few, COUNTS[0]), login_micros(many, COUNTS[1])) for _ in range(ROUNDS)]
    low, high = map(statistics.median, zip(*rounds, strict=True))
    print(f"CPU per login: {low:.0f} µs with {COUNTS[0]} users, {high:.0f} µs with {COUNTS[1]}")
    deletion = max(deletion_secs(many, number) for number in range(5))
    print(f"slowest disconnect after a deletion: {deletion:.2f} s")
    imported = many.memory_kib()
    many.process.terminate()
    many.process.wait()
    started = time.monotonic()
    restarted = LocalBroker(stack, binary, directories[1], CONFIG).memory_kib()
    print(f"restart: {time.monotonic() - started:.1f} s")
    sizes = [(kib - few.memory_kib()) * 1024 // COUNTS[1] for kib in (imported, restarted)]
    print(f"bytes per user: {sizes[0]} after the import, {sizes[1]} after the restart")
    return 3 if max(sizes) > 400 or high > 1.2 * low or deletion > 2 else 0


if __name__ == "__main__":
    with contextlib.ExitStack() as resources:
        sys.exit(main(resources, Path(sys.argv[1]).resolve()))
