"""Wrong definitions and requests are refused with their place, reason and remedy."""

import re

import grpc
import pytest
import yaml

from list_shop import AS_OF, example, merged, start_shop, train
from one_view import definitions, start_node
from raw_reads import entities, reader
from servers import WAIT, featuregrid

HEAD = """project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  s:
    kafka: { topic: s }
    format: json
    fields: { user_id: user_id, item: { path: item, type: text }, price: { path: price, type: int } }
    event_timestamp: ts
feature_views:
  v:
    entity: user
    source: s
    request: { two: vector(2), three: vector(3) }
    features:
      recent: { last_n: [item, price], n: 1024, window: 1h }
"""
# A last line for `HEAD`, and a pattern of its error.
MISTAKES = {
    "    derived: { x: sum(recent_item) }": "numbers are expected; use size",
    "    derived: { x: 1 in recent_item }": "each item of the list is .*; convert it",
    "    derived: { x: 'recent[0].prize' }": "no field `prize`.*price",
    "    derived: { x: 'dot(request.two, request.three)' }": "3 numbers, and the first has 2; use two vectors",
    "    derived: { x: 'recent.all(a, a.item in recent_item)' }": "steps.*131072: .*use shorter",
    "    derived: { x: distinct(recent_item) }": "joined",
    "      x: { any: 'split(item, item).all(a, a in split(item, a))', window: 1h }": "steps.*4096: .*use shorter",
    "  w: { entity: user, source: s, features: { x: { mode: item, exact_up_to: 4096, window: 30d } } }": (
        "the limit is 33554432: use a lower `n` or `exact_up_to`"
    ),
    "      x: { last_n: item, n: 1025, window: 1h }": "1 to 1024",
    "      x: { top_k: item, k: 65, window: 1h }": "only 64 values are counted; write `exact_up_to`",
    "      x: { sum: price, by: item, window: 1h }": "an entity with two keys",
    "      recent_item: { last: item, window: 1h }": "`recent_item`.*line 15",
    "  w: { entity: user, source: [s, t], features: { n: { count: true, window: 1h } } }": "`joined_views`",
}
NEW_EXPRESSIONS = [
    *(f"{it}(spend)" for it in ("sin", "cos", "tan", "asin", "acos", "radians")),
    *(f"{it}(amounts)" for it in ("size", "sum", "mean", "min", "max")),
    *(f"{it}([spend], [1])" for it in ("dot", "cosine")),
    *(f"amounts.{it}(a, a > 1) ? 1 : 0" for it in ("exists", "all")),
    *(f"size(amounts.{it}(a, a > 1))" for it in ("filter", "map")),
    *(f"size({it}('a', 'b', 'c')) + spend" for it in ("replace", "replace_matches")),
    *("atan2(spend, 1)", "distance_km(spend, 0, 0, 0)", "size(substring('a', spend))", "size(split('a', 'b')) + spend"),
    *("size(distinct(amounts))", "amounts[0]", "[1, 2][spend]", "counts[1]", "spend > 1", "spend > 1 ? 'a' : 'b'"),
    *(f"{it} ? 1 : 0" for it in ("1 in amounts", "1 in counts", "is_null(amounts)")),
]
NEW_IN_VIEWS = [
    "features: { x: { last_n: [amount], n: 2, window: 1h } }",
    "features: { x: { max_by: [amount], by: amount, window: 1h } }",
    "features: { x: { min_by: amount, by: amount, n: 1, window: 1h } }",
    "features: { x: { first_n: amount, n: 65, window: 1h } }",
    "features: { x: { sum: amount, window: last 65 } }",
    "features: { x: { distinct_count: amount, exact_up_to: 128, window: 1h } }",
    "request: { x: { list: text } }",
    "request: { x: vector(2) }",
    "where: sin(amount) > 0",
    *(f'derived: {{ x: "{it}" }}' for it in NEW_EXPRESSIONS),
]
NEW_IN_FILES = [
    "entities: { all: { join_keys: [] } }",
    "sinks: { x: { trigger: event, features: [v], parquet: { every: 1m, lists: json } } }",
    "sinks: { x: { trigger: event, where: 1 in amounts, features: [v], parquet: { every: 1m } } }",
    "joined_views: { j: { joins: { v: v }, derived: { x: '[v.spend]' } } }",
    "tables: { t: { entity: user, kafka: { topic: t }, format: json, "
    "fields: { user: user, x: { path: x, type: { list: int } } } } }",
    *({"feature_views": {"v": yaml.safe_load(it)}} for it in NEW_IN_VIEWS),
]


@pytest.mark.parametrize("line", MISTAKES, ids=str.strip)
def test_mistake_is_named_with_line_and_remedy(servers, line):
    done = featuregrid("validate", servers.write("wrong.yaml", HEAD + line), check=False)
    assert done.returncode == 1 and re.search(f"wrong.yaml:16:.*{MISTAKES[line]}", done.stderr), done.stderr


def test_each_new_key_and_function_needs_level_four(servers):
    lists = {
        "amounts": {"last_n": "amount", "n": 64, "window": "1h"},
        "counts": {"histogram": "amount", "window": "1h"},
    }
    base = merged(definitions(), definitions(lists))
    node = start_node(servers, base, level=3).ready()
    files = {str(it): servers.write("new.yaml", merged(base, it)) for it in NEW_IN_FILES}
    for change, file in files.items():
        done = node.command("apply", file, check=False)
        assert done.returncode == 1 and re.search(r"new.yaml:\d+:.*level 4", done.stderr), (change, done.stderr)
    node.command("upgrade", *WAIT)
    for file in files.values():
        node.command("plan", file)


def test_wrong_lists_of_a_request_are_invalid_arguments(servers):
    read = reader(start_shop(servers, example(request={"taste": "vector(2)"})).address)
    for name, items, lengths, reason in [
        ("cart_item", ["a"] * 51, [51], "a list of 51 items"),
        ("cart_item", ["a"], [1], "have 1 and 0 items"),
        ("cart_item", ["a"], [2], "`lengths` must add up"),
        ("cart_item", ["a"], [], "not a JSON list"),
        ("cart_price", ["1", "a"], [2], "item 1"),
        ("taste", ["1"], [1], "a list of 1 item"),
        ("taste", ["1", "NaN"], [2], "item 1"),
        ("item", ["a"], [1], "a list"),
    ]:
        column = {"name": name, "texts": {"values": items}, "lengths": lengths}
        with pytest.raises(grpc.RpcError, match=f"(?s)INVALID_ARGUMENT.*`{name}`.*{reason}"):
            read(views=["bought"], entities=entities(["u1"]), request=[column])


def test_long_list_of_a_spine_is_refused(servers):
    done = train(servers, example(), [{"user_id": "u1", "as_of": AS_OF, "cart_item": ["a"] * 51}], check=False)
    assert done.returncode == 1 and re.search("cart_item.*51 items", done.stderr), done.stderr
