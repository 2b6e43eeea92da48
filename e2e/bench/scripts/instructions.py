#!/usr/bin/env -S python3 -B
"""Counts the broker's instructions per message with Callgrind. Exits with status 3 above 3% more than another build."""

import argparse
import contextlib
import ctypes
import errno
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from local_broker import exchange, packet, text, wait_for_start


class Case(NamedTuple):
    name: str
    qos: int = 0
    # The publisher writes this many messages at once, and waits until they are delivered.
    batch: int = 100
    batches: int = 200
    topics: int = 1
    subscribers: int = 1
    persistent: bool = False


CASES = [
    Case("QoS 0"),
    Case("QoS 1", qos=1, batch=20),
    Case("QoS 1, persistent session", qos=1, batch=20, persistent=True),
    Case("QoS 0, single messages", batch=1, batches=2000),
    Case("QoS 1, single messages", qos=1, batch=1, batches=2000),
    Case("QoS 0, 100 topics in turn", topics=100),
    Case("QoS 1, 100 topics in turn", qos=1, batch=20, topics=100),
    Case("QoS 0, 5,000 topics in turn", topics=5000),
    Case("QoS 0, 20 subscribers", subscribers=20, batches=50),
    Case("QoS 0, 20 subscribers, 100 topics in turn", topics=100, subscribers=20, batches=50),
]


def disable_get_auxv():
    """Makes prctl(PR_GET_AUXV) fail in the child process, as it does before Linux 6.4.

    The call returns the address of the vDSO, which Valgrind has unmapped. Without it, rustix reads /proc/self/auxv.
    """
    allow, fail, equal, get_auxv = 0x7FFF0000, 0x50000 | errno.EINVAL, 4, 0x41555856
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(allow))
    first_argument = (ctypes.c_uint64 * 3)(equal << 32, get_auxv, 0)
    prctl = seccomp.seccomp_syscall_resolve_name(b"prctl")
    if seccomp.seccomp_rule_add_array(rules, fail, prctl, 1, first_argument) or seccomp.seccomp_load(rules):
        raise OSError("cannot install the seccomp filter")


def connect(port, client_id, persistent=False):
    client = socket.create_connection(("127.0.0.1", port), timeout=60)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    body = text("MQTT") + bytes([4, 0 if persistent else 2, 0, 0]) + text(client_id)
    exchange(client, packet(0x10, body), b"\x20\x02\0\0")
    return client


def send_batch(case, prefix, number, publisher, subscribers):
    numbers = range(number * case.batch, (number + 1) * case.batch)
    ids = [(n + 1).to_bytes(2, "big") if case.qos else b"" for n in numbers]
    packets = [
        packet(0x30 | case.qos << 1, text(f"{prefix}/dev{n % case.topics:05}/temp") + packet_id + b"%064d" % n)
        for n, packet_id in zip(numbers, ids, strict=True)
    ]
    exchange(publisher, b"".join(packets), b"".join(packet(0x40, one) for one in ids if one))
    for subscriber, reader in subscribers:
        received = [reader.read(len(sent)) for sent in packets]
        if [one[-64:] for one in received] != [one[-64:] for one in packets]:
            sys.exit("a message is missing or out of order")
        if case.qos:
            subscriber.sendall(b"".join(packet(0x40, one[-66:-64]) for one in received))


def run_case(case, prefix, port, pid):
    with contextlib.ExitStack() as stack:
        publisher, subscribers = stack.enter_context(connect(port, f"{prefix}-publisher")), []
        for number in range(case.subscribers):
            client = stack.enter_context(connect(port, f"{prefix}-subscriber-{number}", case.persistent))
            qos = bytes([case.qos])
            exchange(client, packet(0x82, b"\0\x01" + text(f"{prefix}/#") + qos), b"\x90\x03\0\x01" + qos)
            subscribers.append((client, stack.enter_context(client.makefile("rb"))))
        # The first round warms up.
        for option in ("--zero", "--dump"):
            for number in range(case.batches):
                send_batch(case, prefix, number, publisher, subscribers)
            subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True)


def measure(binary, profiles):
    """Yields the instructions per message of each case."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log, profile = directory / "log", profiles or directory / "profile"
        command = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={profile}", binary, "--data", directory / "data"]
        command += ["--listen", "mqtt://127.0.0.1:0", "--admin", "127.0.0.1:0"]
        command += ["--set", "threads=1", "--set", "embedded.partitions=1", "--set", "mqtt.sysIntervalSecs=0"]
        with log.open("w") as output:
            process = stack.enter_context(subprocess.Popen(command, stderr=output, preexec_fn=disable_get_auxv))
        stack.callback(process.kill)
        port, _ = wait_for_start(process, log)
        for number, case in enumerate(CASES, 1):
            run_case(case, f"case{number}", port, process.pid)
            total = re.search(r"^totals: (\d+)", Path(f"{profile}.{number}").read_text(), re.MULTILINE)[1]
            yield int(total) / (case.batch * case.batches)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the path of tidemill-broker")
    parser.add_argument("other", nargs="?", help="another build to compare with")
    parser.add_argument("--profiles", metavar="PREFIX", help="keep the profiles of the first build as PREFIX.1 and so on")
    arguments = parser.parse_args()
    others = measure(arguments.other, None) if arguments.other else [None] * len(CASES)
    print("| Case | Instructions per message | Other build | Difference |\n|---|---|---|---|")
    has_failed = False
    for case, own, other in zip(CASES, measure(arguments.binary, arguments.profiles), others, strict=True):
        comparison = f"{other:,.0f} | {own / other - 1:+.1%}" if other else "|"
        has_failed |= other is not None and own > 1.03 * other
        print(f"| {case.name} | {own:,.0f} | {comparison} |", flush=True)
    return 3 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
