"""Parallel batches, fills of long texts and large reads keep within the limits of a node."""

import json
import random
import re
import urllib.error
from concurrent.futures import ThreadPoolExecutor

import grpc

from kafka_topics import millis
from list_shop import merged
from python_package import import_package
from raw_reads import peak_mib
from servers import WAIT

DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user: user, note: { path: note, type: text } }
    event_timestamp: ts
feature_views:
  paid: { entity: user, source: payments, features: { n: { count: true, window: 1d } } }
"""
PEOPLE = """tables:
  people:
    entity: user
    files: { connection: exports, path: people.csv }
    fields: { user: user, bio: { path: bio, type: text }, wishes: { path: wishes, type: text } }
"""
MATCHED = """sources:
  matched: { from: payments, with: { p: people }, fields: { hit: 'contains(p.bio, note) || contains(p.wishes, note)' } }
feature_views:
  hits: { entity: user, source: matched, features: { n: { count: true, where: hit, window: 1d } } }
"""


def start(servers, *parts, env=None):
    file = servers.write("definitions.yaml", merged(DEFINITIONS, *parts))
    flags = ["--ranges", 8, "--memory-limit", "512MiB", "--garbage-age", "5s"]
    return servers.node("--definitions", file, *flags, env=env).ready()


def push(servers, node, count, users, note=lambda _: "ab"):
    time = millis(-60)
    events = ({"user": f"u{it % users}", "note": note(it), "ts": time} for it in range(count))
    node.command("push", "payments", "--events", servers.write_lines("events.jsonl", events))


def test_parallel_batches_are_appended_or_refused(servers):
    node, method = start(servers), import_package()._wire._method("FeatureGrid", "PushMany")
    event = {"payload": json.dumps({"user": "u1", "ts": millis(-60), "context": "x" * 1900}).encode()}
    request = method.request(source="payments", events=[event] * 8192).SerializeToString()
    channels = [grpc.insecure_channel(node.address, [("grpc.use_local_subchannel_pool", 1)]) for _ in range(48)]
    calls = [channel.unary_unary(method.path).future(request, timeout=600) for channel in channels]
    refused = [call for call in calls if call.code() != grpc.StatusCode.OK]
    assert all(dict(call.trailing_metadata())["featuregrid-outcome"] == "not_appended" for call in refused)
    assert len(refused) < 48 and node.total("records") == 8192 * (48 - len(refused)) and peak_mib(node) < 512


def test_clients_repeat_the_batches_that_are_refused(servers):
    node = start(servers)
    events = [{"user": "u1", "ts": millis(-60), "context": "x" * 20_000}] * 100

    def push_many(_):
        with import_package().Client(node.address, timeout=600) as client:
            client.push_many("payments", events)

    with ThreadPoolExecutor(48) as pool:
        list(pool.map(push_many, range(48)))
    assert node.total("records") == 4800


def test_fill_of_long_texts_is_right_and_can_be_erased(servers):
    draw = random.Random(1)
    (exports := servers.path("exports")).mkdir()
    rows = (f"u{it},{draw.randbytes(1500).hex()},{'zz' * (it % 2)}{draw.randbytes(1500).hex()}\n" for it in range(500))
    (exports / "people.csv").write_text("user,bio,wishes\n" + "".join(rows))
    node = start(servers, PEOPLE, env={"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports}"})
    push(servers, node, 70_000, 500, lambda _: "zz")
    file = servers.write("more.yaml", merged(DEFINITIONS, PEOPLE, MATCHED))

    def hits():
        return node.online_features(["hits:n"], {"user": [f"u{it}" for it in range(2, 500)]})[0]

    node.command("apply", file, *WAIT)
    assert hits() == [0, 140] * 249 and peak_mib(node) < 512
    node.command("erase", "user=u1", "--timeout", "10m")
    node.command("erase", "status", *WAIT)
    node.command("erase", "verify", "user=u1")
    node.command("apply", file, "--rebuild", "hits", *WAIT)
    assert hits() == [0, 140] * 249


def test_advised_number_of_entities_is_served(servers):
    pages = {
        "entity": "user",
        "source": "payments",
        "features": {"pages": {"last_n": "note", "n": 500, "window": "lifetime"}},
    }
    node = start(servers, {"feature_views": {"seen": pages}})
    push(servers, node, 20_000, 40, lambda it: f"{it:0100d}")

    def read(rows):
        try:
            node.online_features(["seen:pages"], {"user": [f"u{it % 40}" for it in range(rows)]})
        except urllib.error.HTTPError as error:
            return int(re.search(r"at most (\d+)", error.read().decode())[1])
        return None

    # The first exceeds the memory of a reply, and the second only the limit on lists.
    for rows in (4096, 1000):
        assert read(read(rows) or 4096) is None
