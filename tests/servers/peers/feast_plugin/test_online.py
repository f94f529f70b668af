"""Online reads through Feast."""

import asyncio
import re
import sys

import feast
import pandas as pd
import pytest
import yaml
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, ValueType
from feast.protos.feast.serving.ServingService_pb2 import FieldStatus
from feast.protos.feast.types.EntityKey_pb2 import EntityKey
from feast.protos.feast.types.Value_pb2 import RepeatedValue, Value
from feast.types import Float32, Int64, String
from featuregrid.feast import FeatureGridOnlineStore, objects
from featuregrid.feast._connection import Connection
from python_feast import DEFINITIONS, ROWS, START, measure
from python_feast_repository import online_store, read_count, repository
from servers import ROOT, run

import featuregrid as fg


def file_view(name, entity, **types):
    schema = [Field(name=name, dtype=dtype) for name, dtype in types.items()]
    return FeatureView(name=name, entities=[entity], schema=schema, source=FileSource(path="unused.parquet", timestamp_field="ts"))


def test_views_of_the_grid_of_redis_and_on_demand_are_read_together(shop):
    result = measure(shop)
    assert (result["compared"], result["differing"], result["calls_per_request"]) == (80, 0, 1)


def test_statuses_and_event_times(shop):
    reply = shop.store.get_online_features(["user_spend:large_mean", "user_recent:recent"], {"user_id": ["u1", "u2", "u9"]})
    _, means, counts = ([FieldStatus.Name(status) for status in vector.statuses] for vector in reply.proto.results)
    assert means == ["PRESENT", "NULL_VALUE", "NOT_FOUND"]
    assert counts == ["OUTSIDE_MAX_AGE", "OUTSIDE_MAX_AGE", "NOT_FOUND"]
    assert reply.to_dict(include_event_timestamps=True)["recent__ts"] == [START.timestamp() + 1, START.timestamp() + 2, 0]


def test_each_flagged_feature_is_logged_once(shop, caplog):
    row = {"user_id": "long texts", "merchant_id": "long texts"}
    shop.grid.push("payments", row | {"amount": 20, "item": "x" * 200, "ts": START})
    features = ["user_spend:items", "merchant_sales:sales"]
    asyncio.run(shop.store.get_online_features_async(features, [row]))
    for _ in range(2):
        shop.store.get_online_features([*features, "user_spend:kinds"], [row])
    logged = [re.search("`(.*)` is flagged as (.*), which", message) for message in caplog.messages]
    assert [found.groups() for found in logged if found] == [("user_spend:items", "inexact_input"), ("user_spend:kinds", "inexact_input")]


def test_two_aliases_of_a_view_take_one_call(shop):
    before = read_count(shop.node)
    rows = {"payer": ["u1", "u9"], "payee": ["u2", "u1"]}
    reply = shop.store.get_online_features(shop.store.get_feature_service("transfer"), rows, True, True)
    assert reply.to_dict() == rows | {"payer__spend": [50.0, None], "payee__spend": [0.1, 50.0]}
    assert [view.name for view in reply.proto.metadata.feature_view_metadata] == ["payer", "payee"]
    assert read_count(shop.node) == before + 1


def test_concurrent_reads_have_their_own_request_values(shop):
    async def read_all():
        rows = ({"user_id": "u1", "price": 50 * n} for n in range(8))
        return await asyncio.gather(*(shop.store.get_online_features_async(["user_spend:ratio"], [row]) for row in rows))

    assert [reply.to_dict()["ratio"] for reply in asyncio.run(read_all())] == [[n] for n in range(8)]


@pytest.mark.parametrize("keys", [[7], [7.0], ["7"], RepeatedValue(val=[Value(string_val="7")])])
def test_forms_of_a_key(shop, keys):
    assert shop.store.get_online_features(["merchant_sales:sales"], {"merchant_id": keys}).to_dict()["sales"] == [2]


def test_a_null_key_reads_as_null_beside_other_rows(shop):
    reply = shop.store.get_online_features(["user_spend:spend"], [{"user_id": "u1"}, {"user_id": None}])
    assert reply.to_dict()["spend"] == [50.0, None]


@pytest.mark.parametrize("row, message", [({"user_id": 1.5}, "row 0, column `user_id`"), ({"userid": "u1"}, "needs the column `user_id`")])
def test_bad_keys_are_named(shop, row, message):
    with pytest.raises(fg.InvalidRequest, match=message):
        shop.store.get_online_features(["user_spend:spend"], [row])


def test_online_read_matches_composite_keys_by_name(shop):
    keys = [EntityKey(join_keys=["merchant_id", "user_id"], entity_values=[Value(int64_val=n), Value(string_val="u1")]) for n in (7, 9)]
    read = FeatureGridOnlineStore().online_read_async(shop.store.config, shop.store.get_feature_view("pair_visits"), keys)
    assert asyncio.run(read) == [(START, {"visits": Value(int64_val=1)}), (None, None)]


