"""Descriptions, owners and tags in Feast's registry, from a folder with variables."""

import pandas as pd
import pytest
from featuregrid.feast import objects
from python_feast_repository import offline_store, repository

from servers import ROOT

TEAMS = ROOT / "protocol/python/tests/teams"
VARIABLES = {"WINDOW": "2h"}


@pytest.fixture(scope="module")
def store(servers):
    events = servers.write_lines("payments.jsonl", [{"user_id": "u1", "amount": 3, "ts": "2026-01-01T10:00:00Z"}])
    by_source = {"payments": str(events)}
    settings = offline_store(by_source, definitions=str(TEAMS), variables=VARIABLES, known="as-happened")
    return repository(servers, list(objects(TEAMS, variables=VARIABLES).values()), offline_store=settings)


def test_registry_has_the_metadata_of_entities_views_features_and_services(store):
    view, service = store.get_feature_view("spend"), store.get_feature_service("ranker")
    assert (view.description, view.owner, view.tags) == ("What a user <b>pays</b>", "ads", {"tier": "gold"})
    assert (service.description, service.owner) == ("Ranks ads", "ads")
    assert store.get_entity("user_id").description == "A customer"
    assert store.get_feature_view("activity").tags == {"featuregrid.protected": "true"}
    fields = {field.name: field for field in view.features}
    assert (fields["total"].description, fields["total"].tags) == ("In euros", {"pii": "", "featuregrid.owner": "ads"})
    assert fields["largest"].tags["featuregrid.deprecated"] == "use total"


def test_historical_features_use_the_variables(store):
    entities = pd.DataFrame({"user_id": ["u1"], "event_timestamp": [pd.Timestamp("2026-01-01T11:30:00Z")]})
    assert store.get_historical_features(entities, ["spend:total"]).to_df()["total"].tolist() == [3]
