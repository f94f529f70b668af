"""`import` adds the events before a time from files."""

import csv
import gzip
import json
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from file_tables import HEAD
from past_payments import DAY, FIELDS, LONG, RECENT, PastPayments, iso, refused, view, write_history
from servers import WAIT, featuregrid, json_lines, until


def write_parquet(path, events):
    pq.write_table(pa.Table.from_pylist([it | {"at": datetime.fromisoformat(it["at"])} for it in events]), path)


def write_csv(path, events):
    with open(path, "w") as file:
        writer = csv.DictWriter(file, events[0], delimiter=";")
        writer.writeheader()
        writer.writerows(events)


def write_json(path, events):
    path.write_bytes(gzip.compress("".join(json.dumps(it) + "\n" for it in events).encode(), 1))


def export(folder, events, write, ending):
    folder.mkdir(parents=True)
    for part in range(4):
        write(folder / f"part-{part}.{ending}", events[part::4])
    return folder


def test_files_and_topic_count_each_event_once(servers, kafka, s3, report):
    payments = PastPayments(servers, 73_000, 365)
    views = {"users": view(LONG)}
    file = payments.file(views)
    payments.topic(kafka, payments.between(payments.ago(7)))
    cluster = node, *_ = payments.cluster(kafka, s3, file)
    write_history(cluster)
    exported = payments.between(end=payments.ago(4))
    payments.random.shuffle(exported)
    seam = payments.between(payments.ago(5))[0]["at"]
    after_until = sum(it["at"] >= seam for it in exported)
    export(s3.files / "exports/payments", exported, write_parquet, "parquet")
    inputs = [
        [f"{s3.url}/exports/payments/"],
        [export(servers.path("csv"), exported, write_csv, "csv")],
        [export(servers.path("json"), exported, write_json, "jsonl.gz"), "--memory", "16MiB"],
    ]
    rows = [{"user": f"k{number % 500}", "as_of": iso(payments.ago(10 - number / 100))} for number in range(1_000)]
    spine = servers.write_lines("spine.jsonl", rows)
    output = servers.path("training.jsonl")

    def trained(definitions, events):
        featuregrid(
            "training-set", definitions, "--events", events, "--spine", spine, "-o", output, "--known", "as-happened"
        )
        return json_lines(output.read_text())

    all_events = servers.write_lines("all.jsonl", payments.events)
    expected = trained(file, all_events)
    tip = {"tip": {"path": "tip", "type": "int"}}
    tips = payments.file({"users": view(LONG | {"tips": {"sum": "tip", "window": "lifetime"}})}, fields=FIELDS | tip)
    for kind, files in zip(("parquet", "csv", "json"), inputs, strict=True):
        command = ["import", "payments", *files, "--until", seam]
        began = time.monotonic()
        done = node.json(*command)[-1]
        report(**{f"{kind}_seconds": round(time.monotonic() - began, 1)})
        counts = [done[name] for name in ("rows", "imported", "after_until", "invalid")]
        assert counts == [len(exported), len(exported) - after_until, after_until, 0]
        assert done["last_hour"]["files"] == done["last_hour"]["topic"] > 0
        assert payments.differing(cluster, file) == 0
        assert trained(file, payments.store) == expected
        assert "already in effect" in node.command(*command).stdout
        assert node.status()["control_index"] == done["control_index"]

        node.command("apply", tips)
        assert payments.differing(cluster[:1], tips) == 0
        node.command("apply", file, *WAIT)
    assert trained(tips, payments.store) == trained(tips, all_events)

    replies = [{"user": f"k{key}"} | node.json("get", "users", f"user=k{key}")[0] for key in range(20)]
    rows = [{"user": it["user"], "as_of": it["effective_instant"], "tokens": it["tokens"]} for it in replies]
    served = [
        "--spine",
        servers.write_lines("served.jsonl", rows),
        "--compare",
        servers.write_lines("all.jsonl", replies),
    ]
    featuregrid("training-set", file, "--events", payments.store, *served, "-o", output)


@pytest.mark.quick
def test_node_without_kafka_and_store_imports_and_backfills(servers):
    payments = PastPayments(servers, 3_000, 200)
    views = {"users": view(LONG)}
    file = payments.file(views)
    node = servers.node("--definitions", file, "--ranges", 4).ready()
    for event in payments.events[-3:]:
        node.command("push", "payments", json.dumps(event))
    old = servers.write_lines("old.jsonl", payments.events[:-2])
    dry = node.json("import", "payments", old, "--dry-run")[-1]
    assert dry["safe_after"] is None and node.status()["control_index"] == 0
    printed = node.command("import", "payments", old, "--until", dry["safe_until"]).stdout
    assert f"rows {dry['rows']} = imported {dry['rows']} + after_until 0 + invalid 0" in printed
    assert payments.differing([node], file) == 0

    # An edited file is backfilled at the start, and an old one undoes nothing.
    node.kill()
    views["merchants"] = view({"revenue": LONG["spend"]}, "merchant")
    shutil.copy(payments.file(views), file)
    node.start().ready()
    until("the new view answers", lambda: len(node.status()["views"]) == 2)
    assert payments.differing([node], file) == 0
    views["refunds"] = view({"refunded": LONG["spend"]}, where="kind == 'refund'")
    node.command("apply", more := payments.file(views))
    node.kill()
    assert payments.differing([node.start().ready()], more) == 0

    # A second import replaces the first. Without --complete, the windows that have lost events would be flagged.
    half = servers.write_lines("half.jsonl", payments.events[1_500:-2])
    node.command("import", "payments", half, "--until", dry["safe_until"], "--complete")
    assert payments.differing([node], more, events=payments.events[1_500:]) == 0


