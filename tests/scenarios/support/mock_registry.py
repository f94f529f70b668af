"""A schema registry that answers as Confluent's does, with contexts and soft deletes, and real serializers for it."""

import io
import json
import sys
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit

import fastavro
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.type import date_pb2

import mock_http
from servers import run


class MockRegistry:
    """Returns schemas as they were registered. A subject such as `:.staging:orders` is in a context."""

    def __init__(self, servers):
        self.contexts = {}
        self.subjects = {}
        self.deleted = set()
        self.token = None
        self.url = mock_http.serve(servers, self.answer)
        self.client = SchemaRegistryClient({"url": self.url})
        self.flags = ["--schema-registry", self.url]

    def register(self, subject, schema):
        schemas = self.contexts.setdefault(context_of(subject), [])
        if schema not in schemas:
            schemas.append(schema)
        versions = self.subjects.setdefault(subject, [])
        if schema not in versions:
            versions.append(schema)
        return {"id": schemas.index(schema) + 1, "subject": subject, "version": versions.index(schema) + 1} | schema

    def answer(self, request, body):
        if self.token and request.headers["authorization"] != f"Bearer {self.token}":
            return 401, {}, b""
        url = urlsplit(request.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        reply = None
        match [unquote(part) for part in url.path.split("/")[1:]]:
            case ["subjects", subject, *_] if request.command == "POST":
                reply = self.register(subject, json.loads(body))
            case ["subjects", subject, "versions", version] if subject in self.subjects:
                if subject not in self.deleted or query.get("deleted") == "true":
                    reply = self.register(subject, self.subjects[subject][int(version) - 1])
            case ["schemas", "ids", number]:
                subject = next((it for it in self.subjects if it.split(":")[-1] == query.get("subject")), "")
                schemas = self.contexts.get(context_of(subject), [])[int(number) - 1 :]
                reply = schemas[0] | {"subject": subject} if schemas else None
        headers = {"Content-Type": "application/json"}
        return (200, headers, json.dumps(reply).encode()) if reply else (404, headers, b'{"error_code": 40403}')

    def serialize(self, message):
        return serialize_protobuf(self.client, message)


def context_of(subject):
    return subject.split(":")[1] if subject.startswith(":.") else ""


def serialize_protobuf(client, message, topic="s"):
    settings = {"subject.name.strategy.type": "TOPIC"}
    return ProtobufSerializer(type(message), client, settings)(message, SerializationContext(topic, "value"))


def compile_protobuf(servers, *texts):
    """Compiles the files 0.proto, 1.proto and so on with protoc. Returns a function from a name to its class."""
    folder = servers.path("protos")
    folder.mkdir()
    for number, text in enumerate(texts):
        (folder / f"{number}.proto").write_text(text)
    includes = [f"-I{it}" for it in (folder, Path(date_pb2.__file__).parents[2])]
    files = [f"{number}.proto" for number in range(len(texts))]
    run(sys.executable, "-m", "grpc_tools.protoc", *includes, "--include_imports", f"-o{folder}/set", *files)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file:
        pool.AddSerializedFile(file.SerializeToString())
    return lambda name: message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def avro_record(name, /, **fields):
    """A field is a type, or a dict with `type` and `aliases`."""
    members = [
        {"name": key} | (it if isinstance(it, dict) and "aliases" in it else {"type": it}) for key, it in fields.items()
    ]
    return {"type": "record", "name": name, "fields": members}


def serialize_avro(schema, value, schema_id=None):
    output = io.BytesIO()
    fastavro.schemaless_writer(output, schema, value)
    return (b"\0" + schema_id.to_bytes(4, "big") if schema_id else b"") + output.getvalue()
