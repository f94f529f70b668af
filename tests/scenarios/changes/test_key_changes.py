"""Maxwell and AWS DMS change a primary key with an update alone. The row must not stay under its old key."""

import csv
import json
import random
from collections import Counter

import pytest
from confluent_kafka import TopicPartition

from derived_shop import now
from kafka_topics import Topic
from list_shop import merged
from priced_payments import PricedPayments, grow
from servers import Servers, featuregrid, json_lines

CREATED = now() - 3_600_000
USERS = ["u1", "u2", "u3"]
IDS = range(8)
ROWS = """entities: { user: { join_keys: [user] }, order: { join_keys: [id] } }
sources:
  orders:
    kafka: { topic: TOPIC_orders }
    format: json
    row_key: [id]
    delete_if: op == "delete"
    fields: { id: ID, op: OPERATION, user: data.user }
    event_timestamp: data.created
tables:
  owners:
    entity: order
    kafka: { topic: TOPIC_orders }
    format: json
    delete_if: op == "delete"
    fields: { id: ID, op: OPERATION, owner: { path: data.user, type: text } }
feature_views:
  ordered: { entity: user, source: orders, missing: empty, features: { rows: { count: true, window: lifetime } } }
"""
MAXWELL = ROWS.replace("ID", '{ from: key, path: ["pk.id"], type: int }').replace("OPERATION", "type")
DMS = ROWS.replace("ID", "{ path: data.id, type: int }").replace("OPERATION", "metadata.operation")


def maxwell(op, row, old=None):
    changed = {"old": {name: it for name, it in old.items() if it != row[name]}} if old else {}
    return json.dumps({"table": "orders", "pk.id": row["id"]}), json.dumps({"type": op, "data": row} | changed)


def dms(op, row, old=None):
    return str(row["id"]), json.dumps({"data": row, "metadata": {"operation": op}} | ({"old": old} if old else {}))


def order(id, user="u1"):
    return {"id": id, "user": user, "created": CREATED}


class Database:
    def __init__(self, layout):
        self.layout, self.draw, self.rows = layout, random.Random(1), {}

    def change(self):
        id, other = self.draw.sample(IDS, 2)
        user = self.draw.choice(USERS)
        old = self.rows.pop(id, None)
        if old and self.draw.random() < 0.3:
            return self.layout("delete", old)
        if old and other not in self.rows:
            id = other
        self.rows[id] = order(id, user)
        return self.layout("update" if old else "insert", self.rows[id], old)

    def counts(self):
        counts = Counter(row["user"] for row in self.rows.values())
        return [counts[user] for user in USERS]

    def owners(self):
        return [self.rows.get(id, {}).get("user") for id in IDS]


@pytest.fixture(scope="module")
def kafka():
    with Servers() as servers:
        yield servers.kafka()


@pytest.mark.quick
@pytest.mark.parametrize("layout, definitions", [(maxwell, MAXWELL), (dms, DMS)], ids=["maxwell", "dms"])
def test_files_give_the_rows_of_the_database(servers, layout, definitions):
    database = Database(layout)
    records, counts, owners = [], [], []
    times = [CREATED + 1_000 * step for step in range(60)]
    for offset, time in enumerate(times):
        key, payload = database.change()
        records.append({"offset": offset, "log_timestamp": time, "key": key, "payload": payload})
        counts += database.counts()
        owners += database.owners()

    file = servers.write("rows.yaml", merged("project: shop", definitions))
    changes = servers.write_lines("changes.jsonl", records)

    def evaluate(source, view, result, key, values):
        spine = servers.write_lines("spine.jsonl", [{key: it, "as_of": time + 1} for time in times for it in values])
        done = featuregrid("eval", file, "--features", view, "--events", f"{source}={changes}", "--spine", spine)
        return [row["features"][result] for row in json_lines(done.stdout)]

    assert evaluate("orders", "ordered", "rows", "user", USERS) == counts
    assert evaluate("owners", "owners", "owner", "id", IDS) == owners


@pytest.mark.parametrize("layout, definitions", [(maxwell, MAXWELL), (dms, DMS)], ids=["maxwell", "dms"])
def test_loads_and_comparisons_give_the_rows_of_the_database(servers, kafka, layout, definitions):
    shop, database = PricedPayments(servers, kafka), Database(layout)
    grow(shop.orders, 2)
    times = iter(range(CREATED, now()))

    def change(count):
        for key, payload in (database.change() for _ in range(count)):
            shop.orders.produce([{"key": key, "value": payload, "timestamp": next(times)}])

    def check(*flags):
        for name in ("orders", "owners"):
            assert shop.sync(name, *flags)["last_load"]["rejected"] == 0
        assert [shop.read("ordered", f"user={it}") for it in USERS] == [(it, []) for it in database.counts()]
        served = shop.node.online_features(["owners:owner"], {"id": list(IDS)})[0]
        assert served == database.owners()

    change(30)
    shop.start(definitions)
    check()
    for flags in ([], ["--compare"]):
        shop.node.kill()
        change(30)
        shop.node.start().ready()
        check(*flags)
    assert shop.node.metric("featuregrid_retractions_unmatched_total") == 0


