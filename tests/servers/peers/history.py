"""Reads the event history with DuckDB and compares it with the topic it was written from.

    kafka.py consume BROKERS TOPIC > records.jsonl
    history.py FOLDER records.jsonl [--source transactions] [--allowed-lateness 60] [--max-skew 300]

FOLDER is the `history` of an object store; the topic holds payments as `featuregrid produce payments` makes them. This script
decides independently which records count, by the documented lateness rule. Counts and sums of amounts are
compared by user, type and day of the event, and the offsets of every partition. The last line is JSON with `compared` and
`differing`.
"""

import argparse
import json
from collections import defaultdict
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, Iterator

import duckdb

CENT = Decimal("0.01")
Groups = dict[tuple[Any, ...], tuple[Any, ...]]


def decoded(value: str | None) -> tuple[dict[str, Any], datetime] | None:
    """The event of a record and its time, if it has both; the rest of it may be invalid."""
    try:
        event = json.loads(value or "null", parse_float=Decimal)
        return event, datetime.fromisoformat(event["metadata"]["timestamp"])
    except (ValueError, TypeError, KeyError):
        return None


def cents(amount: Any) -> Decimal:
    """Rounds to cents; a non-numeric amount counts as 0."""
    is_number = isinstance(amount, int | Decimal) and not isinstance(amount, bool)
    return Decimal(amount).quantize(CENT) if is_number else Decimal(0)


def accepted(arguments: argparse.Namespace) -> Iterator[tuple[dict[str, Any], dict[str, Any], datetime]]:
    """Records that are decodable, not in the future, and not late relative to their partition's maximum event time."""
    newest: dict[int, float] = {}
    with arguments.records.open() as lines:
        for record in map(json.loads, lines):
            found = decoded(record["value"])
            if found is None:
                continue
            event, time = found
            seconds, partition = time.timestamp(), record["partition"]
            is_late = seconds < newest.get(partition, seconds) - arguments.allowed_lateness
            if seconds - record["timestamp"] / 1000 > arguments.max_skew:
                continue
            if is_late and "featuregrid-admit" not in (record.get("headers") or {}):
                continue
            newest[partition] = max(seconds, newest.get(partition, seconds))
            yield record, event, time


def wanted(arguments: argparse.Namespace) -> Groups:
    groups: dict[tuple[Any, ...], list[Any]] = defaultdict(lambda: [0, Decimal(0)])
    offsets: dict[int, list[int]] = defaultdict(list)
    for record, event, time in accepted(arguments):
        payload = event["payload"]
        group = groups["user", payload["user_id"], payload["event_type"], time.date().isoformat()]
        group[0] += 1
        group[1] += cents(payload["properties"].get("amount"))
        offsets[record["partition"]].append(record["offset"])
    found: Groups = {key: tuple(group) for key, group in groups.items()}
    return found | {("partition", p): (len(o), min(o), max(o), sum(o)) for p, o in offsets.items()}


def found(arguments: argparse.Namespace) -> Groups:
    """The same groups, computed from the history files. Days are in UTC."""
    database = duckdb.connect()
    database.execute("SET TimeZone = 'UTC'")
    files = str(arguments.folder / "**" / "*.parquet")
    read = "FROM read_parquet(?, hive_partitioning = true) WHERE source = ?"
    users = f"""SELECT user_id, type, CAST(event_timestamp AS DATE)::VARCHAR, count(*), coalesce(sum(amount), 0)
        {read} GROUP BY ALL"""
    partitions = f'SELECT partition, count(*), min("offset"), max("offset"), sum("offset") {read} GROUP BY ALL'
    rows = database.execute(users, [files, arguments.source]).fetchall()
    groups: Groups = {("user", user, kind, day): (count, Decimal(total)) for user, kind, day, count, total in rows}
    rows = database.execute(partitions, [files, arguments.source]).fetchall()
    return groups | {("partition", partition): tuple(map(int, numbers)) for partition, *numbers in rows}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("records", type=Path)
    parser.add_argument("--source", default="transactions")
    parser.add_argument("--allowed-lateness", type=float, default=60)
    parser.add_argument("--max-skew", type=float, default=300)
    arguments = parser.parse_args()
    want, got = wanted(arguments), found(arguments)
    differing = [key for key in want.keys() | got.keys() if want.get(key) != got.get(key)]
    for key in sorted(differing, key=str)[:10]:
        print(f"{key}: want {want.get(key)}, got {got.get(key)}")
    events = sum(numbers[0] for key, numbers in got.items() if key[0] == "partition")
    print(json.dumps({"events": events, "compared": len(want.keys() | got.keys()), "differing": len(differing)}))
    raise SystemExit(bool(differing or not want))


if __name__ == "__main__":
    main()
