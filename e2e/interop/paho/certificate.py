"""`certificate.py PORT NAME`: logs in with NAME.crt and NAME.key, trusting ca.crt, and sends itself a message."""

import ssl
import sys

import paho.mqtt.client as mqtt


def converse(port, name, protocol):
    outcome = []
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=protocol)
    client.tls_set("ca.crt", f"{name}.crt", f"{name}.key")
    client.on_connect = lambda *_: client.subscribe(f"up/{name}")
    client.on_subscribe = lambda *_: client.publish(f"up/{name}", "echoed", qos=1)
    client.on_message = lambda _client, _data, message: outcome.append(message.payload.decode())
    try:
        client.connect("127.0.0.1", port)
        while not outcome and client.loop() == mqtt.MQTT_ERR_SUCCESS:
            pass
    except (ssl.SSLError, ConnectionError) as error:
        print(error, file=sys.stderr)
    return outcome[0] if outcome else "closed"


for version in (mqtt.MQTTv311, mqtt.MQTTv5):
    print(converse(int(sys.argv[1]), sys.argv[2], version))
