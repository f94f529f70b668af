"""The guide to rows that change holds for PostgreSQL and Debezium's own connector."""

import json
import random
from collections import Counter
from decimal import Decimal

import jsonschema
import pytest
import yaml

from debezium_connector import GUIDE, DebeziumConnector, block_of_guide
from manual_pages import DOCS, Shell
from servers import ROOT, featuregrid, json_lines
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

    def __init__(self, seed):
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
        order, other = self.draw.sample(range(4_000), 2)
        if order not in self.ids:
            self.ids.add(order)
            return f"INSERT INTO orders VALUES ({order}, {', '.join(self.values().values())});"
        if self.draw.random() < 0.25:
            self.ids.remove(order)
            return f"DELETE FROM orders WHERE id = {order};"
        if self.draw.random() < 0.1 and other not in self.ids:
            self.ids ^= {order, other}
            return f"UPDATE orders SET id = {other} WHERE id = {order};"
        column, value = self.draw.choice(list(self.values().items()))
        return f"UPDATE orders SET {column} = {value} WHERE id = {order};"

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
