#!/usr/bin/env python3
"""Compares the broker's cost with 100 and with 10,000 ACL rules. Exits with status 3 if a cost more than doubles."""

import argparse
import base64
import contextlib
import hashlib
import resource
import statistics
import sys
import tempfile
from pathlib import Path

from local_broker import LocalBroker, exchange, packet, text

COUNTS = (100, 10_000)
ROUNDS = 15
CONNECTIONS = 400
BATCH = 100
USER = "site00099-a"
# Rule N of each shape, and whether all rules apply to the measured client. Otherwise only rule 99 does.
SHAPES = {
    "mosquitto": ("topic t/N", True),
    "topics": ("- {allow: all, topics: t/N}", True),
    "clientIds": ("- {allow: all, clientIds: cN, topics: t/N}", False),
    "sameRegex": (r"- {allow: all, userRegex: '^site00099-\w+$', topics: t/N}", True),
    "distinctRegex": (r"- {allow: all, userRegex: '^siteN-\w+$', topics: t/N}", False),
}


def write_files(directory, shape, count):
    rules = "".join(SHAPES[shape][0].replace("N", f"{n:05}") + "\n" for n in range(count))
    digest = base64.b64encode(hashlib.sha512(b"secret").digest()).decode()
    config = {"auth": {"passwordFiles": ["users"]}}
    if shape == "mosquitto":
        rules = f"user {USER}\n{rules}"
        config["auth"]["mosquitto"] = {"aclFile": "rules"}
    else:
        rules = f"rules:\n{rules}- {{allow: subscribe, topics: 't/#'}}\n"
        config["acl"] = {"files": ["rules"]}
    if shape == "clientIds":
        rules += "expect:\n" + "".join(f"- a as c{n:05} may publish t/{n:05}\n" for n in range(count))
    for name, content in [("rules", rules), ("users", f"{USER}:$6$${digest}\n")]:
        (directory / name).write_text(content)
    return config


class Broker(LocalBroker):
    def __init__(self, stack, binary, shape, count):
        self.stack = stack
        self.topics = range(count) if SHAPES[shape][1] else [99]
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        super().__init__(stack, binary, directory, write_files(directory, shape, count))
        self.startup = f"{self.cpu_micros() / 1e6:.2f} s, {self.memory_kib() / 1024:.0f} MiB"

    def connect(self, client_id="c00099"):
        return self.log_in(client_id, USER, "secret")

    def same_topics(self, _round):
        return self.message(self.topics[: min(COUNTS)])

    def all_topics(self, _round):
        return self.message(self.topics)

    def message(self, topics):
        """Microseconds to publish and deliver one QoS 0 message. The client uses the topics in turn."""
        messages = [packet(0x30, text(f"t/{topics[n % len(topics)]:05}") + b"x") for n in range(10_000)]
        with self.connect() as client:
            exchange(client, packet(0x82, b"\0\x01" + text("t/#") + b"\0"), b"\x90\x03\0\x01\0")
            before = self.cpu_micros()
            for start in range(0, len(messages), BATCH):
                batch = b"".join(messages[start : start + BATCH])
                exchange(client, batch, batch)
            return (self.cpu_micros() - before) / len(messages)

    def login(self, _round):
        """Microseconds to accept, authenticate and close one connection."""
        before = self.cpu_micros()
        for _ in range(BATCH):
            self.connect().close()
        return (self.cpu_micros() - before) / BATCH

    def connection(self, number):
        """KiB for one idle connection. Earlier rounds stay connected, so their memory is not reused."""
        before = self.memory_kib()
        for n in range(CONNECTIONS):
            self.stack.enter_context(self.connect(f"c{number * CONNECTIONS + n:05}"))
        return (self.memory_kib() - before) / CONNECTIONS


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the path of tidemill-broker")
    parser.add_argument("--shape", choices=SHAPES, action="append", help="measure only this shape of rule")
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print("| Rules | µs per message, same topics | All topics | µs per login | KiB per connection | Startup |")
    print("|---" * 6 + "|")
    has_failed = False
    for shape in arguments.shape or SHAPES:
        with contextlib.ExitStack() as stack:
            brokers = [Broker(stack, arguments.binary.resolve(), shape, count) for count in COUNTS]
            cells = []
            for measure in (Broker.same_topics, Broker.all_topics, Broker.login, Broker.connection):
                rounds = [[measure(broker, number) for broker in brokers] for number in range(ROUNDS)]
                few, many = map(statistics.median, zip(*rounds, strict=True))
                has_failed |= many > 2 * few
                cells.append(f"{few:.2f} / {many:.2f}")
            print("|", " | ".join([shape, *cells, " / ".join(one.startup for one in brokers)]), "|", flush=True)
    return 3 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
