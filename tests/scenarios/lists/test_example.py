"""The example of the manual has its values wherever features are read."""

import html
import json
from datetime import datetime
from decimal import Decimal

import jsonschema
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests

from console_shop import ANY_PORT, address, console_of, fetch
from explanations import checked
from list_shop import AS_OF, EXAMPLE, PURCHASES, example, features_of, start_shop, table_in, train
from python_package import import_package
from servers import featuregrid, json_lines
from value_profiles import await_rows

VALUES = {name: json.loads(value) for name, value in table_in(EXAMPLE)[1:]}
ROW = {"user_id": "u1", "item": "a", "cart_item": ["a", "e"], "cart_price": [2, 7]}
SPINE = [ROW | {"as_of": AS_OF}]
REQUEST = ["--request", "item=a", "--request", 'cart_item=["a", "e"]', "--request", "cart_price=[2, 7]"]
# For reads at the present time.
TIMELESS = example().replace("30d", "lifetime")


@pytest.mark.quick
def test_example_is_served_trained_and_explained(servers):
    node = start_shop(servers, example())
    [own] = node.json("get", "bought", "user_id=u1", *REQUEST, "--as-of", AS_OF)
    [shared] = node.json("get", "everyone", "--as-of", AS_OF)
    assert own["features"] | shared["features"] == VALUES
    assert features_of(train(servers, example(), SPINE), VALUES) == [VALUES]

    def explain(*arguments):
        return node.json("explain", *arguments, "--as-of", AS_OF)[0]

    for name in ("recent_price", "recent_event_time", "dearest", "items"):
        assert checked(explain(f"bought:{name}", "user_id=u1", "--events")) == VALUES[name]
    assert checked(explain("everyone:purchases", "--events")) == VALUES["purchases"]
    assert explain("bought:unseen", "user_id=u1", *REQUEST)["value"] == VALUES["unseen"]


def test_spine_may_have_whole_records(servers):
    cart = [{"item": "a", "price": 2}, {"item": "e", "price": 7}]
    spine = [{"user_id": "u1", "item": "a", "cart": cart, "as_of": AS_OF}]
    assert features_of(train(servers, example(), spine), VALUES) == [VALUES]


def test_omitted_field_of_a_record_is_null_unless_it_may_be_misspelled(servers):
    def trained(first):
        spine = [{"user_id": "u1", "cart": [first, {"item": "e", "price": 7}], "as_of": AS_OF}]
        return train(servers, example(), spine, check=False)

    assert features_of(trained({"item": "f"}), ["unseen"]) == [{"unseen": 7}]
    assert "`cart_price`: its records must be" in trained({"item": "f", "prize": 1}).stderr


def test_zone_applies_to_the_request_times_of_a_spine(servers):
    request = {"one": "timestamp", "many": {"list": "timestamp"}, "visits": {"list": {"at": "timestamp"}}}
    hours = "[request.one, request.many[0], request.visits[0].at].map(t, hour_of_day(t))"
    file = servers.write("times.yaml", example(request=request, derived={"hours": f"sum({hours})"}))
    local = datetime(2026, 3, 6, 10)
    row = {"user_id": "u1", "as_of": local, "one": local, "many": [local], "visits": [{"at": local}]}
    pq.write_table(pa.Table.from_pylist([row]), spine := servers.path("spine.parquet"))
    flags = ["--events", servers.write_lines("purchases.jsonl", PURCHASES), "--zone", "Asia/Tokyo"]
    [found] = json_lines(featuregrid("eval", file, "--spine", spine, *flags).stdout)
    assert found["features"]["hours"] == 3
    with pytest.warns(Warning, match="after the last event"):
        frame = import_package().evaluate(file, PURCHASES, pq.read_table(spine), zone="Asia/Tokyo")
    assert frame["hours"].to_pylist() == [3]


