"""Writes orders with Confluent's serializers, in three versions of each schema, and computes their features independently."""

import collections
import json
import random
import time
from datetime import UTC, datetime
from decimal import Decimal

from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

from kafka_topics import Topic

USERS = [f"u{n}" for n in range(200)]
# Version 2 adds `tip`, and version 3 removes `units` and changes the order.
VERSIONS = {
    1: ["user", "at", "amount", "units", "kind"],
    2: ["user", "at", "tip", "amount", "units", "kind"],
    3: ["kind", "tip", "amount", "at", "user"],
}
KINDS = ["WEB", "SHOP", "APP"]
FEATURES = ["orders", "amount", "units", "tips", "web"]


def definitions(formats):
    """Source, topic and view are named after their format."""
    fields = {"user": "user", "kind": "kind", "units": {"path": "units", "type": "int"}}
    fields |= {name: {"path": name, "type": "decimal(2)"} for name in ("amount", "tip")}
    features = [
        {"count": True},
        {"sum": "amount"},
        {"sum": "units"},
        {"sum": "tip"},
        {"count": True, "where": "kind == 'WEB'"},
    ]
    features = {name: feature | {"windows": ["24h"]} for name, feature in zip(FEATURES, features, strict=True)}
    sources = {
        name: {"kafka": {"topic": name}, "format": name, "reading": 2, "fields": fields, "event_timestamp": "at"}
        for name in formats
    }
    views = {name: {"entity": "user", "source": name, "features": features} for name in formats}
    return json.dumps(
        {
            "project": "orders",
            "entities": {"user": {"join_keys": ["user"]}},
            "sources": sources,
            "feature_views": views,
        },
        indent=1,
    )


def avro(client, names):
    types = {
        "user": "string",
        "at": {"type": "long", "logicalType": "timestamp-micros"},
        "amount": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
        "units": "int",
        "tip": ["null", "double"],
        "kind": {"type": "enum", "name": "Kind", "symbols": KINDS},
    }
    return AvroSerializer(
        client,
        json.dumps(
            {"type": "record", "name": "shop.Order", "fields": [{"name": name, "type": types[name]} for name in names]}
        ),
    )


def protobuf(client, names):
    types = {"user": "STRING", "at": "MESSAGE", "amount": "DOUBLE", "units": "SINT32", "kind": "ENUM", "tip": "FLOAT"}
    type_names = {"at": ".google.protobuf.Timestamp", "kind": ".shop.Kind"}
    fields = [
        dict(name=name, number=list(types).index(name) + 1, type=f"TYPE_{types[name]}", type_name=type_names.get(name))
        for name in names
    ]
    file = descriptor_pb2.FileDescriptorProto(
        name="order.proto", package="shop", syntax="proto3", dependency=["google/protobuf/timestamp.proto"]
    )
    file.enum_type.add(name="Kind", value=[dict(name=name, number=number) for number, name in enumerate(KINDS)])
    # Order is not the first message, so that its records need message indexes.
    file.message_type.add(name="Other", field=[dict(name="note", number=1, type="TYPE_STRING", label="LABEL_OPTIONAL")])
    file.message_type.add(name="Order", field=[field | {"label": "LABEL_OPTIONAL"} for field in fields])
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    message = message_factory.GetMessageClass(
        pool.AddSerializedFile(file.SerializeToString()).message_types_by_name["Order"]
    )
    serialize = ProtobufSerializer(message, client)

    def write(order, context):
        at = {"seconds": int(order["at"].timestamp()), "nanos": order["at"].microsecond * 1000}
        return serialize(message(**order | {"amount": float(order["amount"]), "at": at}), context)

    return write


def json_schema(client, names):
    types = {
        "user": "string",
        "at": "string",
        "amount": "number",
        "units": "integer",
        "kind": "string",
        "tip": ["null", "number"],
    }
    schema = {"title": "Order", "type": "object", "properties": {name: {"type": types[name]} for name in names}}
    serialize = JSONSerializer(json.dumps(schema), client, conf={"validate": False})
    return lambda order, context: serialize(
        order | {"amount": float(order["amount"]), "at": order["at"].isoformat()}, context
    )


class OrderTopics:
    def __init__(self, servers, formats):
        self.formats = formats
        self.registry = servers.service("tests/servers/registry/server")
        kafka = servers.kafka()
        file = servers.write("orders.yaml", definitions(formats))
        self.flags = ["--definitions", file, "--brokers", kafka.address, "--ranges", 8]
        self.flags += ["--store", servers.s3().url, "--snapshot-interval", "1h"]
        for name in formats:
            Topic(kafka, 2, name=name)
        self.producer = Producer({"bootstrap.servers": kafka.address, "enable.idempotence": True, "log_level": 2})
        self.random = random.Random(1)
        self.expected = collections.defaultdict(Decimal)
        self.ids = set()
        self.written = 0

    def serializer(self, name, version, registry=None):
        """Registers the schema, so that writing needs no registry. Returns a function that writes an order, and the id."""
        client = SchemaRegistryClient({"url": (registry or self.registry).address, "timeout": 120})
        serialize = {"avro": avro, "protobuf": protobuf, "json": json_schema}[name](client, VERSIONS[version])
        context = SerializationContext(name, MessageField.VALUE)
        schema_id = int.from_bytes(serialize(self.order(version), context)[1:5], "big")

        def write():
            order = self.order(version)
            self.producer.produce(name, serialize(order, context), order["user"])
            values = [1, order["amount"], order.get("units", 0), order.get("tip") or 0, int(order["kind"] == "WEB")]
            for feature, value in zip(FEATURES, values, strict=True):
                self.expected[name, feature, order["user"]] += Decimal(str(value))
            self.ids.add(schema_id)

        return write, schema_id

    def order(self, version):
        draw = self.random
        order = {
            "user": draw.choice(USERS),
            "at": datetime.fromtimestamp(time.time() - 60, UTC),
            "kind": draw.choice(KINDS),
        }
        order |= {
            "amount": Decimal(draw.randint(-5000, 99999)) / 100,
            "units": draw.randint(-3, 300),
            "tip": draw.choice([None, draw.randint(0, 999) / 100]),
        }
        return {name: order[name] for name in VERSIONS[version]}

    def write(self, serializers, count):
        """Uses the serializers in turn."""
        for n in range(count):
            serializers[n % len(serializers)][0]()
            if n % 20000 == 19999 or n == count - 1:
                assert self.producer.flush(300) == 0
        self.written += count

    def read(self, node, name):
        columns = node.online_features([f"{name}:{it}_24h" for it in FEATURES], {"user": USERS}, parse_float=Decimal)
        return {
            (name, feature, user): value
            for feature, column in zip(FEATURES, columns, strict=True)
            for user, value in zip(USERS, column, strict=True)
        }

    def differing(self, node):
        """Compares every feature of every user; a sum without values counts as 0."""
        served = {key: value for name in self.formats for key, value in self.read(node, name).items()}
        assert len(served) == len(self.formats) * len(FEATURES) * len(USERS)
        return sum((value or 0) != self.expected[key] for key, value in served.items())
