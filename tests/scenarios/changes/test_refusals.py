"""Wrong definitions and commands are refused with their place, reason and remedy."""

import json
import re
from dataclasses import dataclass

import jsonschema
import pytest

from changing_orders import EXAMPLE, VISITS, OrderShop, with_features, with_source, without_row_key
from derived_shop import DAY, text_of
from explanations import combinations
from list_shop import merged
from past_payments import refused
from servers import WAIT, featuregrid

ALLOWED = "count|rate|sum|mean|(variance|stddev)(_sample)?|decayed_.*"
MARK = "  # here"


@dataclass(frozen=True)
class Mistake:
    """`MARK` ends the line that the message names."""

    definitions: str
    pattern: str


def replaced(old, new, definitions=EXAMPLE):
    return re.sub(f"{re.escape(old)}(.*)", rf"{new}\1{MARK}", definitions)


def in_source(line):
    return replaced("reading: 2", f"reading: 2\n    {line}")


def in_feature(keys, definitions=EXAMPLE):
    return f"{definitions}      wrong: {keys}{MARK}\n"


WIDE = EXAMPLE.replace("op: op", 'op: op\n      wei: { path: after.wei, type: "decimal(38, 0)" }')
NINE = EXAMPLE.replace("op: op", "op: op" + "".join(f"\n      {it}: {it}" for it in "abcdefgh"))
DERIVED = "  enriched: { from: orders, with: { before: bought }, fields: { n: before.open } }"
SINK = "sinks: { out: { trigger: event, features: [bought], kafka: { topic: out } } }"
SETTINGS = {"event_id": "id", "dedup_window": "1h", "explode": "lines", "allowed_lateness": "1h"}
SETTINGS |= {"lateness_clock": "append_time", "late_policy": "drop", "undated": "accept"}
MISTAKES = {name: Mistake(in_source(f"{name}: {value}"), name) for name, value in SETTINGS.items()} | {
    "maximum": Mistake(in_feature("{ max: total, window: 1h }"), "max"),
    "38 digits": Mistake(in_feature("{ sum: wei, window: 1h }", WIDE), "38"),
    "session": Mistake(in_feature("{ count: true, window: session 5m within 1h }"), "session"),
    "last events": Mistake(in_feature("{ sum: total, window: last 3 }"), "last"),
    "exact hop": Mistake(in_feature("{ count: true, window: 5m, hop: exact }"), "exact"),
    "exclude_current": Mistake(in_feature("{ count: true, window: 5m, exclude_current: true }"), "exclude_current"),
    "max_age": Mistake(f"{EXAMPLE}    max_age: 1h{MARK}\n", "max_age"),
    "unknown field": Mistake(replaced("[order_id]", "[order_di]"), "order_di.*order_id"),
    "no field": Mistake(replaced("[order_id]", "[]"), "for example"),
    "nine fields": Mistake(replaced("[order_id]", "[order_id, a, b, c, d, e, f, g, h]", NINE), "8"),
    "reading 1": Mistake(replaced("reading: 2", "reading: 1"), "reading"),
    "field of the record": Mistake(replaced("op: op", "op: op\n      at: { from: record, path: offset }"), "record"),
    "delete_if alone": Mistake(replaced("row_key: [order_id]\n    delete_if", "delete_if"), "delete_if"),
    "first view of a sink": Mistake(f"{EXAMPLE}{SINK}{MARK}\n", "`bought`.*first"),
    "parent": Mistake(replaced("sources:", f"sources:\n{DERIVED}"), "`orders`"),
}
WARNINGS = {
    "row key in the payload": Mistake(EXAMPLE.replace("from: key, path: id", "path: after.id"), "from: key"),
    "time of the change": Mistake(EXAMPLE.replace("after.created_at", "source.ts_ms"), "ts_ms"),
}


def validate(servers, definitions):
    return featuregrid("validate", servers.write("file.yaml", definitions), check=False)