def test_invalid_item_of_a_returned_list_is_flagged(servers):
    derived = {"inverses": "b.recent_price.map(p, 1 / (p - 5))", "total": "sum(inverses)"}
    text = example({"joined_views": {"j": {"joins": {"b": "bought"}, "derived": derived}}})
    [row] = json_lines(train(servers, text, SPINE).output.read_text())
    assert row["flags"] == {name: ["inexact_input"] for name in derived}


def test_histogram_of_a_reference_may_be_a_struct(servers):
    text = example(features={"kinds": {"histogram": "item", "window": "lifetime"}})
    node = start_shop(servers, text, "--health-sample", "all")
    rows = [{"kinds": {f"{letter}{row % 3}": 1 for letter in "abcd"}} for row in range(1000)]
    pq.write_table(pa.Table.from_pylist(rows), file := servers.path("reference.parquet"))
    node.command("health", "reference", file)
    node.online_features(["bought:kinds"], {"user_id": ["u1"] * 1000})
    assert await_rows(node, "bought", kinds=1000)["kinds"]["psi"] < 0.01


def test_example_is_valid_with_a_long_sequence_and_for_the_schema(servers):
    featuregrid("validate", servers.write("long.yaml", example(features={"recent": {"n": 256}})))
    jsonschema.validate(json.loads(example()), json.loads(featuregrid("schema").stdout))


def test_feast_api_takes_lists_and_needs_no_key(servers):
    def read(features, entities):
        reply = requests.post(
            f"http://{node.feast}/get-online-features", json={"features": features, "entities": entities}
        )
        return [it["values"] for it in reply.json()["results"]]

    node = start_shop(servers, TIMELESS)
    features = ["bought:recent_price", "bought:seen", "bought:unseen", "everyone:purchases"]
    _, *columns = read(features, {name: [value] * 2 for name, value in ROW.items()})
    assert columns == [[VALUES[it.split(":")[1]]] * 2 for it in features]
    assert node.online_features(["bought:recent"], {"user_id": ["u1"]}) == [[it] for it in VALUES.values()][:3]
    for entities in ({}, {"__dummy_id": [""]}):
        assert read(["everyone:purchases"], entities) == [[6]]


def test_health_and_the_console_show_the_results(servers):
    node = start_shop(servers, TIMELESS, "--health-sample", "all", *ANY_PORT)
    node.command("get", "bought", "user_id=u1", *REQUEST)
    node.command("get", "everyone")
    found = await_rows(node, "bought", recent_price=1, seen=1) | await_rows(node, "everyone", purchases=1)
    assert [set(found[it]["quantiles"].values()) for it in ("recent_price", "purchases")] == [{3}, {6}]
    node.command("health", "reference", train(servers, TIMELESS, SPINE * 1000, output="set.parquet").output)
    pages = {
        "catalog": "recent_event_time",
        "feature?view=bought&feature=recent_price": "last_n",
        address("entity", "bought", "recent_price", "u1"): "[5,30,null]",
        address("explain", "bought", "recent_item", "u1", events="yes"): '["c","a","b"]',
        address("explain", "bought", "usual", "u1"): "17.5",
        "entity?view=everyone&feature=purchases": ">6<",
        "explain?view=everyone&feature=purchases&events=yes": ">6<",
    }
    for page, shown in pages.items():
        reply = fetch(console_of(node) + page)
        assert reply.ok and shown in html.unescape(reply.text).replace(", ", ","), page


@pytest.mark.quick
@pytest.mark.parametrize("flags, plain", [([], '["c","a","b","d"]'), (["--lists", "native"], list("cabd"))])
def test_released_lists_stay_json_in_parquet_unless_asked(servers, flags, plain):
    """Trace Q8."""
    features = {"plain": {"last_n": "item", "n": 100, "window": "1h"}, "counts": {"histogram": "item", "window": "1h"}}
    table = pq.read_table(train(servers, example(features=features), SPINE, *flags, output="set.parquet").output)
    [row] = table.to_pylist()
    assert (row["plain"], json.loads(row["counts"])) == (plain, dict.fromkeys("abcd", 1))
    assert (row["recent_price"], row["dearest"]) == ([Decimal(5), Decimal(30), None], ["a", "d"])
    assert table["recent_event_time"].type.value_type == pa.timestamp("us", "UTC")


