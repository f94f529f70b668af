"""Wrong definitions and commands are refused with their place, reason and remedy."""

import json
import re
from pathlib import Path

import jsonschema
import pyarrow.parquet as pq
import pytest

from derived_shop import DAY, LOOKED_UP, PARENT, WHOLE, DerivedShop, now, read, text_of
from list_shop import merged
from past_payments import refused
from servers import WAIT, featuregrid

HEAD = """project: shop
entities: { user: { join_keys: [user_id] }, shop: { join_keys: [shop_id] } }
tables:
  shops:
    entity: shop
    files: { connection: exports, path: shops.csv }
    fields: { shop_id: shop_id, city: { path: city, type: text } }
feature_views:
  own: { entity: user, source: d, features: { n: { count: true, window: 1h } } }
  past:
    entity: user
    source: payments
    request: { limit: int }
    features: { total: { sum: amount, window: 1h }, amounts: { last_n: amount, n: 3, window: 1h } }
    derived: { left: request.limit - total }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: int } }
    event_timestamp: ts
  first: { from: payments, with: { before: past }, fields: { spent: before.total } }
"""
GOOD = {"from": "payments", "with": {"before": "past"}, "fields": {"x": "before.total"}}


def lookups(count):
    numbers = range(count)
    return {"with": {f"l{it}": "past" for it in numbers}, "fields": {f"x{it}": f"l{it}.total" for it in numbers}}


def rounds(count):
    keys = ["user_id", *(f"l{number}.city" for number in range(count - 1))]
    chain = {f"l{number}": {"view": "shops", "key": {"shop_id": key}} for number, key in enumerate(keys)}
    return {"with": chain, "fields": {"x": f"l{count - 1}.city"}}


# The keys that replace those of `GOOD`, and a pattern of the error.
MISTAKES = {
    "cycle": ({"with": {"before": "own"}, "fields": {"x": "before.n"}}, "(cycle|itself).*[;:] "),
    "unknown parent": ({"from": "paymnets"}, "`paymnets`.*payments"),
    "table as parent": ({"from": "shops"}, "`shops`.*[;:] "),
    "derived parent": ({"from": "first"}, "`first`.*[;:] "),
    "unknown view": ({"with": {"before": "psat"}}, "`psat`.*past"),
    "unknown result": ({"fields": {"x": "before.totla"}}, "totla.*total"),
    "missing join key": ({"with": {"shop": "shops"}, "fields": {"x": "shop.city"}}, "`shop_id`.*key"),
    "missing request value": ({"fields": {"x": "before.left"}}, "field `limit`.*; add it"),
    "list": ({"fields": {"x": "before.amounts"}}, "list.*[;:] "),
    "17 lookups": (lookups(17), "16.*[;:] "),
    "five rounds": (rounds(5), "(4|four).*[;:] "),
    "unused lookup": ({"with": {"before": "past", "idle": "past"}}, "`idle`.*[;:] "),
    "field of the parent": ({"fields": {"amount": "before.total"}}, "`amount`.*[;:] "),
    "long wait": ({"with": {"before": {"view": "past", "wait": "11m"}}}, "10m"),
    "short pause": ({"every": "50ms"}, "100ms"),
    "own topic": ({"kafka": {"topic": "other"}}, "`kafka`.*belongs to the parent"),
}


def validate(servers, keys):
    return featuregrid("validate", servers.write("file.yaml", f"{HEAD}  d: {json.dumps(GOOD | keys)}\n"), check=False)


@pytest.mark.quick
@pytest.mark.parametrize("name", MISTAKES)
def test_mistake_is_named_with_line_and_remedy(servers, name):
    keys, pattern = MISTAKES[name]
    done, line = validate(servers, keys), len(HEAD.splitlines()) + 1
    assert done.returncode == 1 and re.search(f"file.yaml:{line}:.*{pattern}", done.stderr), done.stderr


