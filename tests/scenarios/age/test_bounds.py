"""What grows on a node has a bound or a retention setting, and lifetime limits warn before they are reached."""

import json
import time

import pytest

from kafka_topics import BAD, Topic, millis
from mock_http import serve
from one_view import definitions, pay, sink, start_node
from past_payments import write_history
from servers import WAIT, until

TOTAL = {"spend": {"sum": "amount", "window": "lifetime"}}
# The filter makes this feature need a backfill.
COUNT = {"payments": {"count": True, "where": "amount > 0", "window": "lifetime"}}
TRIMMING = ["--log-keep", "1s", "--snapshot-interval", "1s"]


def served(node):
    node.digest()
    return node.json("get", "v", "user=u1")[0]["features"]


def trimmed(node):
    """The number of records that this process has deleted from its log."""
    return node.metric("featuregrid_local_log_deleted_records_total")


def limits(node):
    return {limit["name"]: limit for limit in node.status()["lifetime_limits"]}


def test_old_dead_letters_are_deleted_only_with_a_retention(servers, kafka):
    def offsets():
        return [letter["offset"] for letter in node.json("dlq", "ls")]

    topic = Topic(kafka, config={"retention.ms": "-1"})
    topic.produce({"value": BAD, "timestamp": millis(-days * 86_400)} for days in (30, 1, 20, 0, 10))
    node = servers.node(*topic.flags(servers)).ready()
    node.command("snapshot", "wait", *WAIT)
    assert offsets() == [0, 1, 2, 3, 4]

    node.stop()
    node.flags += ["--dead-letters-keep", "7d"]
    node.start().ready()
    until("only recent dead letters are left", lambda: offsets() == [1, 3])
    assert node.total("dead_lettered") == 5


def test_trimmed_log_stops_growing_and_the_history_has_its_events(servers, report):
    store = ["--store", f"file://{servers.path('store')}", "--history-every", "1s", "--garbage-age", "5s"]
    node = start_node(servers, definitions(TOTAL), *TRIMMING, *store).ready()
    events = servers.write_lines("events.jsonl", [{"user": "u1", "amount": 1, "note": "x" * 3000}] * 500)
    sizes = []
    for pushed in range(500, 4500, 500):
        node.command("push", "s", "--events", events)
        until("the log is trimmed", lambda pushed=pushed: trimmed(node) == pushed)
        sizes.append((node.data / "log.redb").stat().st_blocks * 512)
    report(log_bytes=sizes)
    assert sizes[-1] <= 2 * max(sizes[:2])

    # An erasure copies the file, which must keep the offsets of its empty partitions.
    node.command("erase", "user=u2")
    node.command("erase", "status", *WAIT)
    node.command("erase", "verify", "user=u2")
    node.kill()
    pay(node.start().ready())
    node.command("apply", servers.write("more.yaml", definitions(TOTAL | COUNT)), *WAIT)
    assert served(node) == {"spend": 4001, "payments": 4001}


@pytest.mark.parametrize("reader", ["snapshot", "history", "sink"])
def test_log_keeps_the_records_that_a_reader_still_needs(servers, reader):
    status = 200
    url = serve(servers, lambda *_: (status, {}, b""))
    sinks = {"out": {"trigger": "event", "features": ["v"], "http": {"connection": "web"}}}
    flags = ["--log-keep", "1s", "--store", f"file://{servers.path('store')}"]
    flags += ["--snapshot-interval", "1h" if reader == "snapshot" else "1s"]
    flags += ["--history-every", "1h" if reader == "history" else "1s"]
    node = start_node(servers, definitions(TOTAL, sinks=sinks), *flags, connections={"web": {"url": url}}).ready()
    pay(node)
    write_history([node])
    until("the first record is deleted", lambda: trimmed(node) == 1)

    status = 503 if reader == "sink" else 200
    pay(node)
    # Gives a wrong deletion the time to happen.
    time.sleep(5)
    assert trimmed(node) == 1

    status = 200
    write_history([node])
    until("the second record is deleted", lambda: trimmed(node) == 2)
    assert sink(node, "out")["sent"] == 2


def test_log_is_trimmed_only_at_level_5_and_a_backfill_flags_the_gap(servers):
    node = start_node(servers, definitions(TOTAL), "--console", "off", *TRIMMING, level=4).ready()
    pay(node)
    until("the node names the remedy", lambda: "--log-keep needs format level 5" in node.log())
    assert trimmed(node) == 0
    node.command("upgrade")
    until("the log is trimmed", lambda: trimmed(node) == 1)
    assert "its retention has deleted them" in node.command("events", "s").stderr
    node.stop()
    del node.flags[-len(TRIMMING) :]
    pay(node.start().ready())
    more = servers.write("more.yaml", definitions(TOTAL | COUNT))
    node.command("apply", more, *WAIT)
    [reply] = node.json("get", "v", "user=u1")
    assert reply["features"] == {"spend": 2, "payments": 1} and reply["flags"]["payments"] == ["partial_coverage"]


def test_usage_of_more_features_than_fit_is_stored(servers):
    document = json.loads(definitions())
    windows = [f"{hours}h" for hours in range(1, 25)]
    features = {f"f{number:0115}": {"count": True, "windows": windows} for number in range(40)}
    views = [f"v{number:0120}" for number in range(17)]
    document["feature_views"] = {view: {"entity": "user", "source": "s", "features": features} for view in views}
    node = start_node(servers, json.dumps(document), ranges=1).ready()
    node.command("get", ",".join(views), "user=u1")
    until("the reads are stored", (node.data / "objects/usage/reads").exists, 120)
    node.kill()
    assert "the usage record is full" in node.start().ready().command("usage").stderr


def test_removed_tables_count_towards_the_limit_of_sources(servers):
    def with_tables(numbers):
        table = {
            "entity": "user",
            "format": "json",
            "fields": {"user": {"from": "key"}, "x": {"path": "x", "type": "int"}},
        }
        tables = {f"t{number}": table | {"kafka": {"topic": f"t{number}"}} for number in numbers}
        return json.dumps(json.loads(definitions()) | {"tables": tables})

    node = start_node(servers, with_tables(range(50)), ranges=1, level=4).ready()
    assert limits(node)["sources"] == {"name": "sources", "used": 51, "limit": 64, "warning": ""}
    node.command("apply", servers.write("other.yaml", with_tables([50])), *WAIT, input="")
    assert "warning: the cluster has used 52 of its lifetime limit of 64 sources" in node.command("status").stdout
    assert node.metric('featuregrid_lifetime_limit_used_ratio{limit="sources"}') == 52 / 64
    assert limits(node)["backfills"]["used"] == 1

    more = servers.write("more.yaml", with_tables(range(50, 64)))
    refused = node.command("apply", more, check=False).stderr
    assert "including the removed ones" in refused and "featuregrid upgrade" in refused
    node.command("upgrade")
    node.command("apply", more, *WAIT)
    assert limits(node)["sources"] == {"name": "sources", "used": 65, "limit": 256, "warning": ""}


def test_each_erasure_of_a_key_counts_towards_the_limit(servers):
    node = start_node(servers, definitions()).ready()
    for _ in range(2):
        node.command("erase", "user=u1")
    assert limits(node)["erased_keys"] == {"name": "erased_keys", "used": 2, "limit": 1_000_000, "warning": ""}
    assert node.metric('featuregrid_lifetime_limit_used_ratio{limit="erased_keys"}') == 2e-6
