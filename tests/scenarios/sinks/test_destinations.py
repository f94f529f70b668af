"""Every destination, format and model protocol on one node, read by independent clients, with a kill -9 in the middle."""

import io
import json
import re
import time
from decimal import Decimal

import fastavro
import pyarrow.parquet
import pytest
import requests

import sink_grid
from servers import ROOT, featuregrid, free_address, json_lines, peer, until
from sink_endpoints import Endpoints, messages
from sink_grid import seconds

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
AMOUNTS = [-1.25, 0.5, 300, 1280]
BASE = (
    sink_grid.BASE.replace("entities:", "entities:\n  kind: { join_keys: [type] }")
    + """  recent:
    entity: user
    source: transactions
    features:
      amounts: { last_n: amount, n: 3, window: 1h }
      kinds: { histogram: type, window: 1h }
      refunds: { max: amount, where: type == "refund", window: 1h }
  by_kind: { entity: kind, source: transactions, features: { of_kind: { count: true, window: 1h } } }
"""
)
FEATURES = "features: ['user_spend:events_1h', 'user_spend:spend_mean_1h', recent]"
EVENT = f"trigger: event, fields: [amount], {FEATURES}"
MODEL = "timeout: 60s, retry_for: 10m, inputs: [events_1h, amount]"
GRPC_MODEL = f"protocol: oip_grpc, name: fraud, matrix: x, datatype: FP32, output: scores, index: 1, {MODEL}"
KAFKA = {
    "json": (EVENT, "delivery: exactly_once"),
    "avro": (EVENT, "format: avro"),
    "protobuf": (EVENT, "format: protobuf"),
    "joined": ("trigger: event, features: [recent, by_kind]", "connection: other"),
    "instances": (f"{EVENT}, model: {{ connection: web, path: /instances, {MODEL} }}", ""),
    "oip_http": (f"{EVENT}, model: {{ connection: web, protocol: oip_http, path: /infer, {MODEL} }}", ""),
    "oip_grpc": (f"{EVENT}, model: {{ connection: rpc, {GRPC_MODEL} }}", ""),
    "oip_grpc_tls": (f"{EVENT}, model: {{ connection: rpc_tls, {GRPC_MODEL} }}", ""),
}
WORKING = {name: f"{sink}, kafka: {{ topic: {name}, {more} }}" for name, (sink, more) in KAFKA.items()} | {
    "alerts": "from: instances, where: prediction > 100, http: { connection: web, path: /alerts, limit: 10/s }",
    "batched": EVENT + ", http: { connection: web_tls, path: /batched, batch: 3 }",
    "plain": f"trigger: change, {FEATURES}, redis: {{ connection: cache, layout: plain, ttl: 7d }}",
    "sharded": f"trigger: change, {FEATURES}, redis: {{ connection: shards }}",
    "files": EVENT + ", parquet: { every: 1s }",
}
STOPPED = {
    "no_topic": ("kafka: { topic: later }", "topic `later`: it does not exist"),
    "no_connection": ("http: { connection: unset }", "set connections.unset.url"),
    "no_permission": ("http: { connection: anonymous }", "check its credentials"),
    "unknown_authority": ("http: { connection: untrusted }", "certificate"),
    "moved": ("http: { connection: web, path: /moved }", "redirects are not followed"),
}


def distinct(grid, topic):
    """The payloads in order, without repetitions."""
    return list({headers["id"]: message.value() for message, headers in grid.read(topic)}.values())