def test_expressions_have_their_values(servers):
    expected = {
        "dot(request.v, [2, 1, 2])": 8,
        "cosine(request.v, [2, 1, 2])": 8 / 9,
        "cosine(request.v, [0, 0, 0])": None,
        "decimal(distance_km(0, 0, 0, request.v[0]), 3)": 111.195,
        "distance_km(91, 0, 0, items)": None,
        'size(split(request.item, " ").filter(w, w in ["blue", "shoe"]))': 1,
        '"d" in recent_item': False,
        "7 in recent_price": None,
        "recent[1].item + substring(replace('a-b', '-', '+'), 1)": "a+b",
        "replace_matches(request.item, 'r(.)', '<${1}>')": "<e>d <u>nning shoe",
        "min(recent.map(r, r.price > 1, r.event_time))": "2026-03-05T12:02:00Z",
    }
    derived = {f"e{number}": it for number, it in enumerate(expected)}
    spine = [SPINE[0] | {"item": "red running shoe", "v": [1, 2, 2]}]
    [row] = features_of(train(servers, example(request={"v": "vector(3)"}, derived=derived), spine), derived)
    assert dict(zip(expected, row.values(), strict=True)) == expected


def test_products_add_in_order_and_opposite_points_have_a_distance(servers):
    """Trace Q7. A 1 is lost beside 2^60, so only those count that follow its cancellation."""
    request = {"a": "vector(32)", "b": "vector(32)", "lat": "decimal(1)"}
    derived = {"product": "dot(request.a, request.b)", "km": "int(distance_km(request.lat, 0, -request.lat, 180))"}
    vectors = {"a": [2**60, *[1] * 15, -(2**60), *[1] * 15], "b": [1] * 32}
    spine = [SPINE[0] | vectors | {"lat": it / 10} for it in range(901)]
    rows = features_of(train(servers, example(request=request, derived=derived), spine), derived)
    assert rows == [{"product": 15, "km": 20015}] * len(spine)


def test_count_that_a_histogram_has_lost_is_overflow(servers):
    counts = {"histogram": "item", "exact_up_to": 2, "window": "1h"}
    text = example(features={"counts": counts}, derived={"n": "counts[request.item]"})
    spine = [{"user_id": user, "item": item, "as_of": AS_OF} for user in ("u1", "u2") for item in "abcd"]
    rows = json_lines(train(servers, text, spine).output.read_text())
    found = [(row["status"]["n"], row["features"]["n"]) for row in rows]
    assert sorted(found[:4]) == [("OVERFLOW", None)] * 2 + [("PRESENT", 1)] * 2
    assert found[4:] == [("PRESENT", it) for it in (2, 0, 0, 0)]


def test_long_text_leaves_out_its_whole_event(servers):
    events = servers.write_lines("events.jsonl", [*PURCHASES, PURCHASES[3] | {"item": "x" * 129}])
    [row] = json_lines(train(servers, example(), SPINE, events=[events]).output.read_text())
    for name in ("recent_item", "recent_price", "usual"):
        assert (row["features"][name], row["flags"][name]) == (VALUES[name], ["inexact_input"])


def test_rows_long_after_the_last_event_are_counted_in_a_warning(servers):
    spine = [{"user_id": "u1", "as_of": f"2026-03-05T{it}Z"} for it in ("13:03:00", "13:03:01", "20:00:00")]
    warning = "2 rows are more than an hour after the last event of `purchases`, 2026-03-05T12:03:00Z"
    assert warning in train(servers, example(), spine).stderr
    assert "more than an hour" not in train(servers, example(), spine[:1]).stderr
