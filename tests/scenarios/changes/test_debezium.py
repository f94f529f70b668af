"""The guide to rows that change holds for PostgreSQL and Debezium's own connector."""

import json
import random
import re
from collections import Counter
from decimal import Decimal

import jsonschema
import pytest
import yaml

from clusters import Cluster, balanced
from debezium_connector import GUIDE, DebeziumConnector, block_of_guide
from manual_pages import DOCS, Shell
from python_package import import_package
from servers import PATIENCE_SECONDS, ROOT, featuregrid, json_lines
from shop_tables import sync

DEFINITIONS = DOCS / "examples/changes.yaml"
# What Debezium 3.7.1 has published for PostgreSQL 15 with the settings of the guide, without the markers of `catch_up`.
RECORDED = ROOT / "tests/data/debezium/orders.jsonl"
FEATURES = ["orders_24h", "spend_24h", "spend_lifetime", "open"]
CUSTOMERS = [f"c{number}" for number in range(200)]
GROUP_BY = """
SELECT customer_id,
       count(*) FILTER (WHERE created_at > now() - interval '24 hours'),
       coalesce(sum(total) FILTER (WHERE created_at > now() - interval '24 hours'), 0),
       coalesce(sum(total), 0),
       count(*) FILTER (WHERE status = 'open')
FROM orders WHERE status != 'cancelled' GROUP BY customer_id
"""


class RandomOrders:
    """Statements that each change one row. The ids of deleted rows are used again."""

    def __init__(self, seed, rows=4_000):
        self.rows = rows
        self.draw = random.Random(seed)
        self.ids = set()

    def values(self):
        # No row comes near the edge of the window during the test.
        hours = 1 + 48 * self.draw.choice([0, self.draw.randrange(200)])
        return {
            "customer_id": f"'{self.draw.choice(CUSTOMERS)}'",
            "status": self.draw.choice(["'open'", "'paid'", "'cancelled'"]),
            "total": "NULL" if self.draw.random() < 0.05 else f"{self.draw.randint(-5_000, 500_000)} / 100.0",
            "created_at": f"now() - interval '{hours} hours'",
        }

    def statement(self):
        order, other = self.draw.sample(range(self.rows), 2)
        if order not in self.ids:
            self.ids.add(order)
            return f"INSERT INTO orders VALUES ({order}, {', '.join(self.values().values())});"
        if self.draw.random() < 0.25:
            self.ids.remove(order)
            return f"DELETE FROM orders WHERE id = {order};"
        if self.draw.random() < 0.1 and other not in self.ids:
            self.ids ^= {order, other}
            return self.key_change(order, other)
        column, value = self.draw.choice(list(self.values().items()))
        return f"UPDATE orders SET {column} = {value} WHERE id = {order};"

    def key_change(self, old, new):
        return f"UPDATE orders SET id = {new} WHERE id = {old};"

    def statements(self, count):
        return "\n".join(self.statement() for _ in range(count))


def assert_equals_database(node, connector):
    connector.catch_up()
    sync(node, "orders")
    expected = dict.fromkeys(CUSTOMERS, (0, 0, 0, 0))
    expected |= {customer: tuple(map(Decimal, cells)) for customer, *cells in connector.database(GROUP_BY)}
    columns = node.online_features([f"bought:{it}" for it in FEATURES], {"customer_id": CUSTOMERS}, parse_float=Decimal)
    assert dict(zip(CUSTOMERS, zip(*columns, strict=True), strict=True)) == expected


@pytest.mark.soak
def test_counts_and_sums_equal_those_of_postgres(servers, kafka):
    connector = DebeziumConnector(servers, kafka)
    orders = RandomOrders(seed=1)
    connector.database(orders.statements(2_000))
    connector.start()
    connector.catch_up()
    node = servers.node("--definitions", DEFINITIONS, "--brokers", kafka.address, "--ranges", 16).ready()
    connector.database(orders.statements(4_000))
    assert_equals_database(node, connector)

    connector.stop()
    connector.database(orders.statements(2_000))
    connector.start()
    assert_equals_database(node, connector)

    connector.kill()
    connector.database(orders.statements(2_000))
    connector.start()
    assert_equals_database(node, connector)

    connector.stop()
    connector.start("snapshot.mode=always")
    assert_equals_database(node, connector)
    connector.database(orders.statements(2_000))
    assert_equals_database(node, connector)
    assert node.total("dead_lettered") == node.metric("featuregrid_retractions_unmatched_total") == 0

    changes = [json.loads(it.value())["payload"] for it in connector.records if it.value()]
    updates = [it for it in changes if it["op"] == "u"]
    assert max(Counter(it["source"]["lsn"] for it in updates).values()) > 1, "the kill has repeated changes"
    assert sum(it["source"]["snapshot"] == "last" for it in changes) == 2
    assert not any(it["before"] for it in updates)