def check_kafka(grid, registry):
    messages_of_json = list(grid.read("json"))
    records = [json.loads(message.value()) for message, _ in messages_of_json]
    assert [record["amount"] for record in records] == ["-1.25", "0.50", "300.00", "1280.00"], records
    assert (
        [record["events_1h"] for record in records] == [1, 2, 3, 4]
        and records[-1]["kinds"] == {"purchase": 4}
        and len(records[-1]["amounts"]) == 3
    )
    source, _ = next(grid.read("payments"))
    assert all(
        (it.key(), it.partition(), headers["traceparent"]) == (b"u1", source.partition(), TRACE)
        for it, headers in messages_of_json
    )

    def schema(payload):
        return requests.get(f"{registry}/schemas/ids/{int.from_bytes(payload[1:5], 'big')}").json()["schema"]

    for record, avro, protobuf in zip(records, distinct(grid, "avro"), distinct(grid, "protobuf"), strict=True):
        avro = fastavro.schemaless_reader(io.BytesIO(avro[5:]), json.loads(schema(avro)))
        protobuf = messages(grid.servers, schema(protobuf))["payments.protobuf"].FromString(protobuf[6:])
        assert (
            avro.pop("event_timestamp").timestamp()
            == protobuf.event_timestamp.ToMicroseconds() / 1e6
            == seconds(record.pop("event_timestamp"))
        )
        assert json.loads(json.dumps(avro, default=str)) == record, (avro, record)
        assert all(
            not protobuf.HasField(name) if value is None else getattr(protobuf, name) == value
            for name, value in record.items()
        ), protobuf
    assert [json.loads(payload)["of_kind"] for payload in distinct(grid, "joined")] == [1, 2, 3, 4]
    for name in ("instances", "oip_http", "oip_grpc", "oip_grpc_tls"):
        assert [json.loads(payload)["prediction"] for payload in distinct(grid, name)] == AMOUNTS, name
    for name in ("json", "avro", "protobuf", "instances"):
        assert (report := grid.verify(name))["expected"] == 4 and report["missing"] == report["differing"] == 0, report
    forged, _ = messages_of_json[0]
    grid.producer.produce(
        "json", forged.value().replace(b'"events_1h":1', b'"events_1h":2'), b"u1", headers=forged.headers()
    )
    assert (report := grid.verify("json"))["repeated"] == report["differing"] == 1, report


def check_http(grid, node, endpoints):
    assert [record["events_1h"] for record in endpoints.batched.values()] == [1, 2, 3, 4]
    dead = {it["id"]: it for it in node.json("dlq", "ls", "--sink", "alerts")}
    assert [(it["reason"], it["record"]["prediction"]) for it in dead.values()] == [
        ("refused", 300),
        ("refused", 1280),
    ], dead
    endpoints.pager_status = 200
    for remaining, selection in [(1, ["--offset", 2]), (0, [])]:
        node.command("dlq", "replay", "--sink", "alerts", *selection)
        assert len({it["id"] for it in node.json("dlq", "ls", "--sink", "alerts")}) == remaining
    assert endpoints.alerts == {key: it["record"] for key, it in dead.items()}
    for name, (_, remedy) in STOPPED.items():
        until(
            remedy,
            lambda: (
                (sink := grid.sink(name))["state"] == "stopped"
                and remedy in sink["last_error"]
                and f"sink `{name}`" in node.command("status").stdout
            ),
        )
    grid.create("later")
    assert grid.verify("no_topic")["missing"] == 0 and "hidden-token" not in node.log()


def check_redis(node, redis, shards):
    assert (redis("GET", "u1:events_1h"), redis("EXISTS", "u1:refunds"), shards("DBSIZE")) == ("4", "0", "1") and int(
        redis("TTL", "u1:kinds")
    ) > 600_000
    cluster = redis("GET", "u1:_fg:plain").split(":")[0]
    # An owner with a lease replaces a later epoch, which a lost cluster or another one must have written.
    for writer in (cluster, "abc"):
        redis("MSET", "u1:events_1h", "later", "u1:_fg:plain", f"{writer}:1000:0")
        node.command("sinks", "resend", "plain")
        assert redis("GET", "u1:events_1h") == "4"
    assert "Redis has later versions" in node.log(), "the script has refused the first write"


def check_parquet(node, store):
    assert node.json("sinks", "show", "joined", "user_id=u1", "type=purchase")[0]["of_kind"] == 4
    assert set(pyarrow.parquet.read_table(store / "sinks/files")["amount"].to_pylist()) == set(map(Decimal, AMOUNTS))
    node.command("get", "user_spend", "user_id=u1")
    request = {
        "features": ["user_spend:events_1h", "by_kind:of_kind"],
        "entities": {"user_id": ["u1"], "type": ["purchase"]},
    }
    requests.post(f"http://{node.feast}/get-online-features", json=request).raise_for_status()
    until(
        "both reads are written",
        lambda: 'sink_records_total{sink="served",outcome="sent"} 2' in node.http("/metrics")[1],
    )
    rows = pyarrow.parquet.read_table(store / "sinks/served").to_pylist()
    assert [(row["user_id"], row["events_1h"], row["of_kind"]) for row in rows] == [("u1", 4, None), ("u1", 4, 4)], rows


