"""Sequences, lists in requests and tables, dicts of columns, and views without join keys."""

import asyncio
import json
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from harness import DEFINITIONS, PATIENCE

import featuregrid as fg
from featuregrid._requests import ReadRequest
from featuregrid.testing import Fake

LISTS = DEFINITIONS.with_name("lists.yaml")
NOW = datetime.now(timezone.utc)
TIMES = [NOW - timedelta(seconds=1), NOW - timedelta(seconds=2)]
LARGE = 2**53 + 1
CLICKS: list[dict[str, Any]] = [
    {"user_id": "u1", "item": "tea", "price": 4.35, "shelf": None, "ts": TIMES[1]},
    {"user_id": "u1", "item": "cup", "price": None, "shelf": LARGE, "ts": TIMES[0]},
]
PRODUCTS = [
    {"item": "tea", "embedding": [1.0, 2.0, 2.0], "tags": ["hot", None, ""]},
    {"item": "cup", "embedding": [0.0, 0.5, 0.0], "tags": []},
]
CART = [{"item": "tea", "price": 2.0}, {"item": "jam", "price": 7.1}, {"item": "bag", "price": None}]
ROWS: list[dict[str, Any]] = [
    {"user_id": "u1", "item": "tea", "cart": CART, "taste": [0.1, 1.0, 2.0], "visits": [*TIMES, None]},
    {"user_id": "u1", "item": "cup", "cart": [], "taste": [2.0, 1.0, 2.0], "visits": []},
    {"user_id": "u9", "item": "jam", "cart": None, "taste": None, "visits": None},
]
VIEWS = ["history", "trending", "products", "ranking"]
USER = {"user_id": "u1"}


@pytest.fixture(scope="module")
def shop() -> Iterator[fg.LocalNode]:
    with fg.LocalNode(LISTS, timeout=PATIENCE) as node:
        for click in CLICKS:
            node.push("clicks", click, features=["history", "trending"])
        for product in PRODUCTS:
            node.push("products", product, key=str(product["item"]))
        node.sync_table("products", timeout=PATIENCE)
        yield node


def test_sequence_stands_for_its_fields_and_nulls_keep_their_place(shop: fg.LocalNode) -> None:
    fields = {"item": ["cup", "tea"], "price": [None, 4.35], "shelf": [LARGE, None], "event_time": TIMES}
    assert shop.get("history:recent", USER) == {f"recent_{name}": items for name, items in fields.items()}
    with fg.Client(shop.address, timeout=PATIENCE, decimals="exact") as exact:
        row, again = exact.get("history", [USER, USER])
    assert row["recent_price"] == [None, Decimal("4.35")]
    assert row == again and row["recent_item"] is not again["recent_item"]
    assert (row["likes_tea"], row["last_item"], row["last_time"]) == (True, "cup", TIMES[0])


def test_push_takes_and_returns_lists() -> None:
    with fg.LocalNode(LISTS, timeout=PATIENCE) as node:
        after = node.push("clicks", CLICKS[0], features=VIEWS[:2], request={"cart": CART}).after
        assert after == node.get(VIEWS[:2], USER, request={"cart": CART})
    assert (after["recent_event_time"], after["recent_shelf"], after["unseen_total"]) == ([TIMES[1]], [None], 7.1)


def test_matrix_is_padded_and_masked(shop: fg.LocalNode) -> None:
    def matrix(*features: str, dtype: Any = "float64") -> Any:
        return shop.get(features, ROWS[1:]).to_numpy(dtype)

    mixed = matrix("history:recent_price", "trending:clicks", "products:embedding")
    assert mixed.tolist() == [[None, 4.35, None, 2, 0, 0.5, 0], [None, None, None, 2, None, None, None]]
    assert (np.isnan(mixed.data) == mixed.mask).all()
    assert matrix("history:recent_shelf", dtype="int64").filled().tolist() == [[LARGE, 0, 0], [0, 0, 0]]
    fields = matrix("history:recent", dtype=object).reshape(2, -1, 3)
    assert fields[0, ::3].filled().tolist() == [["cup", "tea", None], [*TIMES, None]]
    assert type(matrix("trending:clicks", "products:embedding")) is np.ndarray
    assert shop.get("history:recent_price", {"user_id": []}).to_numpy().shape == (0, 3)
    for feature, dtype in (("recent_item", "float64"), ("recent_price", "int64")):
        with pytest.raises(fg.InvalidRequest, match=f"`{feature}` is not a .*dtype=object"):
            matrix(f"history:{feature}", dtype=dtype)


@pytest.mark.parametrize("column", [list, tuple, np.array, pd.Series, pd.Index, pl.Series, pa.array])
def test_dict_with_a_list_of_keys_has_columns(shop: fg.LocalNode, column: Any) -> None:
    entities = USER | {"item": column(["tea", "cup"]), "unused": [1, 2, 3]}
    rows = shop.get("ranking:score", entities, request={"taste": column([2, 1, 2])})
    assert rows.to_pandas()["score"].tolist() == [8, 0.5]


def test_other_dicts_are_one_entity(shop: fg.LocalNode) -> None:
    assert shop.get("history:unseen_total", {**USER, "cart": CART, "item": ["tea"]}) == {"unseen_total": 7.1}