WIDE_COLUMNS = """
ALTER TABLE orders ALTER total SET DEFAULT 5, ADD details jsonb, ADD items bigint[], ADD tags text[] DEFAULT '{new}',
  ADD taste real[], ADD has_new_key bool DEFAULT false;
-- Without compression, every value above 2 KB is stored apart.
ALTER TABLE orders ALTER details SET STORAGE EXTERNAL, ALTER items SET STORAGE EXTERNAL,
  ALTER tags SET STORAGE EXTERNAL, ALTER taste SET STORAGE EXTERNAL;
"""
WIDE_DEFINITIONS = """project: shop
entities: { customer: { join_keys: [customer_id] }, order: { join_keys: [id] } }
sources:
  orders:
    kafka: { topic: shop.public.orders }
    format: json
    row_key: [id]
    delete_if: op == "d"
    fields:
      id: { from: key, path: payload.id, type: int }
      op: payload.op
      customer_id: payload.after.customer_id
      total: { path: payload.after.total, type: decimal(2), encoding: base64 }
      channel: payload.after.details.channel
      fee: { path: payload.after.details.fee, type: int }
      first_item: { path: [payload, after, items, 0], type: int }
    event_timestamp: payload.after.created_at
tables:
  latest:
    entity: order
    kafka: { topic: shop.public.orders }
    format: json
    delete_if: op == "d"
    fields:
      id: { from: key, path: payload.id, type: int }
      op: payload.op
      total: { path: payload.after.total, type: decimal(2), encoding: base64 }
      fee: { path: payload.after.details.fee, type: int }
      items: { path: payload.after.items, type: { list: int, max: 512 } }
      tags: { path: payload.after.tags, type: { list: text, max: 64 } }
      taste: { path: payload.after.taste, type: vector(600) }
feature_views:
  bought:
    entity: customer
    source: orders
    missing: empty
    features:
      orders: { count: true, window: lifetime }
      spend: { sum: total, window: lifetime }
      app_fees: { sum: fee, where: channel == "app", window: lifetime }
      app_orders: { count: true, where: channel == "app", window: lifetime }
      first_items: { sum: first_item, window: lifetime }
"""
WIDE_TOTALS = """
SELECT customer_id AS key, bool_or(has_new_key) AS has_new_key, count(*) AS orders, coalesce(sum(total), 0) AS spend,
       coalesce(sum((details->>'fee')::int) FILTER (WHERE details->>'channel' = 'app'), 0) AS app_fees,
       count(*) FILTER (WHERE details->>'channel' = 'app') AS app_orders, coalesce(sum(items[1]), 0) AS first_items
FROM orders GROUP BY customer_id
"""
WIDE_ROWS = "SELECT id AS key, has_new_key, total, (details->>'fee')::int AS fee, items, tags, taste FROM orders"
FLATTENING = [
    "transforms=flatten",
    "transforms.flatten.type=io.debezium.transforms.ExtractNewRecordState",
    "transforms.flatten.replace.null.with.default=false",
]


class WideOrders(RandomOrders):
    """Orders with large values, NULLs and defaults. Without the full identity, `has_new_key` marks the rows whose large
    values the connector may never have sent under their current key."""

    def __init__(self, seed, rows, is_identity_full):
        super().__init__(seed, rows)
        self.is_identity_full = is_identity_full

    def values(self):
        draw = self.draw
        number = draw.randrange(1_000)
        text = f"repeat('x', {draw.choice([1, 5_000])})"
        values = super().values()
        optional = {
            "total": values["total"],
            "details": f"jsonb_build_object('channel', '{draw.choice(['app', 'web'])}', 'fee', {number}, 'x', {text})",
            "items": f"ARRAY(SELECT generate_series({number}, {number + draw.choice([-1, 2, 400])}))",
            "tags": f"array_fill(repeat('t', 80) || {number}, ARRAY[{draw.choice([1, 40])}])",
            "taste": f"array_fill({number / 4}::real, ARRAY[600])" if self.is_identity_full else "NULL",
        }
        return values | {name: draw.choices([it, "NULL", "DEFAULT"], [8, 1, 1])[0] for name, it in optional.items()}

    def key_change(self, old, new):
        return f"UPDATE orders SET id = {new}, has_new_key = {not self.is_identity_full} WHERE id = {old};"


