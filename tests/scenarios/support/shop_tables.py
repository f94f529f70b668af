"""The definitions of docs/examples/tables.yaml with a dated table, their sources, and nodes that serve them."""

import json
import os
import random
import shutil
import time
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq

from clusters import Cluster, balanced, running
from kafka_topics import Topic
from manual_pages import without_version
from past_payments import iso
from python_package import import_package
from servers import ROOT, WAIT, run

# The previous release reads its feature view only without the setting.
EXAMPLE = without_version((ROOT / "docs/examples/tables.yaml").read_text())
TASTES = """  tastes:
    entity: user
    files: { connection: exports, path: tastes }
    timestamp: { path: day, pattern: "%Y-%m-%d", zone: UTC }
    delay: 6h
    ttl: 7d
    fields: { user_id: user_id, churn: { path: churn, type: float }, taste: { path: taste, type: vector(3) } }
"""
DEFINITIONS = EXAMPLE.replace("joined_views:", TASTES + "joined_views:")
CREATED = "2026-01-01T00:00:00Z"


def day(ago):
    """A day whose rows are in force, or were replaced by those of `ago - 1`."""
    return f"{datetime.now(UTC) - timedelta(days=ago + 1):%Y-%m-%d}"


def profile(user, country="DE", **more):
    return {"key": user, "value": json.dumps({"country": country, "created": CREATED} | more)}


def tombstone(user):
    return {"key": user, "value": None}


def payment(user, merchant, amount=5):
    event = {"user_id": user, "merchant_id": merchant, "amount": amount, "ts": iso(time.time())}
    return {"key": user, "value": json.dumps(event)}


def embedding(seed, dimension):
    draw = random.Random(seed)
    return pa.array(
        [draw.gauss(0, 1) * 10 ** draw.randint(-20, 20) for _ in range(dimension)], pa.float32()
    ).to_pylist()


class Exports:
    """The connection `exports`: a folder, or with `s3` a prefix of its bucket."""

    def __init__(self, servers, s3=None):
        self.servers = servers
        self.folder = servers.path("exports")
        self.s3 = s3
        self.url = f"{s3.url}/exports" if s3 else f"file://{self.folder}"
        os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = self.url
        self.merchants({"m7": "food"})
        self.tastes(day(0), {"u1": (0.5, [1, 2, 3])})

    def write(self, name, content):
        """The file appears whole."""
        part = self.servers.path("part")
        part.write_bytes(content.encode() if isinstance(content, str) else content)
        if self.s3:
            url = f"{self.s3.address}/{self.url.removeprefix('s3://')}/{name.replace('=', '%3D')}"
            user = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
            signed = ["--aws-sigv4", f"aws:amz:{os.environ['AWS_REGION']}:s3", "--user", user]
            run("curl", "-fsS", *signed, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-T", part, url)
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.move(part, self.folder / name)

    def parquet(self, name, columns):
        pq.write_table(pa.table(columns), stream := pa.BufferOutputStream())
        self.write(name, stream.getvalue().to_pybytes())

    def merchants(self, categories, name="merchants.csv"):
        self.write(name, "merchant_id,category\n" + "".join(f"{m},{c}\n" for m, c in categories.items()))

    def tastes(self, day, rows):
        churn, taste = zip(*rows.values(), strict=True)
        columns = {"user_id": list(rows), "churn": churn, "taste": pa.array(taste, pa.list_(pa.float32()))}
        self.parquet(f"tastes/day={day}/part-0.parquet", columns)


def sync(node, *tables, flags=()):
    for table in tables or [it["name"] for it in node.json("tables")[0]["tables"]]:
        node.command("tables", "sync", table, *flags, *WAIT)


def state(node, table):
    [found] = [it for it in node.json("tables")[0]["tables"] if it["name"] == table]
    return found["state"], found["reason"]


def read(node, view, **keys):
    """The value of each result, or its status if it has none."""
    [reply] = node.json("get", view, *(f"{name}={value}" for name, value in keys.items()))
    return {name: reply["status"][name] if value is None else value for name, value in reply["features"].items()}


def column(node, feature, key, values):
    """Like `read`, for one result of many entities."""
    with import_package().Client(node.address, timeout=120, discover=False) as client:
        rows = client.get(feature, [{key: value} for value in values])
    name = feature.split(":")[1]
    return [str(row.status[name]) if row[name] is None else row[name] for row in rows]


class Shop:
    """A broker with the topics, and a bucket with the exports."""

    def __init__(self, servers, profiles=None, **broker):
        self.servers = servers
        self.kafka = servers.kafka(**broker)
        s3 = servers.s3()
        self.store = f"{s3.url}/grid"
        self.exports = Exports(servers, s3)
        self.payments = Topic(self.kafka, 2, name="payments")
        self.profiles = Topic(self.kafka, 2, profiles or {"cleanup.policy": "compact"}, "profiles")

    def start(self, definitions=DEFINITIONS, *flags, size=3):
        self.file = self.servers.write("definitions.yaml", definitions)
        flags = ["--definitions", self.file, "--brokers", self.kafka.address, "--store", self.store, *flags]
        self.nodes = Cluster(self.servers, *flags, "--ranges", 16, size=size)
        balanced(self.nodes)
        return self.nodes

    def sync(self, *tables, flags=()):
        sync(running(self.nodes)[0], *tables, flags=flags)

    def pay(self, payments):
        self.payments.produce(payments)
        for node in running(self.nodes):
            node.digest()
