#!/usr/bin/env python3
"""Measures reads of one room in a stream of a million messages: stream_history.py BROKER_BINARY."""

import contextlib
import json
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request

BATCHES, BATCH, ROOMS, WANTED = 1000, 1000, 10_000, 50


def call(url, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)


def wait_for(url, field):
    """Waits until the count `field` of the partition is complete."""
    for _ in range(1200):
        with contextlib.suppress(OSError):
            status = call(url)["partitions"][0]
            if field is None or status[field] == BATCHES * BATCH:
                return
        time.sleep(0.1)
    sys.exit(f"timed out waiting for {field or 'the broker'}")


@contextlib.contextmanager
def broker(directory, settings, field):
    """Starts a broker, and kills it afterward, so that each read has an empty cache."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    config = {
        "data": {"directory": f"{directory}/data"},
        "admin": {"address": address},
        "listeners": [{"name": "mqtt", "protocol": "mqtt", "address": "127.0.0.1:0"}],
        "streams": [{"name": "chat", "filters": ["chat/#"], **settings}],
    }
    with open(f"{directory}/config.yaml", "w", encoding="utf-8") as file:
        json.dump(config, file)
    with subprocess.Popen([sys.argv[1], "--config", file.name], env={"TIDEMILL_LOG": "error"}) as process:
        try:
            url = f"http://{address}/v1/streams/chat"
            wait_for(url, field)
            yield url
            # Creating a consumer commits the state.
            call(f"{url}/receive", {"consumer": str(process.pid), "max": 0})
        finally:
            process.kill()


def fill(url):
    for batch in range(BATCHES):
        rooms = [(batch * BATCH + index) % ROOMS for index in range(BATCH)]
        if batch == 0:
            rooms[-WANTED:] = ["old"] * WANTED
        if batch % (BATCHES // WANTED) == 0:
            rooms[0] = "spread"
        call(f"{url}/messages", [{"topic": f"chat/{room}", "payload": "x" * 100} for room in rooms])


def read(url, verb, room):
    cursor = "before" if verb == "history" else "last"
    page, found, requests, start = {"more": True}, 0, 0, time.monotonic()
    # A forward reader knows the newest messages only at the end of the stream.
    while page["more"] and (verb == "receive" or found < WANTED):
        page = call(f"{url}/{verb}", {"filter": f"chat/{room}", cursor: page.get(cursor)})
        found, requests = found + len(page["messages"]), requests + 1
    assert found == WANTED, found
    return f"{requests} requests, {(time.monotonic() - start) * 1000:.0f} ms"


def main():
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as archive:
        with broker(directory, {}, None) as url:
            fill(url)
        archived = {"hotFor": "0s", "purgeEvery": "1s", "archive": {"url": f"file://{archive}"}}
        for settings, field in ({}, "hotMessages"), (archived, "archivedMessages"):
            with broker(directory, settings, field):
                pass
            for verb, room in ("history", "old"), ("history", "spread"), ("receive", "old"):
                with broker(directory, settings, field) as url:
                    print(f"{field}, {verb}, room {room}: {read(url, verb, room)}", flush=True)


if __name__ == "__main__":
    main()
