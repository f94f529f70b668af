"""An update keeps the large values that Debezium leaves out, and a flattened delete deletes."""

import base64
import json

import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from derived_shop import now, text_of
from kafka_topics import Topic
from mock_registry import MockRegistry, avro_record, serialize_avro
from servers import WAIT, featuregrid, json_lines, until
from shop_tables import read, sync

DEFINITIONS = """project: shop
entities: { customer: { join_keys: [customer_id] }, order: { join_keys: [id] } }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [id]
    fields:
      id: { from: key }
      customer_id: payload.customer_id
      channel: payload.details.channel
      total: { path: payload.details.total, type: decimal(2) }
      first_item: { path: [payload, items, 0], type: int }
    event_timestamp: payload.created_at
tables:
  latest:
    entity: order
    kafka: { topic: orders }
    format: json
    fields:
      id: { from: key }
      buyer: { path: payload.customer_id, type: text }
      total: { path: payload.details.total, type: decimal(2) }
      due: { path: payload.details.due, type: timestamp(s), zone: Asia/Tokyo, local: true }
      items: { path: payload.items, type: { list: int } }
      tags: { path: payload.tags, type: { list: text } }
      note: { path: payload.note, type: text, encoding: base64 }
      color: { path: payload.labels.color, type: text }
      taste: { path: payload.taste, type: vector(2) }
feature_views:
  bought:
    entity: customer
    source: orders
    features:
      by_app: { sum: total, where: channel == "app", window: lifetime }
      first_items: { sum: first_item, window: lifetime }
"""
GONE = "__debezium_unavailable_value"
NOON = "2026-01-15T12:00:00Z"
WHOLE = {"details": '{"channel": "app", "total": 12.5, "due": 1768478400, "fee": 3}', "items": [7, 8], "tags": ["a"]}
WHOLE |= {"note": b"long", "labels": {"color": "red"}, "taste": [0.5, 1.0]}
UNCHANGED = {"details": GONE, "items": list(GONE.encode()), "tags": [GONE], "note": GONE.encode()}
UNCHANGED |= {"labels": {GONE: GONE}, "taste": [float(it) for it in GONE.encode()]}
BOUGHT = {"by_app": 12.5, "first_items": 7}
LATEST = {"total": 12.5, "due": "2026-01-15T03:00:00Z", "items": [7, 8], "tags": ["a"], "note": "long"}
LATEST |= {"color": "red", "taste": [0.5, 1.0]}
FLATTENED_DELETE = {"schema": {"type": "struct"}, "payload": None}


def order(customer, columns):
    return {"payload": {"customer_id": customer, "created_at": NOON} | columns}


def as_json(value):
    return json.dumps(value, default=lambda it: base64.b64encode(it).decode())


def start(servers, *flags, definitions=DEFINITIONS, store=None, **options):
    store = store or f"file://{servers.path('store')}"
    file = servers.write("file.yaml", definitions)
    return servers.node("--definitions", file, "--store", store, *flags, **options).ready()


def push(node, *payloads):
    for payload in payloads:
        node.command("push", "orders", "--key", "1", as_json(payload))
    sync(node)


def assert_moved(node, old, new):
    assert read(node, "bought", customer_id=old)["by_app"] == "NOT_FOUND"
    assert read(node, "bought", customer_id=new) == BOUGHT
    assert read(node, "latest", id=1) == LATEST | {"buyer": new}
    assert node.total("dead_lettered") == node.metric("featuregrid_retractions_unmatched_total") == 0


def avro_serializer(registry):
    lists = {"items": "long", "tags": "string", "taste": "float"}
    columns = {name: {"type": "array", "items": items} for name, items in lists.items()}
    columns |= dict.fromkeys(["customer_id", "created_at", "details"], "string")
    row = avro_record("Row", note="bytes", labels={"type": "map", "values": "string"}, **columns)
    schema = avro_record("Change", payload=row)
    schema_id = registry.register("orders-value", {"schema": json.dumps(schema)})["id"]
    return lambda value: serialize_avro(fastavro.parse_schema(schema), value, schema_id)


