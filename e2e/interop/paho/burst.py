"""`burst.py VERSION COUNT PUBLISHER_PORT CLEAN_PORT PERSISTENT_PORT`: publishes COUNT messages at QoS 1 in a loop.

Prints how many were acknowledged, and how many each subscriber received in order.
"""

import os
import sys
import threading

from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

# paho-mqtt rejects a publish when all 65,535 packet IDs are in use.
UNACKNOWLEDGED_MAX = 60_000
SILENCE_LIMIT_SECS = 60

VERSION = sys.argv[1]
COUNT, PUBLISHER_PORT, CLEAN_PORT, PERSISTENT_PORT = map(int, sys.argv[2:])
TOPIC = f"burst/paho/{os.getpid()}"
counts = {"acknowledged": 0, "clean": 0, "persistent": 0}
progress = threading.Event()


def finish(error=None):
    print(", ".join(f"{name} {count}" for name, count in counts.items()), flush=True)
    if error:
        print(error, file=sys.stderr, flush=True)
    # Callbacks run in other threads, where sys.exit would not end the process.
    os._exit(1 if error else 0)


def advance(name):
    counts[name] += 1
    progress.set()


def wait_for_progress():
    if not progress.wait(SILENCE_LIMIT_SECS):
        finish("no progress")
    progress.clear()


def connect(name, port, clean):
    api, client_id = mqtt.CallbackAPIVersion.VERSION2, f"paho-{os.getpid()}-{name}"
    if VERSION == "5":
        client = mqtt.Client(api, client_id, protocol=mqtt.MQTTv5)
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 0 if clean else 600
        client.connect("127.0.0.1", port, clean_start=clean, properties=properties)
    else:
        client = mqtt.Client(api, client_id, clean_session=clean)
        client.connect("127.0.0.1", port)
    client.on_connect = client.on_subscribe = lambda *_: progress.set()
    client.on_disconnect = lambda _client, _data, _flags, reason, _properties: finish(f"{name}: disconnected: {reason}")
    client.loop_start()
    wait_for_progress()
    return client


def subscribe(name, port, clean):
    def on_message(_client, _data, message):
        if int(message.payload) != counts[name]:
            finish(f"{name}: the next message was {int(message.payload)}")
        advance(name)

    client = connect(name, port, clean)
    client.on_message = on_message
    client.subscribe(TOPIC, qos=1)
    wait_for_progress()


def main():
    subscribe("clean", CLEAN_PORT, clean=True)
    subscribe("persistent", PERSISTENT_PORT, clean=False)
    publisher = connect("publisher", PUBLISHER_PORT, clean=True)
    publisher.on_publish = lambda *_: advance("acknowledged")
    for number in range(COUNT):
        while number - counts["acknowledged"] >= UNACKNOWLEDGED_MAX:
            wait_for_progress()
        publisher.publish(TOPIC, f"{number:100}", qos=1)
    while min(counts.values()) < COUNT:
        wait_for_progress()
    finish()


main()
