"""Tables from Kafka and S3 on three nodes: reads, dated rows, vectors and training sets."""

import json
import random
import re
import statistics
import struct
import threading
import timeit
from functools import partial

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import mock_http
from kafka_topics import Topic
from past_payments import refused, write_history
from servers import PATIENCE_SECONDS, WAIT, featuregrid, result_of, until
from shop_tables import DEFINITIONS, Shop, column, day, embedding, payment, profile, read, state, tombstone

CLICKS = """  clicks:
    kafka: { topic: clicks }
    format: json
    fields: { user_id: user_id }
    event_timestamp: ts
feature_views:
  clicked: { entity: user, source: clicks, features: { n: { count: true, window: 24h } } }
"""
RATE = "  ctr: { joins: { clicks: clicked, impressions: spend }, derived: { rate: clicks.n / impressions.n } }\n"
CUSTOMERS = """tables:
  customers:
    entity: user
    kafka: { topic: customers }
    format: avro
    fields: { user_id: { from: key, path: id }, op: op, country: { path: after.country, type: text } }
    delete_if: op == "d"
"""


@pytest.fixture
def shop(servers):
    return Shop(servers)


def test_rows_are_joined_replaced_and_deleted(shop, package, report):
    Topic(shop.kafka, name="clicks")
    shop.profiles.produce([profile("u1")])
    nodes = shop.start(DEFINITIONS.replace("feature_views:\n", CLICKS) + RATE)
    shop.pay([payment("u1", "m7"), *[payment("u2", "m9")] * 4])
    shop.sync()

    known = {"payments": 1, "foreign": True, "category": "food"}
    unknown = {"payments": 0, "foreign": None, "category": None, "age_days": 0.0}
    for node in nodes:
        one, other = (node.json("get", "checkout", f"user_id={it}", "--request=country=FR")[0] for it in ("u1", "u9"))
        assert one["features"].items() >= known.items() and one["features"]["age_days"] > 300
        assert (other["features"], other["status"]["age_days"]) == (unknown, "DEFAULTED")
        entities = {"user_id": ["u1", "u9"], "country": ["FR", "FR"]}
        served = node.online_features([f"checkout:{name}" for name in known] + ["profiles:country"], entities)
        assert served[-3:] == [[True, None], ["food", None], ["DE", None]]
        assert read(node, "ctr", user_id="u2") == {"rate": 0.0}
    with package.Client(nodes[0].address, timeout=60) as client:
        one, other = client.get("checkout", [{"user_id": "u1"}, {"user_id": "u9"}], request={"country": "FR"})
        assert dict(one).items() >= known.items() and dict(other) == unknown
        for view in ("spend", "profiles", "checkout"):
            times = timeit.repeat(partial(client.get, view, {"user_id": "u1"}), number=1, repeat=200)
            report(**{f"{view}_p50_ms": round(statistics.median(times) * 1000, 2)})
        client.push("profiles", {"country": "IT"}, key="u5")
        client.sync_table("profiles", timeout=PATIENCE_SECONDS)
        assert client.get("profiles", {"user_id": "u5"}) == {"country": "IT", "created": None}
        client.delete_row("profiles", "u5")
        client.sync_table("profiles", timeout=PATIENCE_SECONDS)
        assert client.get("profiles", {"user_id": "u5"}).status["country"] == "NOT_FOUND"

    for record, country in [
        (profile("u1", None), "NULL_VALUE"),
        (tombstone("u1"), "NOT_FOUND"),
        # The clock of a producer does not matter.
        (profile("u1", "AT") | {"timestamp": 1_000_000}, "AT"),
        (profile("u1", op="d"), "NOT_FOUND"),
    ]:
        shop.profiles.produce([record])
        shop.sync("profiles")
        assert [read(node, "profiles", user_id="u1")["country"] for node in nodes] == [country] * 3

    shop.exports.merchants({"m7": "food", "m8": "travel", "m9": "games"})
    shop.sync("merchants")
    shop.exports.merchants({"m7": "bars", "m8": "travel", "m10": "books"})
    shop.sync("merchants")
    merchants = ["m7", "m8", "m9", "m10"]
    rows = ["bars", "travel", "NOT_FOUND", "books"]
    assert column(nodes[1], "merchants:category", "merchant_id", merchants) == rows
    shop.exports.merchants({})
    done = nodes[2].command("tables", "sync", "merchants", *WAIT, check=False)
    assert done.returncode == 1 and "lacks 3 of the 3 rows" in done.stderr and "--accept" in done.stderr
    assert state(nodes[0], "merchants")[0] == "refused"
    metric = 'featuregrid_table_state{table="merchants",state="refused"} 1'
    until("a metric shows it", lambda: any(metric in node.http("/metrics")[1] for node in nodes))
    assert sum(node.metric("featuregrid_table_lag_seconds") for node in nodes) > 0
    assert column(nodes[1], "merchants:category", "merchant_id", merchants) == rows
    shop.sync("merchants", flags=["--accept"])
    assert column(nodes[1], "merchants:category", "merchant_id", merchants) == ["NOT_FOUND"] * 4
    assert state(nodes[0], "merchants") == ("ready", "")
    nodes[0].command("selftest", "grid")
    wider = shop.servers.write(
        "wider.yaml", shop.file.read_text().replace("tables:\n", CUSTOMERS.replace("avro", "json"))
    )
    assert re.search("table `customers`: .*customers", refused(nodes[0], "apply", wider))


