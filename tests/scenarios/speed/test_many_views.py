"""What one view costs among many views of its entity, and how the metrics show that."""

import json
import re

from kafka_topics import millis
from servers import WAIT, until

VIEWS = 40
USERS = 100
EVENTS_OF_USER = 30
RELOADED = "featuregrid_reloaded_entities_total"
EVICTED = 'featuregrid_actors{state="passivated"}'
DISK_READS = 'featuregrid_stage_seconds_count{stage="activate"}'
FEATURES = {
    "n": {"count": True, "windows": ["1h", "24h", "7d"]},
    "total": {"sum": "amount", "windows": ["1h", "24h", "7d"]},
    "notes": {"distinct_count": "note", "window": "24h"},
}


def start(servers, *flags):
    fields = {
        "user_id": "user_id",
        "amount": {"path": "amount", "type": "int"},
        "note": {"path": "note", "type": "text"},
    }
    definitions = {
        "version": 2,
        "project": "shop",
        "entities": {"user": {"join_keys": ["user_id"]}},
        "sources": {"payments": {"fields": fields, "event_timestamp": "ts"}},
        "feature_views": {
            f"v{number}": {"entity": "user", "source": "payments", "where": f"amount >= {number}", "features": FEATURES}
            for number in range(VIEWS)
        },
    }
    node = servers.node(
        "--definitions", servers.write("a.yaml", json.dumps(definitions)), "--ranges", 4, *flags
    ).ready()
    now = millis()
    events = (
        {"user_id": f"u{user}", "amount": 2 * nth, "note": f"note {nth}", "ts": now - 1000 * (EVENTS_OF_USER - nth)}
        for nth in range(EVENTS_OF_USER)
        for user in range(USERS)
    )
    node.command("push", "payments", "--events", servers.write_lines("events.jsonl", events))
    return node


def counts(node, view, users):
    return node.online_features([f"v{view}:n_24h"], {"user_id": [f"u{user}" for user in users]})[0]


def test_read_of_one_view_rarely_reloads_an_evicted_entity(servers):
    node = start(servers, "--memory-budget", "2MiB", "--snapshot-interval", "1h")
    until("most entities are evicted", lambda: node.metric(EVICTED) > VIEWS * USERS / 2)
    before = node.metric(RELOADED)
    for user in range(USERS):
        assert counts(node, 20, [user]) == [20]
    assert counts(node, 0, range(USERS)) == [EVENTS_OF_USER] * USERS
    assert node.metric(RELOADED) - before <= 2 * USERS / VIEWS

    # An entity that is read often returns to memory. The eviction that makes room for it may pick it once more.
    before = node.metric(DISK_READS)
    for user in range(3):
        for _ in range(5 * VIEWS):
            assert counts(node, 2, [user]) == [EVENTS_OF_USER - 1]
    assert 0 < node.metric(DISK_READS) - before <= 3 * 3 * VIEWS


def test_metrics_have_the_cpu_time_of_each_view_and_the_duration_of_snapshots(servers):
    node = start(servers)
    for _ in range(200):
        counts(node, 3, range(USERS))
    node.command("snapshot", "wait", *WAIT)

    series = r'^featuregrid_view_cpu_seconds_total\{view="(\w+)",work="(\w+)"\} (\S+)'
    page = node.http("/metrics")[1]
    seconds = {(view, work): float(value) for view, work, value in re.findall(series, page, re.MULTILINE)}
    assert len(seconds) == 2 * VIEWS
    assert [view for (view, work), value in seconds.items() if work == "read" and value > 0] == ["v3"]
    assert sum(value > 0 for (_, work), value in seconds.items() if work == "ingest") > VIEWS / 2
    assert node.metric("featuregrid_snapshot_seconds_count") >= 4
    assert node.metric("featuregrid_snapshot_seconds_sum") > 0