def assert_wide_rows_equal_database(nodes, connector, orders):
    def query(sql):
        rows = [json.loads(it) for [it] in connector.database(f"SELECT row_to_json(it) FROM ({sql}) it")]
        return {it["key"]: it for it in rows}

    def plain(value):
        return float(value) if isinstance(value, Decimal) else value

    connector.catch_up()
    sync(nodes[0])
    totals, rows = query(WIDE_TOTALS), query(WIDE_ROWS)
    for node in nodes:
        with import_package().Client(node.address, timeout=PATIENCE_SECONDS, discover=False) as client:
            served_totals = client.get("bought", [{"customer_id": it} for it in CUSTOMERS])
            served_rows = [client.get("latest", [{"id": it}])[0] for it in range(orders.rows)]

        for customer, served in zip(CUSTOMERS, served_totals, strict=True):
            expected = totals.get(customer, {})
            for name in ("orders", "spend", "app_fees", "app_orders", "first_items"):
                if served.flags[name]:
                    assert expected.get("has_new_key") and name not in ("orders", "spend"), (customer, name)
                else:
                    assert plain(served[name]) == expected.get(name, 0), (customer, name)
        for id, served in enumerate(served_rows):
            assert (str(served.status["total"]) == "NOT_FOUND") == (id not in rows), id
            expected = rows.get(id, {})
            for name in ("total", "fee", "items", "tags", "taste"):
                if served.flags[name]:
                    assert expected.get("has_new_key") and name != "total", (id, name)
                else:
                    assert plain(served[name]) == expected.get(name), (id, name)
        assert node.metric("featuregrid_retractions_unmatched_total") == 0


@pytest.mark.soak
@pytest.mark.parametrize("statements", [1_000, 20_000], ids=["small", "large"])
@pytest.mark.parametrize("identity", ["DEFAULT", "FULL"])
@pytest.mark.parametrize("layout", ["envelope", "flattened"])
def test_large_values_equal_those_of_postgres(servers, kafka, s3, layout, identity, statements):
    definitions, properties = WIDE_DEFINITIONS, []
    if layout == "flattened":
        definitions, properties = re.sub(r"after(\.|, )|.*\bop\b.*\n", "", definitions), FLATTENING
    connector = DebeziumConnector(servers, kafka)
    connector.database(f"{WIDE_COLUMNS} ALTER TABLE orders REPLICA IDENTITY {identity};")
    orders = WideOrders(seed=1, rows=statements // 10, is_identity_full=identity == "FULL")

    def change():
        connector.database(orders.statements(statements // 8))

    def check():
        assert_wide_rows_equal_database(nodes, connector, orders)

    change()
    connector.start(*properties)
    connector.catch_up()
    change()
    connector.catch_up()
    flags = ["--brokers", kafka.address, "--store", f"{s3.url}/shop", "--ranges", 8]
    nodes = Cluster(servers, "--definitions", servers.write("wide.yaml", definitions), *flags)
    balanced(nodes)
    check()
    change()
    check()

    connector.stop()
    change()
    connector.add_partitions(3)
    connector.start(*properties)
    check()
    change()
    sync(nodes[0], flags=["--compare"])
    check()

    connector.kill()
    change()
    connector.start(*properties)
    check()

    # A snapshot sends every value, so nothing is flagged afterwards.
    connector.database("UPDATE orders SET has_new_key = false WHERE has_new_key")
    connector.catch_up()
    connector.stop()
    connector.start(*properties, "snapshot.mode=always")
    check()
    for sync_flags in ([], ["--compare"]):
        change()
        sync(nodes[0], flags=sync_flags)
        check()

    placeholders = sum(b"__debezium_unavailable_value" in (it.value() or b"") for it in connector.records)
    assert placeholders == 0 if identity == "FULL" else placeholders > statements // 10


@pytest.mark.quick
def test_recorded_changes_give_the_values_of_their_time(servers):
    steps = [
        ("09:08:35", "c1", [2, 30, 130, 2]),  # a snapshot: 1 is old and paid 100, 2 is open 10, 3 is open 20
        ("09:08:36", "c1", [2, 35.25, 135.25, 1]),  # 2 is paid 15.25
        ("09:08:39", "c1", [1, 15.25, 115.25, 0]),  # 3 moves to c2
        ("09:08:45", "c1", [1, 15.25, 115.25, 0]),  # a second snapshot
        ("09:08:45", "c2", [1, 20, 20, 1]),
        ("09:08:46", "c1", [1, 15.25, 15.25, 0]),  # a delete and a tombstone for 1
        ("09:08:47", "c1", [0, 0, 0, 0]),  # 2 is cancelled
        ("09:08:48", "c1", [1, -3.5, -3.5, 1]),  # 4 is inserted
    ]
    rows = [{"customer_id": customer, "as_of": f"2027-01-01T{time}Z"} for time, customer, _ in steps]
    done = featuregrid("eval", DEFINITIONS, "--events", RECORDED, "--spine", servers.write_lines("spine.jsonl", rows))
    assert [[row["features"][it] for it in FEATURES] for row in json_lines(done.stdout)] == [it for *_, it in steps]
    assert "warning" not in done.stderr


def test_guide_shows_the_definitions_and_what_its_commands_print(servers):
    assert block_of_guide("yaml") == DEFINITIONS.read_text()
    jsonschema.validate(yaml.safe_load(DEFINITIONS.read_text()), json.loads(featuregrid("schema").stdout))
    assert not (problems := Shell(servers).check(GUIDE)), "\n".join(problems)
