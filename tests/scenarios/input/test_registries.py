"""Records of Confluent's and Apicurio's serializers, and how their schemas are looked up."""

import base64
import json

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient

from kafka_topics import Topic, obstacles
from mock_registry import MockRegistry, avro_record, compile_protobuf, serialize_avro, serialize_protobuf
from one_view import AMOUNT, last_values, read_back, start_node
from relay import Relay
from servers import ROOT, json_lines, run, until

EVENTS = """syntax = "proto3"; package shop;
message Events {
  %s
  message Payment { int64 amount = 1; int64 fee = 2; }
  message Refund { int64 order = 1; int64 amount = 2; }
}"""
MAP = "map<string, string> labels = 1;"
SPELLED_OUT = """repeated .shop.Events.LabelsEntry labels = 1;
  message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }"""
GOOGLE_TYPES = """calendar_period.CalendarPeriod color.Color date.Date datetime.DateTime dayofweek.DayOfWeek decimal.Decimal
    expr.Expr fraction.Fraction interval.Interval latlng.LatLng money.Money month.Month phone_number.PhoneNumber
    postal_address.PostalAddress quaternion.Quaternion timeofday.TimeOfDay"""


@pytest.fixture
def registry(servers):
    return MockRegistry(servers)


def amounts(node, *users):
    return node.online_features(["v:amount"], {"user": users})[0]


def test_message_after_a_map_is_the_one_that_was_written(servers, registry):
    kind = compile_protobuf(servers, EVENTS % MAP)
    messages = [kind("shop.Events.Payment")(amount=500, fee=3), kind("shop.Events.Refund")(order=77, amount=500)]
    payloads = [registry.serialize(it) for it in messages]

    def read(form="protobuf"):
        return read_back(servers, AMOUNT, payloads, *registry.flags, format=form)

    assert read().column("amount") == [500, 500]
    registry.contexts[""][0]["schema"] = EVENTS % SPELLED_OUT
    assert read().column("amount") == [500, 500]
    # For this text, Java's index of a refund is Python's of a payment.
    registry.contexts[""][0]["schema"] = EVENTS % MAP
    ambiguous = read()
    assert ambiguous.column("amount") == [None, 500] and "message: NAME" in ambiguous.messages
    assert read({"protobuf": {"message": "shop.Events.Payment"}}).column("amount") == [500, 500]


def test_imports_that_registries_take_for_granted_are_known(servers, registry):
    types = [it.split(".") for it in GOOGLE_TYPES.split()]
    imports = "".join(f'import "google/type/{file}.proto";' for file, _ in types)
    fields = "".join(f"google.type.{name} {file} = {at};" for at, (file, name) in enumerate(types, 2))
    order = compile_protobuf(servers, f'syntax = "proto3"; {imports} message Order {{ int64 amount = 1; {fields} }}')
    message = order("Order")(
        amount=500, dayofweek="THURSDAY", decimal={"value": "2.5"}, postal_address={"locality": "Ulm"}
    )
    paths = {"day": "dayofweek", "price": "decimal.value", "city": "postal_address.locality"}
    declared = AMOUNT | {name: {"path": path, "type": "text"} for name, path in paths.items()}
    result = read_back(servers, declared, [registry.serialize(message)], *registry.flags, format="protobuf")
    assert result.rows[0]["features"] == {"amount": 500, "day": "THURSDAY", "price": "2.5", "city": "Ulm"}


def test_editions_are_refused_by_name_as_a_descriptor_and_as_text(servers, registry):
    schema = 'edition = "2023"; message Order { int64 amount = 1; }'
    payload = registry.serialize(compile_protobuf(servers, schema)("Order")(amount=500))
    for stored in (registry.contexts[""][0]["schema"], schema):
        registry.contexts[""][0]["schema"] = stored
        result = read_back(servers, AMOUNT, [payload], *registry.flags, format="protobuf")
        assert result.code == 1 and "editions are not supported" in result.messages


def test_softly_deleted_reference_is_found_in_the_context_of_its_parent(servers, registry):
    money = avro_record("Money", cents="long")
    registry.register("money", {"schema": json.dumps(avro_record("Money", other="long", cents="long"))})
    registry.register(":.shop:money", {"schema": json.dumps(money)})
    references = [{"name": "Money", "subject": "money", "version": 1}]
    order = {"schema": json.dumps(avro_record("Order", fee="Money", amount="long")), "references": references}
    number = registry.register(":.shop:s-value", order)["id"]
    registry.deleted |= set(registry.subjects)
    payload = serialize_avro(avro_record("Order", fee=money, amount="long"), {"fee": {"cents": 1}, "amount": 5}, number)
    assert read_back(servers, AMOUNT, [payload], *registry.flags, format="avro").column("amount") == [5]