def test_debezium_records_and_keys_in_avro(servers, shop):
    registry = servers.service("tests/servers/registry/server")
    client = SchemaRegistryClient({"url": registry.address, "timeout": 120})

    def record_type(name, **fields):
        return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields.items()]}

    def serializer(schema, part):
        serialize = AvroSerializer(client, json.dumps(schema))
        return lambda value: serialize(value, SerializationContext("customers", part))

    row = record_type("Value", id="int", country=["null", "string"])
    value = serializer(record_type("Envelope", before=["null", row], after=["null", "Value"], op="string"), "value")
    key, wider_key = (serializer(record_type("Key", id=it), MessageField.KEY) for it in ("int", "long"))

    def change(op, country=None):
        after = None if op == "d" else {"id": 1, "country": country}
        return {"key": key({"id": 1}), "value": value({"before": None, "after": after, "op": op}), "partition": 0}

    topic = Topic(shop.kafka, 2, {"cleanup.policy": "compact"}, "customers")
    nodes = shop.start(DEFINITIONS.replace("tables:\n", CUSTOMERS), "--schema-registry", registry.address)
    flags = []
    for record, country in [
        (change("r", "DE"), "DE"),
        (change("u", "__debezium_unavailable_value"), "DE"),
        (change("u"), "NULL_VALUE"),
        (change("d"), "NOT_FOUND"),
        (change("c", "__debezium_unavailable_value"), "NULL_VALUE"),
        (change("c", "FR"), "FR"),
        # Only this tombstone has the new schema of the key (traces T11 and T12).
        (change("d") | {"key": wider_key({"id": 1}), "value": None}, "NOT_FOUND"),
    ]:
        topic.produce([record])
        shop.sync("customers")
        assert [read(node, "customers", user_id=1)["country"] for node in nodes] == [country] * 3
        flags.append(nodes[0].json("get", "customers", "user_id=1")[0].get("flags", {}).get("country", []))
    # Only the insert has no previous version from which to take the value.
    assert flags == [[]] * 4 + [["inexact_input"]] + [[]] * 2
    shop.sync("customers", flags=["--compare"])
    assert read(nodes[0], "customers", user_id=1)["country"] == "NOT_FOUND"
    assert any("REPLICA IDENTITY FULL" in str(node.status()["input_problems"]) for node in nodes)