@pytest.mark.parametrize("format", ["json", "avro"])
def test_values_stay_in_the_first_load_while_following_and_in_a_comparison(servers, kafka, format):
    registry = MockRegistry(servers)
    serialize = as_json if format == "json" else avro_serializer(registry)
    topic = Topic(kafka, 2, name="orders")
    topic.produce([serialize(order("c1", WHOLE))], key="1", partition=1)
    topic.produce([serialize(order("c2", UNCHANGED))], key="1", partition=0)
    node = start(servers, "--brokers", kafka.address, *registry.flags, definitions=DEFINITIONS.replace("json", format))
    sync(node)
    assert_moved(node, "c1", "c2")

    # Each form must also be found if it is the only placeholder of its record.
    for name, placeholder in UNCHANGED.items():
        topic.produce([serialize(order(name, WHOLE | {name: placeholder}))], key="1", partition=0)
        sync(node)
        assert_moved(node, "c2", name)

    topic.delete_records(1)
    topic.produce([serialize(order("c3", UNCHANGED))], key="1", partition=0)
    for flags in ([], ["--compare"]):
        sync(node, flags=flags)
        assert_moved(node, "taste", "c3")


COUNTS = """      in_app: { count: true, where: channel == "app", window: lifetime }
      orders: { count: true, window: lifetime }
  from_app:
    entity: customer
    source: orders
    where: channel == "app"
    features: { all: { count: true, window: 3650d }, recent: { decayed_count: true, half_life: 365d } }
"""
INEXACT = ["inexact_input"]


def flags_of(node, view, key):
    return {name: flags for name, flags in node.json("get", view, key)[0].get("flags", {}).items() if flags}


@pytest.mark.parametrize("on_error", ["ignore", "reject"])
def test_value_without_a_previous_version_flags_what_depends_on_it(servers, on_error):
    channel = f"{{ path: payload.details.channel, on_error: {on_error} }}"
    node = start(servers, definitions=DEFINITIONS.replace("payload.details.channel", channel) + COUNTS)
    push(node, order("c1", UNCHANGED), order("c1", UNCHANGED))
    node.stop()
    node.start().ready()
    sync(node)
    assert flags_of(node, "bought", "customer_id=c1") == dict.fromkeys([*BOUGHT, "in_app"], INEXACT)
    assert read(node, "bought", customer_id="c1")["orders"] == 1
    assert flags_of(node, "from_app", "customer_id=c1") == dict.fromkeys(["all", "recent"], INEXACT)
    assert flags_of(node, "latest", "id=1") == dict.fromkeys(LATEST, INEXACT)
    assert read(node, "latest", id=1) == dict.fromkeys(LATEST, "NULL_VALUE") | {"buyer": "c1"}

    push(node, order("c1", WHOLE))
    assert read(node, "bought", customer_id="c1") == BOUGHT | {"in_app": 1, "orders": 1}
    assert read(node, "from_app", customer_id="c1")["all"] == 1
    reads = [("bought", "customer_id=c1"), ("from_app", "customer_id=c1"), ("latest", "id=1")]
    assert not any(flags_of(node, *it) for it in reads)
    assert node.total("dead_lettered") == node.metric("featuregrid_retractions_unmatched_total") == 0


