"""Reads through Feast with the plugin: several entity types, an empty list, an on-demand view, Redis as `other`, and a token."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from importlib.metadata import version
from pathlib import Path

import grpc
import pandas as pd
from feast import FeatureService, FeatureView, Field, FileSource
from feast.on_demand_feature_view import on_demand_feature_view
from feast.types import Float64, Int64
from featuregrid.feast import objects
from python_feast_repository import PATIENCE, offline_store, online_store, read_count, repository, start_redis
from servers import Servers

import featuregrid as fg

DEFINITIONS = Path(__file__).with_name("feast_plugin") / "definitions.yaml"
TOKEN = "token-of-the-test"
START = datetime.now(timezone.utc).replace(microsecond=0) - timedelta(hours=1)
PAYMENTS = [("u1", 7, 12.5, "tea"), ("u1", 8, 37.5, "tea"), ("u2", 7, 0.1, "gum")]
ROWS = [{"user_id": user, "merchant_id": merchant, "price": 25} for user, merchant in [("u2", 7), ("u1", 8), ("u9", 7), ("u2", 7)]]
EXPECTED = {
    "spend": [0.1, 50.0, None, 0.1],
    "large_mean": [None, 25.0, None, None],
    "items": [[], ["tea", "tea"], None, []],
    "kinds": ["{}", '{"tea": 2}', None, "{}"],
    "has_large": [False, True, None, False],
    "ratio": [250.0, 0.5, None, 250.0],
    "sales": [2, 1, 2, 2],
    "visits": [1, 1, None, 1],
    "age": [20, 41, None, 20],
    "double_sales": [4.0, 2.0, 4.0, 4.0],
}


class TokenProxy(grpc.GenericRpcHandler):
    """Forwards the calls that have the token to a node."""

    def __init__(self, servers, node):
        self.channel = servers.enter_context(grpc.insecure_channel(node.address, [("grpc.enable_http_proxy", 0)]))
        server = grpc.server(ThreadPoolExecutor(4), handlers=[self])
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        servers.callback(server.stop, None)

    def service(self, call):
        def forward(request, context):
            if dict(call.invocation_metadata).get("authorization") != f"Bearer {TOKEN}":
                context.abort(grpc.StatusCode.UNAUTHENTICATED, "the token is missing or wrong")
            try:
                return self.channel.unary_unary(call.method)(request, timeout=PATIENCE)
            except grpc.RpcError as error:
                context.abort(error.code(), error.details())

        return grpc.unary_unary_rpc_method_handler(forward)


class Shop:
    """A node with three payments, one per second from START, and a repository that also has views of its own."""

    def __init__(self, servers):
        self.servers = servers
        self.node = servers.node("--definitions", DEFINITIONS, "--ranges", 4).ready()
        self.grid = servers.enter_context(fg.Client(self.node.address, timeout=PATIENCE))
        for second, (user, merchant, amount, item) in enumerate(PAYMENTS):
            time = START + timedelta(seconds=second)
            self.grid.push("payments", {"user_id": user, "merchant_id": merchant, "amount": amount, "item": item, "ts": time})
        self.proxy = TokenProxy(servers, self.node)
        self.store = repository(
            servers,
            self.declare(),
            online_store=online_store(self.proxy.address, discover=False, other=start_redis(servers)[0]),
            offline_store=offline_store("unused", other={"type": "dask"}),
            auth={"type": "oidc", "token": TOKEN},
        )
        self.store.write_to_online_store("profile", self.profiles)
        self.everything = self.store.get_feature_service("everything")

    def declare(self):
        declared = objects(self.grid)
        self.profiles = pd.DataFrame({"user_id": ["u1", "u2"], "age": [41, 20], "event_timestamp": START})
        path = self.servers.path("profiles.parquet")
        self.profiles.to_parquet(path)
        source = FileSource(name="profiles", path=str(path), timestamp_field="event_timestamp")
        profile = FeatureView(name="profile", entities=[declared["entity:user_id"]], schema=[Field(name="age", dtype=Int64)], source=source)

        @on_demand_feature_view(sources=[declared["merchant_sales"]], schema=[Field(name="double_sales", dtype=Float64)])
        def doubled(inputs: pd.DataFrame) -> pd.DataFrame:
            return (inputs["sales"] * 2.0).to_frame("double_sales")

        views = [declared[name] for name in ("user_spend", "merchant_sales", "pair_visits")]
        sides = [declared["user_spend"][["spend"]].with_name(side).with_join_key_map({"user_id": side}) for side in ("payer", "payee")]
        services = [FeatureService(name="everything", features=[*views, profile, doubled]), FeatureService(name="transfer", features=sides)]
        return [*declared.values(), profile, doubled, *services]


def measure(shop):
    before = read_count(shop.node)
    replies = [shop.store.get_online_features(shop.everything, ROWS), asyncio.run(shop.store.get_online_features_async(shop.everything, ROWS))]
    calls = (read_count(shop.node) - before) / len(replies)
    pairs = [(name, *pair) for reply in replies for name in EXPECTED for pair in zip(reply.to_dict()[name], EXPECTED[name], strict=True)]
    differing = [f"{name}: {found!r} instead of {expected!r}\n" for name, found, expected in pairs if repr(found) != repr(expected)]
    sys.stderr.writelines(differing)
    return {"compared": len(pairs), "differing": len(differing), "calls_per_request": int(calls) if calls.is_integer() else calls}


def main(_arguments):
    with Servers() as servers:
        return {"feast": version("feast"), **measure(Shop(servers))}
