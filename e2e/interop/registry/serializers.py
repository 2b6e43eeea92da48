"""Converts between JSON and hex with Confluent's serializers. Arguments: URL, FORMAT, encode or decode, and a value.

The subject is FORMAT-value. Encoding registers its schema.
"""

import json
import sys

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

AVRO = """{"type": "record", "name": "Reading", "fields": [
    {"name": "device", "type": ["null", "string"]}, {"name": "serial", "type": "long"},
    {"name": "celsius", "type": {"type": "array", "items": "double"}}]}"""
JSON = """{"$schema": "http://json-schema.org/draft-07/schema#", "title": "Reading", "type": "object",
    "properties": {"serial": {"type": "integer"}}}"""
PROTOBUF = """syntax = "proto3"; message First {}
    message Outer { message Reading { string device = 1; int64 serial = 2; repeated double celsius = 3; } }"""
NAMING = {"subject.name.strategy": topic_subject_name_strategy}


def protobuf_codec(registry):
    file = descriptor_pb2.FileDescriptorProto(name="reading.proto", syntax="proto3")
    file.message_type.add(name="First")
    fields = file.message_type.add(name="Outer").nested_type.add(name="Reading").field
    fields.add(name="device", number=1, type="TYPE_STRING", label="LABEL_OPTIONAL")
    fields.add(name="serial", number=2, type="TYPE_INT64", label="LABEL_OPTIONAL")
    fields.add(name="celsius", number=3, type="TYPE_DOUBLE", label="LABEL_REPEATED")
    reading = message_factory.GetMessages([file])["Outer"].Reading

    def encode(value, context):
        data = ProtobufSerializer(reading, registry, NAMING)(json_format.ParseDict(value, reading()), context)
        # The serializer registers a binary descriptor. Other tools register the source.
        registry.register_schema("protobuf-value", Schema(PROTOBUF, "PROTOBUF"))
        return data

    def decode(data, context):
        # The deserializer does not check the message indexes.
        assert data[5:8] == b"\x04\x02\x00", data
        message = ProtobufDeserializer(reading, NAMING)(data, context)
        return {"device": message.device, "serial": message.serial, "celsius": list(message.celsius)}

    return encode, decode


def main(url, name, action, value):
    registry, context = SchemaRegistryClient({"url": url}), SerializationContext(name, MessageField.VALUE)
    encode, decode = {
        "avro": (AvroSerializer(registry, AVRO, conf=NAMING), AvroDeserializer(registry, conf=NAMING)),
        "json": (JSONSerializer(JSON, registry, conf=NAMING), JSONDeserializer(None, None, registry, NAMING)),
        "protobuf": protobuf_codec(registry),
    }[name]
    if action == "encode":
        print(encode(json.loads(value), context).hex())
    else:
        print(json.dumps(decode(bytes.fromhex(value), context)))


if __name__ == "__main__":
    main(*sys.argv[1:])
