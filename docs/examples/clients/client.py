"""An MQTT 5 client with a persistent session. docs/mqtt/examples.md lists the environment variables."""

import os
import sys
from dataclasses import dataclass
from urllib.parse import urlsplit

from paho.mqtt.client import Client, ConnectFlags, DisconnectFlags, MQTTMessage, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

USAGE = "usage: client.py subscribe FILTER | client.py publish TOPIC MESSAGE"
SESSION_EXPIRY_SECS = 3600
# Bad User Name or Password, and Not authorized. A retry would get the same response.
FATAL_REASON_CODES = (0x86, 0x87)


@dataclass
class Subscribe:
    topic_filter: str


@dataclass
class Publish:
    topic: str
    message: str
    is_sent: bool = False


def on_connect(
    client: Client, command: Subscribe | Publish, flags: ConnectFlags, reason: ReasonCode, _: Properties | None
) -> None:
    if reason.value in FATAL_REASON_CODES:
        sys.exit(f"connection rejected: {reason}")
    if reason.is_failure:
        print(f"connection rejected: {reason}", file=sys.stderr)
        return
    print(f"connected, session {'resumed' if flags.session_present else 'created'}", flush=True)
    if isinstance(command, Subscribe):
        # Subscribe after every connect, because the session may have expired.
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_SEND_IF_NEW_SUB)
        client.subscribe(command.topic_filter, options=options)
    elif not command.is_sent:
        # paho-mqtt keeps the message until PUBACK, and sends it again after a reconnect.
        client.publish(command.topic, command.message, qos=1)
        command.is_sent = True


def on_disconnect(
    client: Client, userdata: object, flags: DisconnectFlags, reason: ReasonCode, _: Properties | None
) -> None:
    if flags.is_disconnect_packet_from_server or reason.is_failure:
        print("connection closed, reconnecting", file=sys.stderr)


def on_subscribe(
    client: Client, command: Subscribe, mid: int, reasons: list[ReasonCode], _: Properties | None
) -> None:
    if reasons[0].is_failure:
        sys.exit(f"subscription rejected: {reasons[0]}")
    print(f"subscribed to {command.topic_filter}", flush=True)


def on_message(client: Client, userdata: object, message: MQTTMessage) -> None:
    # paho-mqtt sends PUBACK when this function returns.
    print(f"received {message.topic}: {message.payload.decode(errors='replace')}", flush=True)


def on_publish(client: Client, userdata: object, mid: int, reason: ReasonCode, _: Properties) -> None:
    if reason.is_failure:
        sys.exit(f"publish rejected: {reason}")
    print("published", flush=True)
    client.disconnect()


def connect(default_client_id: str, command: Subscribe | Publish) -> Client:
    # The client ID identifies the session, so it must be the same after a restart.
    client_id = os.environ.get("MQTT_CLIENT_ID", default_client_id)
    client = Client(CallbackAPIVersion.VERSION2, client_id, userdata=command, protocol=MQTTv5)
    client.on_connect = on_connect
    client.on_disconnect = on_disconnect
    client.on_subscribe = on_subscribe
    client.on_message = on_message
    client.on_publish = on_publish
    client.reconnect_delay_set(min_delay=1, max_delay=10)
    client.username_pw_set(os.environ.get("MQTT_USERNAME"), os.environ.get("MQTT_PASSWORD"))

    url = urlsplit(os.environ.get("MQTT_URL", "mqtt://127.0.0.1"))
    if url.scheme not in ("mqtt", "mqtts") or not url.hostname:
        sys.exit("MQTT_URL must be mqtt://HOST[:PORT] or mqtts://HOST[:PORT]")
    if url.scheme == "mqtts":
        client.tls_set(ca_certs=os.environ.get("MQTT_CA_FILE"))
    port = url.port or (8883 if url.scheme == "mqtts" else 1883)

    # A persistent session needs both Clean Start = 0 and a Session Expiry Interval above 0.
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = SESSION_EXPIRY_SECS
    try:
        client.connect(url.hostname, port, clean_start=False, properties=properties)
    except OSError as error:
        sys.exit(f"cannot connect: {error}")
    return client


def main() -> None:
    match sys.argv[1:]:
        case ["subscribe", topic_filter]:
            client = connect("python-subscriber", Subscribe(topic_filter))
        case ["publish", topic, message]:
            client = connect("python-publisher", Publish(topic, message))
        case _:
            sys.exit(USAGE)
    try:
        # Reconnects until disconnect() is called.
        client.loop_forever()
    except KeyboardInterrupt:
        client.disconnect()


if __name__ == "__main__":
    main()
