"""Historical features through Feast."""

from datetime import timedelta

import pandas as pd
import pyarrow.parquet as pq
import pytest
from feast.errors import SavedDatasetLocationAlreadyExists
from feast.infra.offline_stores.file_source import SavedDatasetFileStorage
from python_feast import DEFINITIONS, EXPECTED, PAYMENTS, ROWS, START
from python_feast_repository import PATIENCE, historical_features, offline_store, repository
from servers import until

import featuregrid as fg


@pytest.fixture(scope="module")
def store(shop, servers):
    """Reads the payments from a file in the repository, and needs no node."""
    settings = offline_store("payments.jsonl", definitions=str(DEFINITIONS), known="as-happened", other={"type": "dask"})
    store = repository(servers, shop.declare(), offline_store=settings)
    events = pd.DataFrame(PAYMENTS, columns=["user_id", "merchant_id", "amount", "item"])
    events.assign(ts=seconds(0, 1, 2)).to_json(store.repo_path / "payments.jsonl", orient="records", lines=True)
    return store


def seconds(*numbers):
    return [START + timedelta(seconds=number) for number in numbers]


def test_a_spine_reproduces_what_was_served(servers):
    history = servers.path("store")
    node = servers.node("--definitions", DEFINITIONS, "--ranges", 4, "--store", history.as_uri(), "--history-every", "1s").ready()
    spine = []
    with fg.Client(node.address, timeout=PATIENCE) as grid:
        # The events have equal times, so only the tokens tell the rows apart.
        for _ in range(3):
            done = grid.push("payments", ROWS[0] | {"amount": 0.1, "ts": START})
            spine += grid.get("fraud_v1", ROWS[0], at_least=done.token, as_of=START + timedelta(seconds=1)).spine()
    until("the history has all events", lambda: sum(pq.read_metadata(file).num_rows for file in history.rglob("*.parquet")) == 3)
    rows = historical_features(node.address, history.as_uri(), spine, "fraud_v1")
    assert [(row["spend"], row["sales"], row["items"]) for row in rows] == [(0.1, 1, []), (0.2, 2, []), (0.3, 3, [])]


def test_historical_values_equal_online_ones(store):
    entities = pd.DataFrame(ROWS, index=[9, 3, 3, 0]).assign(event_timestamp=seconds(9, 9, 9, 9), label=list("abcd"))
    found = store.get_historical_features(entities, store.get_feature_service("everything")).to_arrow()
    assert found.to_pydict() == entities.to_dict("list") | EXPECTED


def test_rows_stay_in_place_and_an_event_counts_only_after_its_time(store):
    entities = pd.DataFrame({"user_id": "u1", "event_timestamp": seconds(2, -5, 1, 2)})
    found = store.get_historical_features(entities, ["user_spend:spend", "profile:age"], full_feature_names=True).to_arrow().to_pydict()
    assert found["user_spend__spend"] == [50.0, None, 12.5, 50.0]
    assert found["profile__age"] == [41, None, 41, 41]


def test_aliases(store):
    entities = pd.DataFrame({"payer": "u1", "payee": "u2", "event_timestamp": seconds(9)})
    found = store.get_historical_features(entities, store.get_feature_service("transfer"), full_feature_names=True).to_df()
    assert found[["payer__spend", "payee__spend"]].values.tolist() == [[50.0, 0.1]]


def test_a_saved_dataset_keeps_types_without_values(store):
    job = store.get_historical_features(pd.DataFrame({"merchant_id": "none", "event_timestamp": seconds(9)}), ["merchant_sales:sales"])
    assert str(job.to_arrow()["sales"].type) == "int64"
    storage = SavedDatasetFileStorage("saved.parquet")
    assert store.create_saved_dataset(job, "saved", storage).to_df()["merchant_id"].tolist() == ["none"]
    with pytest.raises(SavedDatasetLocationAlreadyExists):
        job.persist(storage)


@pytest.mark.parametrize(
    "entities, message",
    [
        ("SELECT * FROM labels", "pass a pandas frame"),
        (None, "pass a pandas frame"),
        (pd.DataFrame({"user": "u1", "event_timestamp": [START]}), "needs the column `user_id`"),
        (pd.DataFrame({"user_id": "u1", "spend": 1, "event_timestamp": [START]}), "`spend` has the name of a feature"),
    ],
)
def test_bad_entity_frames_are_refused(store, entities, message):
    with pytest.raises(fg.InvalidRequest, match=message):
        store.get_historical_features(entities, ["user_spend:spend"])
