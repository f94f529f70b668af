"""`training-set` and `eval` name each request value that a selected result needs and the spine lacks."""

import re

import pytest

from servers import featuregrid

DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  clicks:
    kafka: { topic: clicks }
    format: json
    fields: { user: user, item: { path: item, type: text } }
    event_timestamp: at
feature_views:
  seen:
    entity: user
    source: clicks
    features: { latest: { last: item, window: 1d } }
    request: { cart: { list: text }, lines: { list: { price: int } }, unused: int }
    derived:
      is_chosen: { expr: latest in request.cart, default: false }
      is_other: "!is_chosen"
      total: sum(request.lines_price)
joined_views:
  shared:
    joins: { own: seen, friend: { view: seen, key: { user: request.friend } } }
    request: { friend: text }
    derived: { mine: own.latest, theirs: friend.is_chosen }
"""
EVENTS = [{"user": "u1", "item": "tea", "at": "2026-03-05T10:00:00Z"}]
ROW = {"user": "u1", "as_of": "2026-03-05T10:05:00Z", "basket": ["tea"]}


@pytest.mark.parametrize("command", ["eval", "training-set"])
def test_only_values_that_selected_results_need_are_named(servers, command):
    arguments = [
        servers.write("definitions.yaml", DEFINITIONS),
        "--events",
        servers.write_lines("clicks.jsonl", EVENTS),
    ]
    if command == "training-set":
        arguments += ["--known", "as-happened", "-o", servers.path("out.csv")]

    def named(features, **columns):
        spine = servers.write_lines("spine.jsonl", [ROW | columns])
        done = featuregrid(command, *arguments, "--spine", spine, *(["--features", features] if features else []))
        return re.findall(r"no column for the request value `(\w+)`", done.stderr)

    assert named(None) == ["cart", "friend", "lines_price"]
    assert named("seen:is_other") == ["cart"]
    assert named("shared:theirs") == ["cart", "friend"]
    assert named("seen:latest") == named("shared:mine") == []
    assert named(None, cart=None, friend="u2", lines=[{"price": 1}]) == []


def test_python_warns_about_a_missing_value(package):
    with pytest.warns(
        package.DataWarning, match="request value `cart`, so it is null in every row of `seen:is_chosen`"
    ):
        package.evaluate(DEFINITIONS, EVENTS, [ROW], features="seen:is_chosen")
