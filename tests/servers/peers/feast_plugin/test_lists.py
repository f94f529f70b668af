"""Sequences, lists in requests and views without an entity, in both stores."""

import json
from datetime import UTC, datetime, timedelta

import featuregrid as fg
import pandas as pd
import pytest
from feast import FeatureView, Field, RequestSource
from feast.on_demand_feature_view import on_demand_feature_view
from feast.types import Array, Int64, String
from featuregrid.feast import FeatureGridSource, objects
from python_feast_repository import PATIENCE, offline_store, online_store, repository

from servers import ROOT

DEFINITIONS = ROOT / "protocol/python/tests/lists.yaml"
TIMES = [datetime.now(UTC).replace(microsecond=0) - timedelta(seconds=age) for age in (1, 2)]
CLICKS = [
    {"user_id": "u1", "item": "tea", "price": 4.5, "shelf": None, "ts": TIMES[1].isoformat()},
    {"user_id": "u1", "item": "cup", "price": None, "shelf": 7, "ts": TIMES[0].isoformat()},
]
ROWS = [
    {"user_id": "u1", "item": "a", "cart_item": ["jam", "bag"], "cart_price": [7.5, None], "visits": [*TIMES, None]},
    {"user_id": "u9", "item": "a", "cart_item": [], "cart_price": [], "visits": None},
]


@pytest.fixture(scope="module")
def settings(servers):
    events = {"clicks": CLICKS, "products": [{"item": "tea", "embedding": [1, 2, 2], "tags": []}]}
    files = {name: str(servers.write_lines(f"{name}.jsonl", rows)) for name, rows in events.items()}
    with fg.LocalNode(DEFINITIONS, timeout=PATIENCE) as node:
        node.push_many("clicks", files["clicks"])
        yield {"online_store": online_store(node.address), "offline_store": offline_store(files, known="as-happened")}


@pytest.fixture(scope="module")
def store(servers, settings):
    declared = objects(DEFINITIONS)
    wishes = RequestSource(name="wishes", schema=[Field(name="wishes", dtype=Array(String))])

    @on_demand_feature_view(sources=[declared["trending"], wishes], schema=[Field(name="total", dtype=Int64)])
    def interest(inputs: pd.DataFrame) -> pd.DataFrame:
        return (inputs["clicks"] + inputs["wishes"].map(len)).to_frame("total")

    return repository(servers, [*declared.values(), interest], **settings)


def online(store, features, rows):
    return store.get_online_features(features, rows).to_dict()


def historical(store, features, rows):
    entities = pd.DataFrame(rows).assign(event_timestamp=datetime.now(UTC))
    return store.get_historical_features(entities, features).to_arrow().to_pydict()


@pytest.mark.parametrize("read", [online, historical])
def test_lists_keep_the_places_of_null_items_or_are_refused(store, read):
    expected = {
        "history:recent_item": [["cup", "tea"], None],
        "history:recent_price": [pytest.approx([float("nan"), 4.5], abs=0, nan_ok=True), None],
        "history:recent_event_time": [TIMES, None],
        "history:unseen_total": [7.5, None],
        "history:likes_tea": [True, None],
        "history:last_time": [TIMES[0], None],
        "ranking:earlier_visits": [[TIMES[1], None], None],
        "trending:clicks": [2, 2],
    }
    found = read(store, list(expected), ROWS)
    assert {name: found[name.split(":")[1]] for name in expected} == expected
    with pytest.raises(fg.InvalidRequest, match="`history:recent_shelf` has a null item"):
        read(store, ["history:recent_shelf"], ROWS)


@pytest.mark.parametrize("read", [online, historical])
def test_view_without_an_entity_needs_no_column(store, read):
    found = read(store, ["trending:clicks"], [{}])
    found.pop("event_timestamp", None)
    assert found == {"clicks": [2]}


def test_on_demand_view_gets_its_list(store):
    assert online(store, ["interest:total"], [{"wishes": ["a", "b", "c"]}])["total"] == [5]


def test_list_that_is_declared_as_a_string_is_json(servers, settings):
    user = objects(DEFINITIONS)["entity:user_id"]
    schema = [Field(name=name, dtype=String) for name in ("user_id", "recent_shelf", "recent_event_time")]
    view = FeatureView(name="history", entities=[user], schema=schema, source=FeatureGridSource())
    store = repository(servers, [user, view], **settings)
    found = online(store, ["history:recent_shelf", "history:recent_event_time"], ROWS)
    assert found["recent_shelf"] == ["[7, null]", None]
    assert json.loads(found["recent_event_time"][0]) == [click["ts"] for click in reversed(CLICKS)]
