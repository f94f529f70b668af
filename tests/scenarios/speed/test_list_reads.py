"""Reports the node's CPU time for reads of sequences and vectors. Only the values are asserted."""

import json
import time
from pathlib import Path
from statistics import median

import grpc

from python_package import import_package
from raw_reads import entities, method, reader
from servers import WAIT

USERS = [f"u{number}" for number in range(100)]
ITEMS = [f"item-{number:04}" for number in range(500)]
WINDOWS = "[1m, 5m, 1h, 6h, 12h, 1d, 2d, 7d, 14d, 30d]"
DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] }, item: { join_keys: [item] } }
sources:
  views:
    kafka: { topic: views }
    format: json
    fields: { user: user, item: { path: item, type: text }, price: { path: price, type: decimal(2) } }
    event_timestamp: ts
feature_views:
  sums:
    entity: user
    source: views
    features:
      all: { sum: price, windows: WINDOWS }
      low: { sum: price, where: price < 50, windows: WINDOWS }
      high: { sum: price, where: price > 20, windows: WINDOWS }
  sequence:
    entity: user
    source: views
    features: { recent: { last_n: [item, price, event_time], n: 100, window: 30d } }
tables:
  items:
    entity: item
    files: { connection: exports, path: items.jsonl }
    fields: { item: item, v: { path: v, type: vector(128) } }
  tastes:
    entity: user
    files: { connection: exports, path: tastes.jsonl }
    fields: { user: user, v: { path: v, type: vector(128) } }
joined_views:
  match: { joins: { i: items, t: tastes }, derived: { score: "dot(i.v, t.v)" } }
""".replace("WINDOWS", WINDOWS)


def start(servers):
    (folder := servers.path("exports")).mkdir()
    for table, key, names in [("items", "item", ITEMS), ("tastes", "user", USERS)]:
        rows = ({key: name, "v": [number] * 128} for number, name in enumerate(names))
        (folder / f"{table}.jsonl").write_text("\n".join(map(json.dumps, rows)))
    env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{folder}"}
    node = servers.node("--definitions", servers.write("shop.yaml", DEFINITIONS), env=env).ready()
    for table in ("items", "tastes"):
        node.command("tables", "sync", table, *WAIT)
    now = int(time.time()) * 1000
    views = [{"item": ITEMS[age], "price": age + 0.25, "ts": now - age * 4 * 3_600_000} for age in range(150, 0, -1)]
    with import_package().Client(node.address) as client:
        client.push_many("views", [view | {"user": user} for view in views for user in USERS])
    return node


def microseconds(node, count, **fields):
    """Of one read, with 20 in flight."""

    def used():
        tasks = Path(f"/proc/{node.process.pid}/task").iterdir()
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)

    layout = reader(node.address)(packed=True, **fields).packed.layout
    request = method().request(packed=True, known_layout=layout, **fields).SerializeToString()
    with grpc.insecure_channel(node.address) as channel:
        call, before = channel.unary_unary(method().path), used()
        for _ in range(count // 20):
            assert all(reply.result() for reply in [call.future(request) for _ in range(20)])
        return (used() - before) / count / 1000


def test_cost_of_sequences_and_products(servers, report):
    read = reader((node := start(servers)).address)
    candidates = [{"name": "item", "values": ITEMS}, {"name": "user", "values": ["u1"] * 500}]
    assert read(views=["match"], keys=candidates).features[0].floats.values == [128 * it for it in range(500)]
    recent = read(views=["sequence"], entities=entities(["u1"])).features[0].mixed.values[0].list
    assert [item.text for item in recent.values] == ITEMS[1:101]
    reads = {
        "sums_us": lambda: microseconds(node, 2000, views=["sums"], entities=entities(["u1"])),
        "sequence_us": lambda: microseconds(node, 2000, views=["sequence"], entities=entities(["u1"])),
        "sums_of_100_us": lambda: microseconds(node, 200, views=["sums"], entities=entities(USERS)),
        "sequences_of_100_us": lambda: microseconds(node, 200, views=["sequence"], entities=entities(USERS)),
        "vectors_us": lambda: microseconds(node, 400, views=["items"], keys=candidates[:1]),
        "products_us": lambda: microseconds(node, 400, views=["match"], keys=candidates),
    }
    rounds = [{name: measure() for name, measure in reads.items()} for _ in range(3)]
    report(**{name: round(median(it[name] for it in rounds)) for name in reads})