def test_one_id_means_another_schema_in_the_context_of_each_topic(servers, kafka, registry):
    schemas = {
        "s": avro_record("Order", fee="long", amount="long"),
        "t": avro_record("Visit", amount="long", fee="long"),
    }
    text = json.loads(last_values(AMOUNT, format="avro"))
    text["sources"]["t"] = text["sources"]["s"] | {"kafka": {"topic": "t"}}
    text["feature_views"]["w"] = text["feature_views"]["v"] | {"source": "t"}
    for topic, subject in [("s", ":.shop:s-value"), ("t", "t-value")]:
        assert registry.register(subject, {"schema": json.dumps(schemas[topic])})["id"] == 1
        payload = serialize_avro(schemas[topic], {"fee": 1, "amount": 5}, 1)
        Topic(kafka, name=topic).produce([payload], headers={"user": "u1"})
    node = start_node(servers, json.dumps(text), "--brokers", kafka.address, *registry.flags)

    def assert_values():
        until("both records are read", lambda: node.total("records") == 2)
        node.ready().digest()
        assert [node.online_features([f"{it}:amount"], {"user": ["u1"]}) for it in "vw"] == [[[5]], [[5]]]

    assert_values()
    # The stored schemas decide from now on.
    node.kill()
    registry.contexts.clear()
    node.start()
    assert_values()


def test_registry_is_reached_through_a_proxy_and_with_a_token(servers, registry):
    schema = avro_record("Order", amount="long")
    payload = serialize_avro(schema, {"amount": 5}, registry.register("s-value", {"schema": json.dumps(schema)})["id"])
    registry.token, proxy = "hidden", Relay(servers)

    def read(token):
        settings = {"PROXY": f"http://ann:secret@{proxy.address}", "TOKEN_FILE": str(servers.write("token", token))}
        env = {f"FEATUREGRID_SCHEMA_REGISTRY__{name}": value for name, value in settings.items()}
        return read_back(servers, AMOUNT, [payload], *registry.flags, env=env, format="avro")

    assert read("hidden\n").column("amount") == [5]
    assert proxy.heads[0].startswith(f"GET {registry.url}/schemas/ids/1") and "Basic YW5uOnNlY3JldA==" in proxy.heads[0]
    refused = read("wrong")
    assert refused.code == 1 and "token_file" in refused.messages and "secret" not in refused.messages


def test_apicurio_serializers_are_read_and_an_edition_stops_only_its_partition(servers, kafka):
    registry = servers.service("tests/servers/registry/server")
    cases = {
        "protobuf": None,
        "protobuf headers.enabled=true": None,
        "protobuf serde.send-type-ref=false serde.send-indexes=true": None,
        "avro": None,
        "avro headers.enabled=true": None,
        "avro use-id=globalId": "global",
        "avro id-handler=io.apicurio.registry.serde.Legacy8ByteIdHandler": "content",
    }
    records = json_lines(run(ROOT / "tests/servers/registry/serialize", registry.address, *cases).stdout)
    text = json.loads(last_values(AMOUNT, format="protobuf"))
    for number, ((case, prefix_id), record) in enumerate(zip(cases.items(), records, strict=True)):
        name, form = f"case{number}", case.split()[0]
        form = {form: {"prefix_id": prefix_id}} if prefix_id else form
        text["sources"][name] = text["sources"]["s"] | {"kafka": {"topic": name}, "format": form}
        text["feature_views"][name] = text["feature_views"]["v"] | {"source": name}
        headers = {name: base64.b64decode(value) for name, value in record.items()}
        Topic(kafka, name=name).produce([headers.pop("payload")], headers=headers | {"user": "u1"})
    topic = Topic(kafka, 2, name="s")
    node = start_node(
        servers, json.dumps(text), "--brokers", kafka.address, "--schema-registry", registry.address
    ).ready()
    node.digest()
    served = [node.online_features([f"case{number}:amount"], {"user": ["u1"]})[0][0] for number in range(len(cases))]
    assert dict(zip(cases, served, strict=True)) == dict.fromkeys(cases, 500), node.status()

    client = SchemaRegistryClient({"url": registry.address, "timeout": 120})
    for partition, head in enumerate(['edition = "2023"', 'syntax = "proto3"']):
        order = compile_protobuf(servers, head + "; message Order { int64 amount = 1; }")("Order")(amount=500)
        payload = serialize_protobuf(client, order, f"s{partition}")
        topic.produce([payload], partition=partition, headers={"user": str(partition)})
    until("the edition is named", lambda: "editions are not supported" in obstacles(node, "schema"))
    until("the other partition is read", lambda: amounts(node, "1") == [500])
    assert "panicked" not in node.log()