@pytest.mark.parametrize("when", ["from the start", "from the log", "from the history"])
def test_unknown_join_key_flags_the_whole_view_until_a_snapshot_is_confirmed(servers, when):
    by_channel = """  sold:
    entity: channel
    source: orders
    missing: empty
    features: { all: { count: true, window: lifetime } }
"""
    whole = DEFINITIONS.replace("entities: { ", "entities: { channel: { join_keys: [via] }, ") + by_channel
    whole = whole.replace("      channel:", "      via: { path: payload.details.via }\n      channel:")
    columns = WHOLE | {"details": '{"via": "app"}'}
    folder, file = servers.path("store"), servers.write("whole.yaml", whole)
    store = f"file://{folder}"
    if when != "from the start":
        node = start(servers, "--history-every", "1s" if when == "from the history" else "1h", store=store)
        push(node, order("c1", columns), order("c1", UNCHANGED))
        if when == "from the history":
            until("the history has the changes", lambda: any(folder.glob("history/source=orders/*/*.parquet")))
        node.command("apply", file, *WAIT)
    else:
        node = start(servers, "--history-every", "1s", definitions=whole, store=store)
        push(node, order("c1", UNCHANGED))
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    node.flags = [it if it != "1h" else "1s" for it in node.flags]
    node.start().ready()
    sync(node)
    in_doubt = now()
    assert flags_of(node, "sold", "via=app") == {"all": INEXACT}
    for command in (["tables"], ["erase", "via=app", "--dry-run"]):
        assert "orders --complete" in node.command(*command, "-o", "json").stdout, command
    assert "do not belong to any key" in node.command("erase", "verify", "via=other", "-o", "json").stdout

    push(node, order("c1", columns))
    assert "--complete" not in node.command("tables", "sync", "orders", "--complete", "-o", "json").stdout
    for rebuild in ([], ["--rebuild", "sold"]):
        node.command("apply", file, *rebuild, *WAIT)
        assert (read(node, "sold", via="app"), flags_of(node, "sold", "via=app")) == ({"all": 1}, {})
    spine = servers.write_lines("spine.jsonl", [{"via": "app", "as_of": text_of(it)} for it in (in_doubt, now())])
    output = servers.path("set.jsonl")
    featuregrid("training-set", file, "--events", store, "--views", "sold", *WAIT, "--spine", spine, "-o", output)
    assert [it.get("flags") for it in json_lines(output.read_text())] == [{"all": INEXACT}, None]

    node.command("push", "orders", "--key", "2", as_json(order("c1", UNCHANGED)))
    sync(node)
    assert flags_of(node, "sold", "via=app") == {"all": INEXACT}


def test_value_is_not_carried_over_a_dead_letter(servers, kafka):
    too_large = WHOLE | {"details": json.dumps({"channel": "app", "total": "much", "text": "x" * 70_000})}
    payloads = [order("c2", WHOLE), order("c2", too_large), order("c2", UNCHANGED)]
    topic = Topic(kafka, name="orders")
    node = start(servers, "--brokers", kafka.address)
    for payload in payloads:
        topic.produce([as_json(payload)], key="1")
        sync(node)
        node.stop()
        node.start().ready()

    for flags in ([], ["--compare"]):
        sync(node, flags=flags)
        assert flags_of(node, "bought", "customer_id=c2")["by_app"] == INEXACT
        assert flags_of(node, "latest", "id=1")["total"] == INEXACT
    records = [{"offset": at, "key": "1", "payload": as_json(it)} for at, it in enumerate(payloads)]
    flags = evaluate(servers, servers.write_lines("orders.jsonl", records))["flags"]
    assert flags["by_app"] == flags["total"] == INEXACT


def test_field_that_is_added_later_is_flagged_until_a_comparison(servers):
    node = start(servers)
    push(node, order("c1", WHOLE), order("c2", UNCHANGED))
    more = DEFINITIONS.replace("      total:", "      fee: { path: payload.details.fee, type: int }\n      total:")
    node.command("apply", servers.write("more.yaml", more + "      fees: { sum: fee, window: lifetime }\n"), *WAIT)
    assert read(node, "latest", id=1) == LATEST | {"buyer": "c2", "fee": 3}
    assert node.json("get", "bought", "customer_id=c2")[0]["flags"]["fees"] == ["inexact_input"]
    sync(node, flags=["--compare"])
    assert read(node, "bought", customer_id="c2") == BOUGHT | {"fees": 3}


def test_training_set_has_the_served_values(servers):
    store, output = f"file://{servers.path('store')}", servers.path("set.parquet")
    node = start(servers, "--history-every", "1s", store=store)
    push(node, order("c1", WHOLE))
    node.command("push", "latest", "--key", "1", as_json(order("c2", UNCHANGED)))
    sync(node)
    assert_moved(node, "c1", "c2")
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c2", "id": 1, "as_of": text_of(now())}])
    flags = ["--events", store, "--known", "as-happened", *WAIT, "--spine", spine, "-o", output]
    featuregrid("training-set", servers.write("file.yaml", DEFINITIONS), *flags)
    [row] = pq.read_table(output).to_pylist()
    assert [row[it] for it in ("by_app", "first_items", "buyer", "items")] == [12.5, 7, "c2", [7, 8]]