def test_bad_input_is_refused_and_changes_nothing(servers):
    payments = PastPayments(servers, 300, 30)
    events = payments.events
    node = servers.node("--definitions", payments.file({"users": view(LONG)}), "--ranges", 4).ready()
    for event in events[-20::5]:
        node.command("push", "payments", json.dumps(event))
    good = servers.write_lines("good.jsonl", events)
    seam = ["--until", events[-10]["at"]]

    def file(name, write, rows):
        write(path := servers.path(name), rows)
        return path

    damaged = file("damaged.parquet", write_parquet, events)
    damaged.write_bytes(damaged.read_bytes()[:-100])
    timeless = file("timeless.csv", write_csv, [*events[:2], events[2] | {"at": ""}, *events[3:]])
    early = servers.write_lines("early.jsonl", events[:100])
    for arguments, words in [
        (["orders", good, *seam], "no source `orders`; available: payments"),
        (["payments", good], "--until is missing"),
        (["payments", good, "--until", "soon"], "--until"),
        (["payments", good, "--until", iso(time.time() + DAY)], "in the future"),
        (["payments", good, "--until", iso(payments.ago(40))], "no row is before"),
        (["payments", servers.write("empty.jsonl", ""), *seam], "no rows"),
        (["payments", servers.path("absent.csv"), *seam], "absent.csv"),
        (["payments", damaged, *seam], "damaged.parquet"),
        (["payments", file("few.csv", write_csv, [{"id": 1, "user": "k1", "at": seam[1]}]), *seam], "is missing"),
        (["payments", servers.write_lines("old.jsonl", [events[0] | {"at": "1970-01-21T00:00:00Z"}]), *seam], "1980"),
        (["payments", timeless, *seam], "timeless.csv:4"),
        (["payments", early, *seam], f"from {events[99]['at']} to {seam[1]}"),
    ]:
        assert words in refused(node, "import", *arguments)
    assert "no view `nobody`" in refused(node, "apply", payments.file({"users": view(LONG)}), "--rebuild", "nobody")
    assert node.status()["control_index"] == 0

    assert node.json("import", "payments", timeless, *seam, "--skip-invalid")[-1]["invalid"] == 1
    node.command("import", "payments", early, *seam, "--allow-gap")
    assert payments.partial(node, ["users"]) == set(LONG) - set(RECENT)


def test_import_without_until_is_refused_if_a_record_arrives_while_it_reads(servers):
    payments = PastPayments(servers, 300, 30)
    node = servers.node("--definitions", payments.file({"users": view(LONG)}), "--ranges", 4).ready()
    os.mkfifo(pipe := servers.path("events.jsonl"))
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(node.command, "import", "payments", pipe, check=False)
        # The pipe opens when the command has found the topic empty.
        with open(pipe, "w") as file:
            node.command("push", "payments", json.dumps(payments.events[100]))
            file.writelines(json.dumps(it) + "\n" for it in payments.events[:100] + payments.events[101:])
        assert "--until is missing" in done.result().stderr
    assert node.status()["control_index"] == 0


def test_flat_rows_that_share_an_id_are_refused(servers):
    payments = PastPayments(servers, 10, 1)
    fields = {"user": "rows.user", "merchant": "rows.merchant", "amount": {"path": "rows.amount", "type": "int"}}
    file = payments.file({"users": view(LONG)}, explode="rows", fields=fields)
    node = servers.node("--definitions", file, "--ranges", 4).ready()
    write_csv(flat := servers.path("flat.csv"), [event | {"id": "b1"} for event in payments.events])
    message = refused(node, "import", "payments", flat, "--until", iso(payments.as_of))
    assert "flat.csv:3" in message and "`b1`" in message


def test_event_history_of_another_cluster_is_imported(servers, kafka, s3):
    payments = PastPayments(servers, 2_000, 40)
    payments.topic(kafka)
    file = payments.file({"users": view(LONG)})
    write_history(payments.cluster(kafka, s3, file, size=1))
    node = servers.node("--definitions", file, "--ranges", 4).ready()
    node.command("import", "payments", f"{payments.store}/history/source=payments/", "--until", iso(payments.as_of))
    assert payments.differing([node], file) == 0


def test_only_a_topic_with_events_gives_the_warning_about_delayed_ones(servers):
    node = servers.node("--definitions", servers.write("definitions.yaml", HEAD), "--ranges", 2).ready()
    past = servers.write_lines("past.jsonl", [{"k": "a", "ts": iso(time.time() - 3600)}])
    command = ["import", "s", past, "--complete", "--until", iso(time.time() - 60), "--dry-run"]
    assert "beyond --until" not in (done := node.command(*command)).stdout + done.stderr

    node.command("push", "s", json.dumps({"k": "a", "ts": iso(time.time())}))
    node.digest()
    assert "beyond --until" in (done := node.command(*command)).stdout + done.stderr