def check_parquet_readers(grid, folder, definitions):
    rows = {row["events_1h"]: row for row in pyarrow.parquet.read_table(folder).to_pylist()}
    events = grid.servers.write(
        "events.jsonl", "".join(message.value().decode() + "\n" for message, _ in grid.read("payments"))
    )
    output = grid.servers.path("training.jsonl")
    featuregrid(
        "training-set", definitions, "--known", "as-happened", "--events", events, "--spine", folder, "-o", output
    )
    computed = {row["events_1h"]: row["features"]["events_1h"] for row in json_lines(output.read_text())}
    assert computed == {count: count for count in (1, 2, 3, 4)}, computed
    times = [rows[count]["event_timestamp"].isoformat() for count in (2, 4)]
    joined = peer("feast_files", folder, "u1", *times)[-1]
    assert joined == {"events_1h": [2, 4]}, joined


@pytest.mark.parametrize("registry", [pytest.param("mock", marks=pytest.mark.quick), "real"])
def test_independent_clients_read_every_destination(servers, grid, registry):
    grid.create(*KAFKA)
    key, certificate = tls = servers.certificate()
    endpoints = Endpoints(servers, tls)
    registry = endpoints.url if registry == "mock" else servers.service("tests/servers/registry/server").address
    cache = free_address()
    files = ["--tls-key-file", key, "--tls-cert-file", certificate]
    redis = servers.redis("--tls-port", cache.split(":")[1], *files, "--tls-auth-clients", "no")
    shards = servers.redis(
        "--cluster-enabled", "yes", "--cluster-port", free_address().split(":")[1], "--cluster-announce-ip", "127.0.0.1"
    )
    shards("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    redis("ACL", "SETUSER", "grid", "on", ">hidden-token", "~*", "+@all")
    connections = {
        "web": {"url": endpoints.url, "token": "hidden-token"},
        "anonymous": {"url": endpoints.url},
        "rpc": {"url": endpoints.grpc_url},
        "cache": {"url": f"rediss://{cache}", "ca": str(certificate), "user": "grid", "password": "hidden-token"},
        "shards": {"url": f"redis://{shards.address}", "cluster": True},
        "web_tls": {"url": endpoints.tls_url, "ca": str(certificate), "token": "hidden-token"},
        "untrusted": {"url": endpoints.tls_url},
        "rpc_tls": {"url": endpoints.grpc_tls_url, "ca": str(certificate)},
        "other": {"url": f"kafka://{grid.brokers}"},
    }
    sinks = WORKING | {name: f"{EVENT}, {to}" for name, (to, _) in STOPPED.items()}
    sinks["served"] = "trigger: read, features: [user_spend, by_kind], parquet: { every: 1s }"
    settings = servers.write(
        "node.yaml", json.dumps({"connections": connections, "schema_registry": {"url": registry}})
    )
    store = servers.path("store")
    definitions = grid.definitions(sinks, BASE)
    flags = ["--definitions", definitions, "--brokers", grid.brokers, "--store", f"file://{store}"]
    node = servers.node(*flags, "--ranges", 4, "--config", settings)
    grid.nodes = [node.ready()]
    began = time.time() - 10
    for number, amount in enumerate(AMOUNTS):
        grid.pay("u1", began + number, {"traceparent": TRACE}, event_type="purchase", properties={"amount": amount})
        if number == 1:
            grid.delivered("json")
            node.command("snapshot", "wait")
            node.kill()
    node.start().ready()
    grid.delivered(*WORKING)
    # This rebuilds the state in a node of its own, which must send nothing.
    featuregrid("state", "digest", *node.flags[:4])
    check_kafka(grid, registry)
    check_http(grid, node, endpoints)
    check_redis(node, redis, shards)
    check_parquet(node, store)
    check_parquet_readers(grid, store / "sinks/files", definitions)
    documented = re.findall(r"featuregrid_(?:sink|model)\w+", (ROOT / "docs/reference/metrics.md").read_text())
    assert documented and all(f"\n{name}" in node.http("/metrics")[1] for name in documented)
