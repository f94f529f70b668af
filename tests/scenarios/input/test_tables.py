"""The same events, newest first, in every file format. The expected values are computed here."""

import datetime
import json
import random
from collections import defaultdict
from decimal import Decimal

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq

from forms import sizes
from servers import featuregrid

DEFINITIONS = """project: shop
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, country: country, online: online, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, window: 1h }
      abroad: { count: true, window: lifetime, where: online && country != "DE" }
      latest: { last: amount, window: lifetime }
"""
START = 1_772_668_800_000
HOUR = 3_600_000
USERS = 100


def make_events(count):
    """Events of one day, newest first. One in a hundred repeats the id of an earlier one."""
    chance = random.Random(9)
    events = []
    for number, ts in enumerate(sorted(chance.sample(range(START, START + 24 * HOUR), count))):
        identity = events[-1] if number % 100 == 99 else {"id": number, "user_id": chance.randrange(USERS)}
        values = {
            "country": chance.choice(["DE", "FR", "São Tomé"]),
            "online": chance.random() < 0.5,
            "amount": chance.randrange(10**5) / 100,
        }
        events.append(identity | values | {"ts": ts})
    return events[::-1]


def make_spine():
    rows = [(user, START + hour * HOUR) for user in range(USERS) for hour in (24, 7, 15)]
    spine = pd.DataFrame(rows, columns=["user_id", "as_of"])
    spine["day"] = datetime.date(2026, 3, 5)
    spine["items"] = [list(range(row % 3)) for row in spine.index]
    spine["hash"] = pd.Series([2**64 - 1 - row for row in spine.index], dtype="uint64")
    spine["nothing"] = None
    spine["clicks"] = pd.Series([row or None for row in spine.index], dtype="Int64")
    return spine


def expected_rows(events, spine):
    by_user = defaultdict(list)
    for event in {event["id"]: event for event in events}.values():
        by_user[event["user_id"]].append(event | {"amount": Decimal(str(event["amount"]))})
    for user, as_of in zip(spine.user_id, spine.as_of, strict=True):
        past = [event for event in by_user[user] if event["ts"] < as_of]
        spend = sum(event["amount"] for event in past if event["ts"] >= as_of - HOUR)
        abroad = sum(event["online"] and event["country"] != "DE" for event in past)
        yield [spend, abroad, past[0]["amount"]] if past else [None] * 3


def forms(servers, events):
    """Yields the arguments of `--events`."""
    frame = pd.DataFrame(events)
    table = frame.to_csv(index=False)
    yield servers.write("events.jsonl", "\n".join(map(json.dumps, events))), "--order=time"
    yield (servers.write("events.json", json.dumps(events, indent=1)),)
    yield (servers.write("events.csv", table),)
    records = (
        {
            "topic": "payments",
            "partition": 0,
            "offset": at,
            "ts": event["ts"],
            "key": None,
            "payload": json.dumps(event),
        }
        for at, event in enumerate(events)
    )
    yield servers.write("kcat.json", "\n".join(map(json.dumps, records))), "--order=time"
    for codec, ending in (("gzip", "gz"), ("lz4", "lz4"), ("brotli", "br"), ("zstd", "zst")):
        with pa.output_stream(path := servers.path(f"events.csv.{ending}"), compression=codec) as stream:
            stream.write(table.encode())
        yield (path,)
        frame.rename(columns=str.upper).to_parquet(
            folder := servers.path(codec), partition_cols=["COUNTRY", "ONLINE"], compression=codec
        )
        (folder / "_SUCCESS").touch()
        yield (folder,)
    # Too little for the events of all keys.
    yield folder, f"--memory={200 + len(events) // 12}KiB"


@sizes("count", 20_000, soak=100_000)
def test_every_file_format_gives_the_same_table_and_labels_keep_their_types(servers, count):
    events = make_events(count)
    spine = make_spine()
    expected = list(expected_rows(events, spine))
    spine.to_parquet(labels := servers.path("labels.parquet"))
    original = pq.read_table(labels)
    definitions = servers.write("definitions.yaml", DEFINITIONS)
    command = ["training-set", definitions, "--known=as-happened", "--report=json", "--spine", labels]
    for form in forms(servers, events):
        output = servers.path("table.parquet")
        report = json.loads(featuregrid(*command, "-o", output, "--events", *form).stdout)
        assert report["records"] == len(events) and not report["warnings"], (form, report)
        table = pq.read_table(output)
        assert [list(row.values()) for row in table.select(["spend", "abroad", "latest"]).to_pylist()] == expected, form
        types = pd.read_parquet(output).dtypes
        assert all(types[name] == spine.dtypes[name] and table[name].equals(original[name]) for name in spine), form
    assert report["spilled_bytes"] > 0, "the last form goes through the disk"