def test_a_token_of_the_store_replaces_that_of_feast(shop, servers):
    settings = online_store(shop.proxy.address, token="wrong")
    store = repository(servers, objects(DEFINITIONS).values(), online_store=settings, auth=shop.store.config.auth)
    with pytest.raises(fg.Unauthenticated):
        store.get_online_features(["user_spend:spend"], ROWS)


@pytest.mark.parametrize("internal", ["", "c2VjcmV0" * 8])
def test_tokens_of_the_pod_and_of_feast_itself_are_never_sent(shop, monkeypatch, internal):
    def token(**auth):
        connection = Connection(feast.RepoConfig(project="shop", registry="unused", online_store=online_store(shop.node.address), auth=auth))
        connection.client()
        return connection._token

    for name, value in {"INTRA_COMMUNICATION_BASE64": internal, "LOCAL_K8S_TOKEN": "of the pod", "GRID_TOKEN": "own"}.items():
        monkeypatch.setenv(name, value)
    assert token(type="oidc", token_env_var="GRID_TOKEN") == token(type="kubernetes", user_token="own") == "own"
    for kind in ("kubernetes", "oidc"):
        with pytest.warns(UserWarning, match="set `token` of the online store"):
            assert token(type=kind) is None


@pytest.mark.skipif(feast.__version__.startswith("0.64"), reason="it has no appends")
def test_only_other_views_can_be_appended_to(shop, servers):
    redis, user = servers.redis(), Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
    view = file_view("clicks", user, user_id=String, item=Int64)
    view.online_config = feast.OnlineConfig(mode="sequence", write_mode="append", max_length=5)
    settings = online_store(shop.node.address, other={"type": "redis", "connection_string": redis.address})
    store = repository(servers, [user, view], online_store=settings)
    store.write_to_online_store("clicks", pd.DataFrame({"user_id": ["u1"], "item": [4], "ts": START}))
    assert int(redis("DBSIZE")) > 0
    with pytest.raises(fg.InvalidRequest, match="Client.push"):
        asyncio.run(FeatureGridOnlineStore().online_append_async(store.config, shop.store.get_feature_view("merchant_sales"), []))


def test_values_have_the_declared_type_or_are_refused(shop, servers):
    user = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
    view = file_view("user_spend", user, user_id=String, spend=Float32, large_mean=Int64)
    store = repository(servers, [user, view], online_store=online_store(shop.node.address))
    assert store.get_online_features(["user_spend:spend"], [{"user": "u1"}]).proto.results[1].values[0] == Value(float_val=50)
    with pytest.raises(fg.InvalidRequest, match="`user_spend:large_mean` as Int64; declare Float64"):
        store.get_online_features(["user_spend:large_mean"], [{"user_id": "u9"}])


def test_a_join_key_has_one_type_in_both_stores(shop, servers):
    merchant = Entity(name="merchant", join_keys=["merchant_id"], value_type=ValueType.INT64)

    def read(declared):
        view = file_view("ratings", merchant, merchant_id=Int64, stars=Int64)
        store = repository(servers, [merchant, view, *declared.values()], online_store=online_store(shop.node.address, other={"type": "sqlite"}))
        store.write_to_online_store("ratings", pd.DataFrame({"merchant_id": [7], "stars": [4], "ts": START}))
        return asyncio.run(store.get_online_features_async(["ratings:stars", "merchant_sales:sales"], [{"merchant_id": 7}])).to_dict()

    assert read(objects(shop.grid, entities=[merchant])) == {"merchant_id": [7], "sales": [2], "stars": [4]}
    with pytest.raises(fg.InvalidRequest, match="pass its entity to `objects"):
        read(objects(shop.grid))


def test_only_other_views_can_be_written(shop):
    period = (START - pd.Timedelta("1h"), START + pd.Timedelta("1h"))
    with pytest.raises(fg.InvalidRequest, match="Client.push"):
        shop.store.write_to_online_store("merchant_sales", pd.DataFrame({"merchant_id": ["7"], "sales": [9], "event_timestamp": START}))
    with pytest.raises(fg.InvalidRequest, match="--views"):
        shop.store.materialize(*period, ["merchant_sales"])
    shop.store.materialize(*period, ["profile"])
    values = shop.store.get_online_features(["merchant_sales:sales", "profile:age"], ROWS[:1]).to_dict()
    assert (values["sales"], values["age"]) == ([2], [20])


def test_the_repository_of_the_manual_is_applied_and_read(shop, tmp_path):
    manual = (ROOT / "docs/use/feast.md").read_text().replace("grid:7450", shop.node.address)
    settings, declarations = re.findall(r"```\w+\n(.*?)```", manual, re.DOTALL)[:2]
    settings = yaml.safe_load(settings)
    settings["online_store"] = online_store(**settings["online_store"])
    (tmp_path / "feature_store.yaml").write_text(yaml.safe_dump(settings))
    (tmp_path / "features.py").write_text(declarations)
    run(sys.executable, "-c", "from feast.cli.cli import cli; cli()", "apply", cwd=tmp_path)
    store = FeatureStore(repo_path=str(tmp_path))
    assert store.get_online_features(store.get_feature_service("fraud_v1"), ROWS[:1]).to_dict()["ratio"] == [250.0]