def test_definitions_at_the_limits_are_valid(servers):
    for keys in (lookups(16), rounds(4), {"every": "100ms", "with": {"before": {"view": "past", "wait": "10m"}}}):
        assert (done := validate(servers, keys)).returncode == 0, done.stderr
    jsonschema.validate(json.loads(WHOLE), json.loads(featuregrid("schema").stdout))


@pytest.mark.quick
def test_commands_for_events_name_the_parent(servers):
    shop = DerivedShop(servers)
    node = shop.start()
    node.command("tables", "sync", "merchants", *WAIT)
    file = servers.write_lines("events.jsonl", shop.past(1, DAY))
    for command in (
        ["push", "enriched", file.read_text()],
        ["push", "enriched", "--events", file],
        ["import", "enriched", file, "--until", text_of(shop.now)],
        ["dlq", "replay", "--source", "enriched"],
    ):
        assert "`payments`" in refused(node, *command)
    assert "derived" in refused(node, "tables", "sync", "enriched")
    with pytest.raises(AssertionError, match="`payments`"):
        shop.trained([f"enriched={file}", f"merchants={shop.merchants}"])


def test_pipe_is_refused_for_a_first_pass(servers):
    shop = DerivedShop(servers)
    event = json.dumps(shop.payment())
    flags = ["--spine", servers.write_lines("spine.jsonl", shop.spine()), "-o", servers.path("set.jsonl")]
    flags += ["--known", "as-happened", "--events", "payments=/dev/stdin", f"merchants={shop.merchants}"]
    done = featuregrid("training-set", shop.file, *flags, input=event, check=False)
    assert done.returncode == 1 and "pipe" in done.stderr, done.stderr


def test_source_needs_level_four_and_a_fill_and_keeps_its_parent(servers):
    refunds = {"sources": {"refunds": json.loads(WHOLE)["sources"]["payments"] | {"kafka": {"topic": "refunds"}}}}
    shop = DerivedShop(servers, merged(PARENT, LOOKED_UP, refunds))
    node = shop.start(level=3)
    node.command("tables", "sync", "merchants", *WAIT)
    shop.send(shop.past(50, DAY))
    file = servers.write("new.yaml", whole := merged(WHOLE, refunds))
    assert re.search(r"new.yaml:\d+:.*level 4", refused(node, "apply", file))
    node.command("upgrade", *WAIT)
    node.command("tables", "sync", "merchants", *WAIT)
    assert "--from-now" in refused(node, "apply", file, "--from-now")
    shop.apply(whole)
    assert shop.served() == shop.expected()

    moved = servers.write("moved.yaml", merged(whole, {"sources": {"enriched": {"from": "refunds"}}}))
    assert "is derived from `payments`" in refused(node, "apply", moved)
    assert "derived" in refused(node, "apply", file, "--refill", "payments")


def test_header_of_a_producer_sets_no_lookup(servers, kafka):
    """Trace L4. The producer repeats the header that the loader wrote for another merchant."""
    shop = DerivedShop(servers, rows=[("m1", now() - DAY, "food"), ("m2", now() - DAY, "toys")])
    shop.use_kafka(kafka, 1)
    shop.start()
    shop.send([shop.payment(merchant_id="m1")])
    [store] = shop.history()
    [row] = pq.read_table(Path(store.removeprefix("file://")) / "history/source=enriched").to_pylist()
    [recorded] = [it["value"] for it in row["headers"] if it["name"] == "featuregrid-lookups"]
    for value in (recorded, b"\xff"):
        headers = [(name, value) for name in ("featuregrid-lookups", "featuregrid-lookups-7")]
        shop.topic.produce([json.dumps(shop.payment(merchant_id="m2"))], headers=headers)
    assert shop.repaired() == shop.trained(shop.history()) == shop.expected()

    # The past of a new source is the parent's history, which has these headers.
    shop.apply(WHOLE.replace("enriched", "second").replace("by_category", "sums").replace("habits", "counts"))
    assert read(shop.node, "sums", category="toys") == {"total": shop.expected()["total", "toys"]}