def assert_named(servers, mistake):
    done = validate(servers, mistake.definitions)
    line = mistake.definitions[: mistake.definitions.index(MARK)].count("\n") + 1
    message = rf"file.yaml:{line}:\d+: (?!.*unknown key)(?=.*row_key)(?=.*{mistake.pattern}).*[;:] "
    assert done.returncode == 1 and re.search(message, done.stderr), done.stderr
    assert "without `row_key`" not in done.stderr, "replaced rows would count in an event source"


@pytest.mark.quick
@pytest.mark.parametrize("name", MISTAKES)
def test_mistake_is_named_with_line_and_remedy(servers, name):
    assert_named(servers, MISTAKES[name])


def test_each_operator_that_cannot_retract_is_refused(servers):
    for operator, features in combinations().items():
        if not re.fullmatch(ALLOWED, operator):
            feature = json.dumps(features["f0"]).replace("amount", "total").replace("kind", "status")
            remedy = ".*`count`.*`where`" if operator in ("histogram", "any", "all") else ""
            assert_named(servers, Mistake(in_feature(feature), operator + remedy))


@pytest.mark.quick
@pytest.mark.parametrize("name", WARNINGS)
def test_likely_mistake_is_a_warning(servers, name):
    done = validate(servers, WARNINGS[name].definitions)
    assert done.returncode == 0 and re.search(f"warning.*{WARNINGS[name].pattern}", done.stderr), done.stderr


@pytest.mark.quick
def test_example_is_valid_without_warnings(servers):
    for definitions in (EXAMPLE, EXAMPLE.replace("    reading: 2\n", ""), EXAMPLE.replace("bought:", "orders:")):
        done = validate(servers, definitions)
        assert (done.returncode, done.stderr) == (0, "")
    jsonschema.validate(json.loads(merged(EXAMPLE)), json.loads(featuregrid("schema").stdout))


def test_commands_and_changes_that_would_break_retractions_are_refused(servers):
    shop = OrderShop(servers)
    node = shop.start()
    shop.load(changes := shop.orders.insert(1, 10, 2 * DAY))
    events = servers.write_lines("events.jsonl", [it.envelope() for it in changes])
    for command in (
        ["import", "orders", events, "--until", text_of(shop.orders.now - DAY)],
        ["dlq", "replay", "--source", "orders"],
        ["push", "orders", "--events", events],
    ):
        assert "row_key" in refused(node, *command), command
    for definitions, word in [
        (with_source(row_key=["order_id", "customer_id"]), "row_key"),
        (without_row_key(EXAMPLE), "row_key"),
        (EXAMPLE.replace("path: id", "path: number"), "row_key"),
        (with_source(delete_if='op == "x"'), "delete_if"),
        (EXAMPLE.replace("op: op", "op: kind"), "delete_if"),
        (with_source(event_timestamp="after.paid_at"), "event_timestamp"),
        (with_source(max_skew="1m"), "max_skew"),
    ]:
        assert word in refused(node, "apply", shop.write(definitions))
    for feature in ({"sum": "total", "window": "30d"}, {"count": True, "where": "total > 5", "window": "1h"}):
        assert "--from-now" in refused(node, "apply", shop.write(with_features(new=feature)), "--from-now")
    for stored_rows in ("orders", "rows:orders"):
        refused(node, "get", stored_rows, "order_id=1")
    assert shop.spend() == 10


def test_source_needs_level_four(servers):
    shop = OrderShop(servers)
    node = shop.start(VISITS, level=3)
    assert re.search(r"yaml:\d+:.*level 4", refused(node, "apply", shop.write(merged(VISITS, EXAMPLE))))
    node.command("upgrade", *WAIT)
    shop.apply(merged(VISITS, EXAMPLE))
    shop.load(shop.orders.insert(1, 10) + shop.orders.update(1, total=15))
    assert shop.spend() == 15