def test_async_client_takes_a_matrix_as_a_column_of_vectors(shop: fg.LocalNode) -> None:
    entities = USER | {"item": pd.Series(["tea", "cup"], index=[7, 3]), "taste": np.eye(2, 3, dtype="float32")}
    rows = asyncio.run(fg.AsyncClient(shop.address, timeout=PATIENCE).get("ranking:score", entities))
    assert rows.to_pandas()["score"].to_dict() == {7: 1, 3: 0.5}


def test_view_without_keys_needs_no_entity(shop: fg.LocalNode) -> None:
    assert shop.get("trending:clicks") == {"clicks": 2}
    assert shop.get("trending:clicks", ROWS).to_numpy().tolist() == [[2]] * 3
    assert shop.explain("trending:clicks")["value"] == 2


@pytest.mark.parametrize(
    "cart", [{"cart": CART}, {"cart_item": '["jam", "a,b"]', "cart_price": np.array([7.1, np.nan])}]
)
def test_forms_of_records(shop: fg.LocalNode, cart: dict[str, Any]) -> None:
    assert shop.get("history:unseen_total", [USER] * 2, request=cart).to_numpy().tolist() == [[7.1]] * 2
    assert shop.explain("history:unseen_total", USER, request=cart)["value"] == 7.1


def test_shared_list_is_sent_once_and_other_lists_split_the_read(shop: fg.LocalNode) -> None:
    def lengths(columns: dict[str, Any], request: dict[str, Any]) -> list[list[int]]:
        read = ReadRequest("history", {"user_id": ["u1"] * 3000} | columns, request)
        return [message.request[0].lengths[:] for message, _ in read.messages(read.empty_batch(shop._catalog(), False))]

    assert lengths({}, {"cart_item": ["a"] * 100}) == [[100]]
    assert lengths({"cart_item": [["a"] * 100] + [None] * 2999}, {}) == [[100] + [0] * 2620, [0] * 379]


@pytest.mark.parametrize(
    ("entity", "message"),
    [
        ({"item": ["a", "b"], "taste": [1, 2, 3]}, "`taste` has 3 values, but `item` has 2"),
        ({"item": ["a", "b", "c"], "taste": [1, 2, 3]}, "1 is not a list; .* in `request`"),
        ({"taste": [1, 2]}, "`taste` has 2 numbers; pass 3"),
        ({"taste": [1, 2, np.nan]}, "`taste`.*item 2 is null"),
        ({"cart": CART * 34}, "`cart` has 102 items"),
        ({"cart": ["tea"]}, "'tea' is not a record"),
        ({"cart": [{"item": "tea", "prices": 1}]}, "did you mean `price`"),
        ({"carts": CART}, "did you mean `cart`"),
        ({"cart_item": ["tea"], "cart_price": []}, "have 1 and 0 items"),
    ],
)
def test_bad_lists_are_refused(shop: fg.LocalNode, entity: dict[str, Any], message: str) -> None:
    with pytest.raises(fg.InvalidRequest, match=message):
        shop.get(VIEWS, USER | {"item": "tea"} | entity)


@pytest.mark.parametrize(("library", "decimals", "lists"), [(pd, "float", "json"), (pl, "exact", "native")])
def test_training_set_equals_reads(shop: fg.LocalNode, library: Any, decimals: Any, lists: Any) -> None:
    as_of = datetime.now(timezone.utc)
    spine = library.DataFrame([row | {"as_of": as_of} for row in ROWS])
    rows = fg.Client(shop.address, timeout=PATIENCE, decimals=decimals).get(VIEWS, spine, as_of=as_of)
    assert [row["earlier_visits"] for row in rows] == [[TIMES[1], None], [], None]
    assert [row["tags"] for row in rows] == [["hot", None, ""], [], None]
    events = {"clicks": CLICKS, "products": library.DataFrame(PRODUCTS)}
    trained = fg.evaluate(LISTS, events, spine, decimals=decimals, lists=lists)[list(rows[0])]
    if library is pd:
        pd.testing.assert_frame_equal(trained, rows.to_pandas(), check_exact=True)
    else:
        assert trained.equals(rows.to_polars()) and trained.schema == rows.to_polars().schema


def test_zone_applies_to_the_times_in_a_list(tmp_path: Path) -> None:
    fg.export_table(pl.DataFrame({"at": [[datetime(2026, 1, 1, 1), None], [], None]}), tmp_path, zone="Europe/Berlin")
    exported = pl.read_parquet(tmp_path / "*.parquet")["at"].to_list()
    assert exported == [[datetime(2026, 1, 1, tzinfo=timezone.utc), None], [], None]


def test_logged_read_is_a_spine(shop: fg.LocalNode) -> None:
    rows = shop.get(VIEWS, ROWS)
    trained = fg.training_set(shop, shop.store, json.loads(json.dumps(rows.spine())), features=VIEWS, wait=PATIENCE)
    assert [{name: row[name] for name in rows[0]} for row in trained] == rows.to_dicts()


def test_fake_has_lists_and_views_without_keys() -> None:
    fake = Fake(LISTS)
    fake.set("history:recent", USER, {"recent_price": np.array([np.nan, 2])})
    fake.set("trending", {}, {"clicks": 5})
    rows = fake.get(["history:recent_price", "trending:clicks"], {"user_id": ["u1", "u9"]}, request={"cart": CART})
    assert rows.to_numpy().tolist() == [[None, 2, None, 5], [None, None, None, 5]]
    assert fake.push("clicks", CLICKS[0], features="trending:clicks").after == fake.get("trending:clicks")
