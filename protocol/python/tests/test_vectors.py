"""What a result says about the completeness of its features: omitted views, missing request values and flags."""

import asyncio
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest
from harness import DEFINITIONS, PATIENCE, payment
from scripted_node import ScriptedNode

import featuregrid as fg
from featuregrid.testing import Fake

StartNode = Callable[..., fg.LocalNode]

BOTH_SOURCES = ["user_spend:spend_1h", "user_logins"]
SHOP: fg.DefinitionsDict = {
    "project": "shop",
    "entities": {"item": {"join_keys": ["item"]}},
    "sources": {
        "sales": {
            "kafka": {"topic": "sales"},
            "format": "json",
            "fields": {"item": {"path": "item", "type": "int"}, "price": {"path": "price", "type": "int"}},
            "event_timestamp": "ts",
        }
    },
    "feature_views": {
        "large": {
            "entity": "item",
            "source": "sales",
            "where": "price > 10",
            "features": {"sales": {"count": True, "window": "1h"}, "total": {"sum": "price", "window": "1h"}},
        }
    },
    "joined_views": {
        "joined": {
            "joins": {"large": "large"},
            "request": {"item": "int"},
            "derived": {"twice": "2 * large.sales", "echo": "request.item"},
        }
    },
}


def logged(caplog: pytest.LogCaptureFixture, text: str) -> int:
    return sum(text in message for message in caplog.messages)


def sale(price: int) -> dict[str, Any]:
    return {"item": 7, "price": price, "ts": datetime.now(timezone.utc)}


def test_omitted_view_is_named_and_logged_once(grid: fg.Client, caplog: pytest.LogCaptureFixture) -> None:
    for _ in range(2):
        done = grid.push("payments", payment(), features=BOTH_SOURCES)
        assert (list(done.after), done.omitted_views, done.warning) == (["spend_1h"], ("user_logins",), "")
    assert logged(caplog, "lacks the view `user_logins`") == 1


def test_view_of_which_only_a_join_has_read_a_part_is_omitted(featuregrid_node: StartNode) -> None:
    done = featuregrid_node(SHOP).push("sales", sale(1), features=["large", "joined:twice"])
    assert (dict(done.after), done.omitted_views) == ({"sales": None, "twice": 0}, ("large",))


def test_all_features_returns_the_views_of_other_sources(grid: fg.Client, address: str) -> None:
    async def push() -> fg.PushResult:
        async with fg.AsyncClient(address, timeout=PATIENCE) as client:
            return await client.push("payments", payment(), features=BOTH_SOURCES, all_features=True)

    for done in (grid.push("payments", payment(), features=BOTH_SOURCES, all_features=True), asyncio.run(push())):
        assert (dict(done.after), done.omitted_views) == ({"spend_1h": 12.5, "count_1h": None}, ())


def test_all_features_must_be_confirmed_if_features_are_requested() -> None:
    node = ScriptedNode()
    try:
        with fg.Client(node.address, timeout=PATIENCE) as client:
            client.push("payments", payment(), all_features=True)
            with pytest.raises(fg.UnsupportedNode, match="ignores `all_features`") as refused:
                client.push("payments", payment(), service="fraud_v1", all_features=True)
    finally:
        node.server.stop(None)
    assert (refused.value.outcome, len(node.calls)) == ("appended", 2)


def test_dict_with_version_2_selects_its_defaults(featuregrid_node: StartNode) -> None:
    definitions = {"version": 2, **SHOP}
    node = featuregrid_node(fg.dump(definitions))
    done = node.push("sales", sale(1), features="large")
    assert (dict(done.after), done.omitted_views) == ({"sales": 0, "total": 0}, ())
    assert fg.plan(node, definitions)["changes"] == []
    assert list(Fake(node).get("large", {"item": 7})) == ["sales", "total"]


def test_fake_logs_a_filtered_view_unless_its_source_returns_all(caplog: pytest.LogCaptureFixture) -> None:
    Fake({"version": 2, **SHOP}).push("sales", sale(20), features="large")
    assert caplog.messages == []
    Fake(SHOP).push("sales", sale(20), features=["large", "joined"])
    assert [message.split("`")[1] for message in caplog.messages] == ["large"]


def test_missing_request_value_is_named_and_logged_once(grid: fg.Client, caplog: pytest.LogCaptureFixture) -> None:
    for client in (grid, Fake(DEFINITIONS)):
        caplog.clear()
        assert client.get("user_spend", {"user_id": "u", "amount": None}).missing_request_values == ()
        assert client.push("payments", payment(), features="user_spend").missing_request_values == ()
        assert client.get("user_spend", {"user_id": "u"}).missing_request_values == ("amount",)
        assert client.get("user_spend", [{"user_id": "u"}] * 5000).missing_request_values == ("amount",)
        login = {"user": {"id": "u"}, "ts": datetime.now(timezone.utc)}
        done = client.push("logins", login, features="user_spend", all_features=True)
        assert done.missing_request_values == ("amount",)
        assert logged(caplog, "the request value `amount`") == 1


def test_request_value_wins_over_the_join_key_of_its_name(featuregrid_node: StartNode) -> None:
    node = featuregrid_node(SHOP)
    node.push("sales", sale(20))
    assert node.get("joined", {"item": 7}) == {"twice": 2, "echo": 7}
    assert node.get("joined", {"item": 7}, request={"item": None}) == {"twice": 2, "echo": None}
    assert node.get("joined", {"item": 7}, request={"item": 7}).spine()[0]["item"] == "7"
    other = node.get("joined", {"item": 7}, request={"item": 8})
    assert other == {"twice": 2, "echo": 8}
    with pytest.raises(fg.InvalidRequest, match="`item` differs from the join key"):
        other.spine()


def test_require_exact_also_refuses_flags(featuregrid_node: StartNode) -> None:
    grid = featuregrid_node(DEFINITIONS.read_text().replace("format: json", "format: json\n    reading: 2"))
    exact, inexact = payment(), payment(amount="much")
    grid.push("payments", exact)
    grid.push("payments", inexact)
    rows = grid.get(
        ["user_spend:count_1h", "user_spend:spend_1h"], [{"user_id": it["user_id"]} for it in (exact, inexact)]
    )
    assert rows.flags == {"count_1h": [[], []], "spend_1h": [[], ["inexact_input"]]}
    assert (rows.flag_matrix().tolist(), rows.flag_matrix().dtype) == ([[0, 0], [0, 2]], "uint8")
    rows.require()
    rows[0].require_exact()
    with pytest.raises(fg.MissingValue, match="row 1, feature `spend_1h`: it is flagged as inexact_input"):
        rows.require_exact()
    with pytest.raises(fg.MissingValue, match="NOT_FOUND"):
        grid.get("user_logins", payment()).require_exact()


def test_flag_matrix_has_a_column_for_each_item_of_a_list() -> None:
    fake = Fake(Path(__file__).with_name("lists.yaml"))
    fake.set("history", {"user_id": "u1"}, {"recent_price": [4.5]}, flags=["rounded", "partial_coverage"])
    rows = fake.get(["history:recent_price", "trending:clicks"], {"user_id": ["u1", "u9"]})
    assert rows.flag_matrix().tolist() == [[5, 5, 5, 0], [0, 0, 0, 0]]
    assert rows.flag_matrix().shape == rows.to_numpy().shape
    assert fake.get("history:recent_price", {"user_id": []}).flag_matrix().shape == (0, 3)
