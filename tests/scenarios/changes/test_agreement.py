"""Three nodes with Kafka and S3 have the values of the current rows, with every operator and type of window."""

import json
import shutil

from changing_orders import CUSTOMERS, EXAMPLE, AvroConverter, OrderShop
from clusters import balanced
from list_shop import merged
from past_payments import write_history
from servers import PROGRAM, WAIT, result_of, until

ROWS = 20_000
REPLIES = 1_000
SUMS = {"count": True} | dict.fromkeys(["sum", "mean", "variance", "stddev"], "total")
OPERATORS = SUMS | dict.fromkeys(["variance_sample", "stddev_sample"], "total")
FIXED = ["10m", "30d", "tumbling 1d", "tumbling 1h last", "hopping 6h every 1h", "series 1d count 2"]
CALENDAR = ["calendar day Europe/Berlin", "calendar week last", "calendar month", "calendar quarter last"]
WINDOWS = [*FIXED, *CALENDAR, "calendar year", "lifetime"]
FEATURES = {name: {name: argument, "windows": WINDOWS} for name, argument in OPERATORS.items()}
FEATURES |= {f"decayed_{name}": {f"decayed_{name}": argument, "half_life": "1d"} for name, argument in SUMS.items()}
FEATURES |= {"rate": {"rate": True, "windows": FIXED}}
OPTIONS = """feature_views:
  bought:
    features:
      earlier: { sum: total, window: 24h, offset: 24h }
      large: { mean: total, where: total > 900, window: 30d, default: -1 }
    derived: { open_share: open / count_lifetime }
  recent: { entity: customer, source: orders, ttl: 90d, features: { unexpired: { sum: total, window: lifetime } } }
"""
DEFINITIONS = merged(EXAMPLE, {"feature_views": {"bought": {"features": FEATURES}}}, OPTIONS)
ADDED = """entities: { merchant: { join_keys: [merchant_id] } }
sources:
  orders: { fields: { merchant_id: after.merchant_id, items: { path: after.items, type: int } } }
feature_views:
  bought: { features: { items: { sum: items, windows: [30d, lifetime] } } }
  sold: { entity: merchant, source: orders, features: { revenue: { sum: total, windows: [24h, lifetime] } } }
"""


def start(shop, s3, *flags):
    shop.send(shop.orders.fill(ROWS))
    nodes = shop.start_cluster(s3, DEFINITIONS, *flags)
    shop.sync()
    return nodes


def phases(orders):
    """With the first snapshot, these are more than five changes for each row."""
    yield orders.random_changes(ROWS)
    yield orders.snapshot()
    yield orders.random_changes(ROWS)
    changes = orders.random_changes(ROWS)
    yield changes + changes[-ROWS // 4 :]


def test_json_has_the_current_rows_and_a_training_set_has_each_reply(servers, kafka, s3):
    shop = OrderShop(servers, kafka)
    nodes = start(shop, s3)
    replies = []
    parts = 5
    for changes in (workload := list(phases(shop.orders))):
        for part in range(parts):
            shop.send(changes[len(changes) * part // parts : len(changes) * (part + 1) // parts])
            for number in range(REPLIES // len(workload) // parts):
                key = f"customer_id=c{len(replies) * 7 % CUSTOMERS}"
                replies.append(nodes[number % 3].command("get", "bought", key, "-o", "json").stdout)
        shop.sync()
    shop.assert_agreement()

    write_history(nodes)
    served = servers.write("replies.jsonl", "".join(replies))
    flags = ["--spine", served, "--views", "bought", "--compare", served, "-o", servers.path("set.jsonl")]
    result = result_of("training-set", shop.file, "--events", shop.store, *flags)
    assert (result["compared"], result["differing"]) == (REPLIES * len(json.loads(replies[0])["features"]), 0)


def test_avro_has_the_current_rows_also_in_views_that_are_applied_while_they_change(servers, kafka, s3):
    shop = OrderShop(servers, kafka, AvroConverter)
    start(shop, s3)
    for changes in phases(shop.orders):
        shop.send(changes)
    shop.assert_agreement()

    def change_until_applied():
        shop.send(shop.orders.random_changes(50))
        return apply.poll() is not None

    shop.define(merged(DEFINITIONS, ADDED))
    apply = servers.spawn(PROGRAM, "apply", shop.file, *WAIT, "--address", shop.node.address)
    until("the change is applied", change_until_applied)
    assert apply.returncode == 0
    shop.send(shop.orders.random_changes(ROWS // 10))
    shop.assert_agreement()


def loader_of(shop):
    shop.nodes.taken_over()
    name = until("a node runs the loader", lambda: shop.sync()["loader"])
    return next(node for node in shop.nodes if node.name == name)


def kill_loader(shop, point, changes):
    """It dies at the first segment of the changes, and the other nodes load the rest before it returns."""
    nodes = shop.nodes
    victim = loader_of(shop)
    victim.env["FEATUREGRID_CRASH_AT"] = f"{point}:1"
    nodes.restart(victim)
    del victim.env["FEATUREGRID_CRASH_AT"]
    balanced(nodes)
    # The restart may have moved the loader for good.
    stopped = []
    while (loader := loader_of(shop)) is not victim:
        assert loader.stop() == 0
        stopped.append(loader)
    shop.send(changes)
    until(f"the loader is killed at {point}", lambda: not victim.is_alive())
    assert f"killed at {point}" in victim.log()
    for node in stopped:
        node.start()
    nodes.complete()
    nodes.taken_over()
    shop.assert_agreement()
    victim.start()
    nodes.complete()


def test_each_row_counts_one_time_through_kills_eviction_and_a_restore(servers, kafka, s3):
    shop = OrderShop(servers, kafka)
    nodes = start(shop, s3, "--memory-budget", "8MiB", "--snapshot-interval", "2s")
    for changes, point in zip(phases(shop.orders), ["before_segment", None, "after_segment", None], strict=True):
        if point:
            kill_loader(shop, point, changes)
        else:
            shop.load(changes)
    # More than the entities of both views, so stored rows are among them.
    evicted = 'featuregrid_actors{state="passivated"}'
    until("rows are evicted", lambda: any(node.metric(evicted) > 2 * CUSTOMERS for node in nodes))
    shop.assert_agreement()

    [digest] = {node.digest() for node in nodes}
    shop.node.command("snapshot", "wait", *WAIT)
    for node in nodes:
        node.kill()
        shutil.rmtree(node.data)
    for node in nodes:
        node.start()
    nodes.complete()
    assert {node.digest() for node in nodes} == {digest}
    shop.send(shop.orders.random_changes(ROWS // 20))
    shop.assert_agreement()
