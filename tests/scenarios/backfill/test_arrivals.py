"""`import --arrival-column` makes an event known from its arrival in training sets."""

import warnings
from datetime import datetime

import pandas as pd
import pytest

from servers import WAIT, featuregrid, json_lines

DEFINITIONS = """project: shop
entities: { shop: { join_keys: [shop] } }
sources:
  labels: { kafka: { topic: labels }, format: json, fields: { shop: shop }, event_timestamp: ts, allowed_lateness: 8d }
feature_views:
  risk: { entity: shop, source: labels, missing: empty, features: { frauds: { count: true, window: lifetime } } }
"""
LOOKUP = """  orders: { kafka: { topic: orders }, format: json, fields: { shop: shop }, event_timestamp: ts }
  rated: { from: orders, with: { past: risk }, fields: { earlier: past.frauds } }
feature_views:
  exposure: { entity: shop, source: rated, features: { worst: { max: earlier, window: 1d } } }
"""


def day(number):
    return f"2026-03-{number:02}T10:00:00Z"


# The first event arrives last, so arrivals fall in the order of event time.
LABELS = [{"shop": "s1", "ts": day(at), "applied_at": day(arrival)} for at, arrival in [(2, 3), (4, 4), (1, 8)]]
SPINE = [{"shop": "s1", "as_of": f"2026-03-{number:02}T12:00:00Z"} for number in (1, 2, 3, 4, 8)]
AS_KNOWN, AS_HAPPENED = [0, 0, 1, 2, 3], [1, 2, 2, 3, 3]


class LabelStore:
    def __init__(self, servers, definitions=DEFINITIONS, **options):
        self.servers = servers
        self.definitions = servers.write("definitions.yaml", definitions)
        self.url = f"file://{servers.path('store')}"
        flags = ["--definitions", self.definitions, "--store", self.url, "--history-every", "1s", "--ranges", 2]
        self.node = servers.node(*flags, **options).ready()

    def add(self, rows, *flags, **options):
        file = self.servers.write_lines("labels.jsonl", rows) if isinstance(rows, list) else rows
        return self.node.command("import", "labels", file, "--until", day(10), "--complete", *flags, **options)

    def frauds(self, known="as-known", spine=SPINE, events=None):
        flags = ["--spine", self.servers.write_lines("spine.jsonl", spine), "--known", known, *WAIT]
        output = self.servers.path("out.jsonl")
        featuregrid("training-set", self.definitions, "--events", events or self.url, *flags, "-o", output)
        return [row["features"]["frauds"] for row in json_lines(output.read_text())]


def test_store_knows_each_event_from_its_arrival_like_the_file(servers, package):
    store = LabelStore(servers)
    records = [{"offset": at, "applied_at": it["applied_at"], "payload": it} for at, it in enumerate(LABELS)]
    assert store.frauds(events=servers.write_lines("records.jsonl", records)) == AS_KNOWN

    frame = pd.DataFrame(LABELS).rename(columns={"applied_at": "seen"})
    frame.to_csv(csv := servers.path("labels.csv"), index=False)
    frame.assign(seen=pd.to_datetime(frame.seen)).to_parquet(parquet := servers.path("labels.parquet"))
    for rows, column in [(records, "applied_at"), (LABELS, "applied_at"), (csv, "seen"), (parquet, "seen")]:
        assert "is ignored" not in store.add(rows, "--arrival-column", column).stderr
        assert store.frauds() == AS_KNOWN
    assert store.frauds("as-happened") == AS_HAPPENED
    assert store.frauds(spine=[row | {"token": {"labels": {"0": 0}}} for row in SPINE]) == AS_HAPPENED
    assert store.node.json("get", "risk", "shop=s1")[0]["features"] == {"frauds": 3}

    with package.Client(store.node.address, timeout=120) as client, warnings.catch_warnings(action="ignore"):
        local = frame.assign(seen=[datetime(2026, 3, number, 19) for number in (3, 4, 8)])
        client.import_events("labels", local, until=day(10), complete=True, arrival_column="seen", zone="Asia/Tokyo")
    assert store.frauds() == AS_KNOWN


def test_ignored_applied_at_gives_a_warning(servers):
    store = LabelStore(servers)
    pd.DataFrame(LABELS).to_csv(csv := servers.path("labels.csv"), index=False)
    for rows in (LABELS, csv):
        assert "add `--arrival-column applied_at`" in store.add(rows).stderr
    assert store.frauds() == AS_HAPPENED


@pytest.mark.parametrize("arrival, cause", [(None, "is missing"), (1772359200, "before 1980")])
def test_row_without_a_usable_arrival_is_invalid(servers, arrival, cause):
    store, rows = LabelStore(servers), [*LABELS, LABELS[0] | {"applied_at": arrival}]
    done = store.add(rows, "--arrival-column", "applied_at", check=False)
    assert done.returncode == 1 and "labels.jsonl:4: its arrival time `applied_at`" in done.stderr
    assert cause in done.stderr
    assert "invalid 1" in store.add(rows, "--arrival-column", "applied_at", "--skip-invalid").stdout


def test_erasure_keeps_the_arrivals_of_other_rows(servers):
    store = LabelStore(servers)
    store.add([*LABELS, LABELS[0] | {"shop": "s2"}], "--arrival-column", "applied_at")
    store.node.command("erase", "shop=s2", "--timeout", WAIT[1])
    assert store.frauds(spine=[*SPINE, SPINE[-1] | {"shop": "s2"}]) == [*AS_KNOWN, 0]


def test_lookup_of_the_source_gives_a_warning(servers):
    store = LabelStore(servers, DEFINITIONS.replace("feature_views:\n", LOOKUP))
    assert "`rated` looks up `risk`" in store.add(LABELS, "--arrival-column", "applied_at", "--dry-run").stderr


def test_arrivals_need_level_five(servers):
    done = LabelStore(servers, level=4).add(LABELS, "--arrival-column", "applied_at", check=False)
    assert done.returncode == 1 and "`featuregrid upgrade`" in done.stderr