@pytest.mark.quick
def test_table_that_reads_only_the_key_loses_the_old_row(servers):
    definitions = MAXWELL.replace("owner: { path: data.user, type: text }", "owner: { path: type, type: text }")
    changes = [maxwell("insert", order(1)), maxwell("update", order(2), order(1))]
    records = [
        {"offset": at, "log_timestamp": CREATED, "key": it[0], "payload": it[1]} for at, it in enumerate(changes)
    ]
    flags = ["--features", "owners", "--events", f"owners={servers.write_lines('changes.jsonl', records)}"]
    spine = servers.write_lines("spine.jsonl", [{"id": it, "as_of": CREATED + 1} for it in (1, 2)])
    done = featuregrid(
        "eval", servers.write("rows.yaml", merged("project: shop", definitions)), *flags, "--spine", spine
    )
    assert [row["features"]["owner"] for row in json_lines(done.stdout)] == [None, "update"]


@pytest.mark.quick
@pytest.mark.parametrize("form", ["whole key", "array key", "large update"])
def test_old_row_is_deleted_in_every_form_of_maxwell(servers, form):
    large = order(2) | {"note": "x" * 70_000} if form == "large update" else order(2)
    changes = [("insert", order(1), None), ("update", large, order(1)), ("update", order(2, "u2"), order(2))]
    records = []
    for offset, (op, row, old) in enumerate(changes):
        key, payload = maxwell(op, row, old)
        if form == "array key":
            key = json.dumps(["shop", "orders", [{"id": row["id"]}]])
        records.append({"offset": offset, "log_timestamp": CREATED, "key": key, "payload": payload})

    definitions = MAXWELL.replace('{ from: key, path: ["pk.id"], type: int }', "{ from: key }")
    file = servers.write("rows.yaml", merged("project: shop", definitions))
    flags = ["--features", "ordered", "--events", f"orders={servers.write_lines('changes.jsonl', records)}"]
    spine = servers.write_lines("spine.jsonl", [{"user": it, "as_of": CREATED + 1} for it in ("u1", "u2")])
    done = featuregrid("eval", file, *flags, "--spine", spine)
    assert [row["features"]["rows"] for row in json_lines(done.stdout)] == [0, 1]


@pytest.mark.quick
def test_key_of_dms_may_be_read_from_the_payload_without_a_warning(servers):
    assert featuregrid("validate", servers.write("rows.yaml", merged("project: shop", DMS))).stderr == ""


@pytest.mark.quick
def test_old_rows_in_columns_give_a_warning_whose_advice_works(servers):
    file = servers.write("rows.yaml", merged("project: shop", DMS))
    spine = servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": CREATED + 1}])

    def evaluate(header, *rows):
        with open(path := servers.path("changes.csv"), "w", newline="") as export:
            csv.writer(export).writerows([header.split(), *rows])
        return featuregrid("eval", file, "--features", "ordered", "--events", f"orders={path}", "--spine", spine)

    header = "metadata.operation data.id data.user data.created old.id"
    done = evaluate(header, ["insert", 1, "u1", CREATED, ""], ["update", 2, "u1", CREATED, 1])
    assert "column `old.id` has old rows" in done.stderr

    header = "offset log_timestamp key payload"
    done = evaluate(header, [0, CREATED, *dms("insert", order(1))], [1, CREATED, *dms("update", order(2), order(1))])
    assert json_lines(done.stdout)[0]["features"] == {"rows": 1} and "warning" not in done.stderr


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_warnings_name_a_rejected_row_until_it_returns_and_compaction_only_if_it_is_on(servers, kafka, policy):
    shop = PricedPayments(servers, kafka)
    shop.orders = Topic(kafka, config={"cleanup.policy": policy})

    def warnings_after(*change):
        key, payload = maxwell(*change)
        shop.orders.produce([{"key": key, "value": payload}])
        return str(shop.sync("orders")["warnings"])

    shop.start(MAXWELL)
    warnings_after("insert", order(1))
    assert "has rejected 1" in warnings_after("update", order(2) | {"note": "x" * 70_000}, order(1))
    assert "the last change to 1 rows was rejected" in warnings_after("insert", order(3))
    warnings = warnings_after("insert", order(2))
    assert "rejected" not in warnings and ("the topic is compacted" in warnings) == (policy == "compact")
    assert shop.read("ordered") == (2, [])


def test_old_row_stays_deleted_after_the_update_has_left_the_topic(servers, kafka):
    shop = PricedPayments(servers, kafka)
    grow(shop.orders, 2)

    def publish(partition, *change):
        key, payload = maxwell(*change)
        shop.orders.produce([{"key": key, "value": payload}], partition=partition)

    publish(0, "insert", order(1))
    shop.start(MAXWELL)
    assert shop.sync("orders")["warnings"] == []
    publish(1, "update", order(2), order(1))
    publish(1, "update", order(2, "u2"), order(2))
    assert "changed the keys of rows in a topic with several partitions" in str(shop.sync("orders")["warnings"])
    shop.sync("owners")
    # The node cannot tell whether `user` is another name for a column of the row key.
    for key in ("id=2", "user=u2"):
        done = shop.node.command("erase", key, "--dry-run")
        assert "erase that key too" in done.stdout + done.stderr

    admin = shop.orders.admin()
    for deleted in admin.delete_records([TopicPartition(shop.orders.name, 1, 1)]).values():
        deleted.result()
    assert "1 deleted rows stay deleted" in str(shop.sync("orders", "--compare"))
    assert [shop.read("ordered", f"user={it}") for it in ("u1", "u2")] == [(0, []), (1, [])]