def test_row_from_before_the_upgrade_is_retracted_as_it_was_added(servers):
    node = start(servers, definitions=DEFINITIONS.replace(", zone: Asia/Tokyo, local: true", ""), level=4)
    refused = node.command("apply", servers.write("local.yaml", DEFINITIONS), check=False)
    assert "featuregrid upgrade" in refused.stdout + refused.stderr
    push(node, order("c1", WHOLE), order("c1", UNCHANGED))
    assert read(node, "bought", customer_id="c1") == {"by_app": 0, "first_items": ord("_")}

    node.command("upgrade", *WAIT)
    push(node, order("c1", UNCHANGED))
    assert node.json("get", "bought", "customer_id=c1")[0]["flags"] == {name: ["inexact_input"] for name in BOUGHT}
    sync(node, flags=["--compare"])
    assert read(node, "bought", customer_id="c1") == BOUGHT
    assert node.metric("featuregrid_retractions_unmatched_total") == 0


@pytest.mark.parametrize("delete", [FLATTENED_DELETE, None], ids=["with_schema", "without_schema"])
def test_flattened_delete_deletes_the_row(servers, kafka, delete):
    topic = Topic(kafka, 1, name="orders")
    topic.produce([as_json(order("c1", WHOLE))], key="1")
    node = start(servers, "--brokers", kafka.address)
    sync(node)
    assert read(node, "bought", customer_id="c1") == BOUGHT
    topic.produce([as_json(delete)], key="1")
    sync(node)
    assert read(node, "latest", id=1)["total"] == read(node, "bought", customer_id="c1")["by_app"] == "NOT_FOUND"
    assert node.total("dead_lettered") == 0


@pytest.mark.parametrize("delete", [FLATTENED_DELETE, None], ids=["with_schema", "without_schema"])
def test_pushed_flattened_delete_deletes_the_row(servers, delete):
    node = start(servers)
    push(node, order("c1", WHOLE), delete)
    assert read(node, "latest", id=1)["total"] == read(node, "bought", customer_id="c1")["by_app"] == "NOT_FOUND"
    assert node.total("dead_lettered") == 0


def evaluate(servers, events):
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c2", "id": 1, "as_of": "2026-01-16T00:00:00Z"}])
    flags = ["--events", f"orders={events}", "--events", f"latest={events}", "--spine", spine]
    [row] = json_lines(featuregrid("eval", servers.write("file.yaml", DEFINITIONS), *flags).stdout)
    return row


def test_log_records_in_a_file_are_read_like_a_topic(servers):
    payloads = [order("c1", WHOLE), order("c3", UNCHANGED), order("c2", UNCHANGED), FLATTENED_DELETE]
    records = [{"offset": at, "key": "1", "payload": as_json(it)} for at, it in enumerate(payloads)]
    before_delete = evaluate(servers, servers.write_lines("a.jsonl", records[:3]))
    assert before_delete["features"] == BOUGHT | LATEST | {"buyer": "c2"}
    assert set(evaluate(servers, servers.write_lines("b.jsonl", records))["status"].values()) == {"NOT_FOUND"}


def test_columns_in_a_file_are_read_like_a_topic(servers):
    versions = [("c1", WHOLE), ("c2", UNCHANGED)]
    rows = [{"id": 1} | order(customer, it | {"labels": json.dumps(it["labels"])}) for customer, it in versions]
    pq.write_table(pa.Table.from_pylist(rows), file := servers.path("orders.parquet"))
    assert evaluate(servers, file)["features"] == BOUGHT | LATEST | {"buyer": "c2"}


def test_case_has_the_carried_values(servers):
    rows = [{"$key": "1"} | order("c1", WHOLE), {"$key": "1"} | order("c2", UNCHANGED)]
    expected = {"bought": BOUGHT, "latest": {"buyer": "c2", "total": 12.5}}
    reads = [{"as_of": "2026-01-16T00:00:00Z", "keys": {"customer_id": "c2", "id": 1}, "expect": expected}]
    case = {"rows": {"orders": rows, "latest": rows}, "reads": reads}
    file = servers.write("file.yaml", DEFINITIONS)
    file.with_suffix(".test.yaml").write_text(as_json({"cases": {"an order moves": case}}))
    featuregrid("test", file)