def test_dated_vectors_have_the_bits_of_their_file_everywhere(servers, shop, package):
    users = [f"u{number}" for number in range(600)]
    vectors = {user: embedding(user, 768) for user in users}
    shop.exports.tastes(day(0), {user: (0.25, vector) for user, vector in vectors.items()})
    shop.exports.tastes(day(1), {"u1": (0.5, [1] * 768)})
    requests = []

    def model(_, body):
        requests.extend(instances := json.loads(body)["instances"])
        return 200, {}, json.dumps({"predictions": [1] * len(instances)}).encode()

    settings = {"connections": {"web": {"url": mock_http.serve(servers, model)}}}
    Topic(shop.kafka, name="scores")
    sink = """sinks:
  scores:
    trigger: event
    features: ["spend:n", tastes]
    model: { connection: web, path: /score, inputs: [n, taste], matrix: x, timeout: 60s }
    kafka: { topic: scores }
"""
    definitions = DEFINITIONS.replace("vector(3)", "vector(768)") + sink
    nodes = shop.start(definitions, "--config", servers.write("node.yaml", json.dumps(settings)))
    shop.sync()
    shop.exports.tastes(day(1), {"u1": (0.75, [2] * 768)})
    shop.sync("tastes")

    def bits(numbers):
        return struct.pack(f"{len(numbers)}f", *numbers)

    for node in nodes:
        served = read(node, "tastes", user_id="u1")
        assert (served["churn"], bits(served["taste"])) == (0.25, bits(vectors["u1"]))
        [[of_feast]] = node.online_features(["tastes:taste"], {"user_id": ["u1"]})
        assert bits(of_feast) == bits(vectors["u1"])
    with package.Client(nodes[0].address, timeout=120) as client:
        rows = client.get("tastes", [{"user_id": user} for user in [*users, "unknown"]])
    matrix = rows.to_numpy("float32")
    assert matrix[:-1].tobytes() == b"".join(bits([0.25, *vector]) for vector in vectors.values())
    assert matrix.shape == (601, 769) and (matrix[-1] != matrix[-1]).all()
    assert rows.to_arrow()["taste"].type == pa.list_(pa.float32())

    shop.pay([payment("u1", "m7")])
    until("the model is called", lambda: requests)
    assert bits(requests[0]) == bits([1, *vectors["u1"]])

    write_history(nodes)
    trained = package.training_set(shop.file, shop.store, rows.spine(), features="tastes")
    assert [row["taste"] for row in trained] == [*vectors.values(), None]
    spine = servers.write_lines("spine.jsonl", rows.spine())
    output = servers.path("table.parquet")
    featuregrid("training-set", shop.file, "--events", shop.store, "--spine", spine, "--views=tastes", "-o", output)
    stored = pq.read_table(output)["taste"]
    assert (stored.type.value_type, stored.to_pylist()) == (pa.float32(), [*vectors.values(), None])


def test_training_set_has_what_was_served_while_all_tables_changed(servers, shop):
    joined = DEFINITIONS.replace("      paid: spend\n", "      paid: spend\n      taste: tastes\n")
    nodes = shop.start(joined + "      churn: taste.churn\n")
    shop.sync()
    users = [f"u{number}" for number in range(20)]
    merchants = [f"m{number}" for number in range(8)]
    done = threading.Event()
    failures = []

    def change(draw):
        countries = ["DE", "FR", None]
        shop.payments.produce(payment(draw.choice(users), draw.choice(merchants)) for _ in range(20))
        shop.profiles.produce(profile(user, draw.choice(countries)) for user in draw.sample(users, 8))
        shop.profiles.produce([tombstone(draw.choice(users))])
        shop.exports.merchants({it: f"c{draw.randrange(9)}" for it in ["m7", *draw.sample(merchants, 6)]})
        shop.exports.tastes(day(0), {user: (draw.random(), [1, 2, 3]) for user in draw.sample(users, 15)})
        shop.sync("merchants", "tastes")

    def keep_changing():
        draw = random.Random(1)
        try:
            while not done.is_set():
                change(draw)
        except AssertionError as error:
            failures.append(error)

    change(random.Random(0))
    (changes := threading.Thread(target=keep_changing)).start()
    replies = []

    def has_varied(name):
        return len({reply["features"][name] for inputs, reply in replies if inputs["user_id"] == "u1"}) > 1

    try:
        while (number := len(replies)) < 1000 or not all(map(has_varied, ("payments", "foreign", "category", "churn"))):
            assert not failures
            inputs = {"user_id": users[number % 20], "country": "FR"}
            [reply] = nodes[number % 3].json("get", "checkout", f"user_id={inputs['user_id']}", "--request=country=FR")
            replies.append((inputs | {"as_of": reply["effective_instant"], "tokens": reply["tokens"]}, reply))
    finally:
        done.set()
        changes.join()
    assert not failures

    shop.sync()
    shop.pay([])
    write_history(nodes)
    spine, served = (servers.write_lines("rows.jsonl", rows) for rows in zip(*replies, strict=True))
    flags = ["--spine", spine, "--views=checkout", "--compare", served, "-o", servers.path("table.parquet")]
    result = result_of("training-set", shop.file, "--events", shop.store, *flags)
    assert (result["compared"], result["differing"]) == (5 * len(replies), 0)

    # Files take the place of the history of their table.
    export = servers.write("merchants.csv", "merchant_id,category\n" + "".join(f"{it},new\n" for it in merchants))
    output = servers.path("table.parquet")
    events = ["--events", shop.store, f"merchants={export}"]
    featuregrid("training-set", shop.file, *events, "--spine", spine, "--views=checkout", "-o", output)
    assert set(pq.read_table(output)["category"].to_pylist()) - {None} == {"new"}
