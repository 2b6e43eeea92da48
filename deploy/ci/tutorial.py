#!/usr/bin/env python3
"""Run docs/tutorial.md in a temporary directory, and check the output that it shows.

Needs tidemill-broker, tidemill, Mosquitto's clients, openssl and java in PATH, and Kafka:

    deploy/local/cluster.sh kafka 1 && eval "$(deploy/local/cluster.sh env)"

A code block of the page is either a file, introduced by "as `NAME`:", or a console block.
All commands run in one Bash. A command must exit with 0 and print the output shown, in
which "..." matches any text and the amount of white space is ignored. A command that ends
with "# repeat" runs until its output matches, and it may have any exit status.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import select
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/tutorial.md"
PORTS = (8080, 8883)
COMMAND_TIMEOUT_SECS = 30

# The local Kafka has only the jars, without the scripts of the distribution.
KAFKA_TOOLS = {
    "kafka-console-consumer.sh": "consumer.ConsoleConsumer",
    "kafka-console-producer.sh": "ConsoleProducer",
    "kafka-topics.sh": "TopicCommand",
}
JAVA = 'java -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$TIDEMILL_E2E_KAFKA_JARS/*"'

BLOCK = re.compile(r"(?:as\s`(?P<name>[\w.]+)`:\n\n)?^```(?P<language>\w*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)


class Failure(Exception):
    """The page is wrong, or a prerequisite is missing."""


@dataclass(frozen=True)
class File:
    name: str
    text: str


@dataclass(frozen=True)
class Command:
    text: str
    output: str

    def matches(self, output: str) -> bool:
        parts = (re.escape(" ".join(part.split())) for part in self.output.split("..."))
        return re.fullmatch(".*".join(parts), " ".join(output.split())) is not None


def parse(page: str) -> Iterator[File | Command]:
    blocks = list(BLOCK.finditer(page))
    if not blocks or page.count("```") != 2 * len(blocks):
        raise Failure("the page has no code block, or one that is indented or not closed")
    for block in blocks:
        if block["language"] == "console" and block["text"].startswith("$ "):
            parts = COMMAND.split(block["text"])
            yield from map(Command, parts[1::2], parts[2::2])
        elif block["name"]:
            yield File(block["name"], block["text"])
        else:
            raise Failure(f"this block is neither a file nor a list of commands:\n{block[0]}")


class Shell:
    """A Bash in its own process group. It keeps variables and background jobs between commands."""

    def __init__(self, directory: Path) -> None:
        self.output = directory / ".output"
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail"],
            cwd=directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def run(self, command: str) -> tuple[int, str]:
        """Return the exit status, and the standard output and error."""
        assert self.process.stdin and self.process.stdout
        line = f"eval {shlex.quote(command)} < /dev/null &> {shlex.quote(str(self.output))}; echo $?\n"
        self.process.stdin.write(line.encode())
        readable, _, _ = select.select([self.process.stdout], [], [], COMMAND_TIMEOUT_SECS)
        status = self.process.stdout.readline() if readable else b""
        output = self.output.read_text(errors="replace")
        if not status:
            raise Failure(f"the command timed out or ended the shell. It printed:\n{output}")
        return int(status), output

    def close(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()


def check(shell: Shell, command: Command) -> None:
    print(f"$ {command.text}", flush=True)
    repeats = command.text.endswith("# repeat")
    deadline = time.monotonic() + COMMAND_TIMEOUT_SECS
    while True:
        status, output = shell.run(command.text)
        if command.matches(output) and (repeats or status == 0):
            return
        if not repeats or time.monotonic() > deadline:
            raise Failure(f"the page shows:\n{command.output}\nThe command exited with {status} and printed:\n{output}")


def check_prerequisites() -> None:
    for name in ("TIDEMILL_E2E_KAFKA", "TIDEMILL_E2E_KAFKA_JARS"):
        if not os.environ.get(name):
            raise Failure(f"{name} is not set; see --help")
    for port in PORTS:
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            raise Failure(f"port {port} must be free: {error}") from error


def run(page: str, directory: Path) -> None:
    page = page.replace("localhost:9092", os.environ["TIDEMILL_E2E_KAFKA"])
    # A failed run leaves its Kafka topics, so each run uses new names.
    page = re.sub(r"\btutorial\.(?=\w)", f"tutorial.{uuid.uuid4().hex[:8]}.", page)
    steps = list(parse(page))
    with contextlib.closing(Shell(directory)) as shell:
        for script, tool in KAFKA_TOOLS.items():
            shell.run(f'{script}() {{ {JAVA} org.apache.kafka.tools.{tool} "$@"; }}')
        for step in steps:
            if isinstance(step, File):
                (directory / step.name).write_text(step.text)
            else:
                check(shell, step)
        if jobs := shell.run("jobs -r")[1]:
            raise Failure(f"the page leaves a process running:\n{jobs}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("page", nargs="?", type=Path, default=PAGE, help="the page to run (default: docs/tutorial.md)")
    page = parser.parse_args().page
    # The default action of SIGTERM would skip the cleanup.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="tidemill-tutorial-") as directory:
        try:
            check_prerequisites()
            run(page.read_text(encoding="utf-8"), Path(directory))
        except (Failure, OSError) as error:
            for log in Path(directory).glob("*.log"):
                print(f"{log.name}:", *log.read_text(errors="replace").splitlines()[-20:], sep="\n", file=sys.stderr)
            print(f"tutorial.py: {error}", file=sys.stderr)
            return 1
    print("tutorial.py: passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
