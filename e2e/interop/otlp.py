"""Receives a broker's spans over HTTPS, decodes them with the official OTLP definitions, and checks the traces.

Usage: otlp.py COLLECTOR_PORT CERTIFICATE KEY PUBLISHER_PORT SUBSCRIBER_PORT ADMIN_PORT
"""

import http.client
import http.server
import json
import queue
import ssl
import sys
import threading
import time

import paho.mqtt.client as mqtt
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

PATIENCE = 60
TRACE, PARENT = "0123456789abcdef" * 2, "00000000000000aa"
collector_port, certificate, key, publisher_port, subscriber_port, admin_port = sys.argv[1:]
requests = queue.Queue()


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        requests.put((self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


def values(item):
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in item.attributes}


def receive_spans(count):
    """Returns the spans by name and client ID, and the brokers that exported them."""
    spans, brokers = {}, set()
    while len(spans) < count:
        path, headers, body = requests.get(timeout=PATIENCE)
        assert (path, headers["X-Key"], headers["Content-Type"]) == ("/v1/traces", "s3cret", "application/x-protobuf")
        assert b"confidential" not in body
        request = ExportTraceServiceRequest.FromString(body)
        request.DiscardUnknownFields()
        assert len(request.SerializeToString()) == len(body), "the request has unknown fields"
        for group in request.resource_spans:
            assert values(group.resource)["service.name"] == "tidemill"
            brokers.add(values(group.resource)["service.instance.id"])
            spans.update({(span.name, values(span)["messaging.client.id"]): span for span in group.scope_spans[0].spans})
    return spans, brokers


class Client:
    def __init__(self, name, port, subscribes=True, **settings):
        self.messages, acknowledged = queue.Queue(), queue.Queue()
        self.paho = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, protocol=mqtt.MQTTv5, manual_ack=True)
        self.paho.on_message = lambda _client, _data, message: self.messages.put(message)
        self.paho.on_connect = self.paho.on_subscribe = lambda *_: acknowledged.put(None)
        properties = Properties(PacketTypes.CONNECT)
        for setting, value in settings.items():
            setattr(properties, setting, value)
        self.paho.connect("127.0.0.1", int(port), clean_start=False, properties=properties)
        self.paho.loop_start()
        acknowledged.get(timeout=PATIENCE)
        if subscribes:
            self.paho.subscribe("orders/+", 1)
            acknowledged.get(timeout=PATIENCE)


def wait_until_offline(name):
    deadline = time.monotonic() + PATIENCE
    admin = http.client.HTTPConnection("127.0.0.1", int(admin_port), timeout=PATIENCE)
    while True:
        admin.request("GET", f"/v1/sessions/{name}")
        if "host" not in json.load(admin.getresponse()):
            return
        assert time.monotonic() < deadline, f"{name} is still connected"


def check_trace(spans, has_parent):
    expected = {("publish", "shop"), ("store", "shop"), ("deliver", "live"), ("deliver", "durable"), ("drop", "small")}
    assert set(spans) == expected, spans
    root = spans["publish", "shop"]
    assert len({span.span_id for span in spans.values()}) == len(spans)
    assert root.kind == Span.SPAN_KIND_CONSUMER
    assert (root.trace_id.hex() == TRACE, root.parent_span_id.hex()) == (has_parent, PARENT if has_parent else "")
    assert abs(root.start_time_unix_nano / 1e9 - time.time()) < 600
    for span in spans.values():
        assert (span.trace_id, len(span.trace_id), len(span.span_id)) == (root.trace_id, 16, 8), spans
        assert span is root or span.parent_span_id == root.span_id, spans
        assert span.start_time_unix_nano <= span.end_time_unix_nano
        assert values(span)["messaging.destination.name"] == "orders/1"
        assert values(span)["messaging.message.body.size"] == 1200
        assert values(span).get("tidemill.acknowledged", False) == (span.name == "deliver")
        assert (span.status.code == Status.STATUS_CODE_ERROR) == (span.name == "drop")


def main():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", int(collector_port)), Collector)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    shop, live = Client("shop", publisher_port, subscribes=False), Client("live", subscriber_port)
    Client("small", subscriber_port, MaximumPacketSize=500)
    durable = Client("durable", subscriber_port, SessionExpiryInterval=600)

    for user_properties in [("traceparent", f"00-{TRACE}-{PARENT}-01")], []:
        properties = Properties(PacketTypes.PUBLISH)
        properties.UserProperty = user_properties
        # The first message is queued while the subscriber is offline.
        if user_properties:
            durable.paho.disconnect()
            durable.paho.loop_stop()
            wait_until_offline("durable")
        shop.paho.publish("orders/1", "confidential" * 100, 1, properties=properties).wait_for_publish(PATIENCE)
        spans, brokers = receive_spans(3)
        assert all(name != "deliver" for name, _ in spans), "a delivery span ends with the acknowledgment"
        if user_properties:
            durable = Client("durable", subscriber_port, subscribes=False, SessionExpiryInterval=600)
        for client in live, durable:
            message = client.messages.get(timeout=PATIENCE)
            assert getattr(message.properties, "UserProperty", []) == user_properties
            client.paho.ack(message.mid, 1)
        check_trace(spans | receive_spans(2)[0], has_parent=bool(user_properties))
        assert len(brokers) == len({publisher_port, subscriber_port})
    print("2 traces are complete")


main()
