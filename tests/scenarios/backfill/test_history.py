"""Backfills, imports and training sets over an event history that has empty, damaged, lost or deleted files."""

import json
import time

import duckdb
import pyarrow.parquet as pq
import pytest

from kafka_topics import Topic
from past_payments import iso, refused
from servers import PROGRAM, WAIT, until
from shop_tables import EXAMPLE, Exports, sync
from stored_history import DAY, MORE, StoredHistory, event, row, text


def produce(topic, amount, age):
    topic.produce([{"value": json.dumps(event(amount, age)), "timestamp": int((time.time() - age) * 1000)}])


def old_export(servers):
    """The arguments of an import that ends before all events of the log."""
    return [
        "import",
        "s",
        servers.write_lines("past.jsonl", [event(5000, 9 * DAY)]),
        "--until",
        iso(time.time() - 8 * DAY),
    ]


def test_empty_files_of_quiet_midnights_are_no_gap(servers, kafka):
    produce(topic := Topic(kafka, name="s"), 100, 2 * DAY)
    history = StoredHistory(servers, "--brokers", kafka.address)
    for files, (amount, age) in {1: (20, DAY), 3: (3, 1)}.items():
        until("the files are written", lambda: len(history.files()) == files)  # noqa: B023
        produce(topic, amount, age)
    until("the files are written", lambda: len(history.files()) == 5)
    assert [pq.read_metadata(it).num_rows for it in history.files()] == [1, 0, 1, 0, 1]

    topic.delete_records(1)
    history.node.command("apply", servers.write("more.yaml", text(MORE)))
    assert history.served("largest") == 100
    history.node.command(*old_export(servers))
    assert [history.served()] == history.train([row()]).values() == [5123]


@pytest.mark.parametrize("place", ["payload", "footer"])
def test_flipped_bit_is_named(servers, place):
    history = StoredHistory(servers)
    history.push(48152, 1)
    victim = history.files()[0]
    content = bytearray(whole := victim.read_bytes())
    # The payload is compressed, so a search may not find its text.
    metadata = pq.read_metadata(victim)
    chunk = metadata.row_group(0).column(metadata.schema.names.index("payload"))
    ends = {
        "payload": (chunk.dictionary_page_offset or chunk.data_page_offset) + chunk.total_compressed_size,
        "footer": content.index(marker := b'"events":1') + len(marker),
    }
    content[ends[place] - 1] ^= 1
    victim.write_bytes(content)

    damage = f"{victim.name} is damaged"
    more = servers.write("more.yaml", text(MORE))
    assert damage in refused(history.node, "apply", more)
    trained = history.train([row()])
    assert trained.code == 1 and damage in trained.messages and "restore it" in trained.messages
    assert "its checksum is wrong" in trained.messages
    victim.write_bytes(whole)
    history.node.command("apply", more)
    assert (history.served("largest"), history.train([row()]).values()) == (48152, [48153])


def test_other_tools_read_and_rewrite_files_with_checksums(servers):
    history = StoredHistory(servers)
    history.push(1, 20)
    assert duckdb.sql(f"SELECT sum(amount) FROM '{history.store}/history/**/*.parquet'").fetchall() == [(21,)]
    # As docs/operate/personal-data.md describes it.
    file = pq.ParquetFile(victim := history.files()[0])
    metadata = {"featuregrid": file.metadata.metadata[b"featuregrid"]}
    pq.write_table(file.read().slice(0, 0).replace_schema_metadata(metadata), victim)
    assert history.train([row()]).values() == [20]


def test_releases_with_and_without_checksums_read_each_other(servers, release_0_2):
    history = StoredHistory(servers, program=release_0_2)
    node = history.node
    history.push(1)
    for program, amount in ((PROGRAM, 20), (release_0_2, 300)):
        node.stop()
        node.program = program
        node.start().ready()
        history.push(amount)
    assert [b"FGCHECK1" in it.read_bytes() for it in history.files()] == [False, True, False]
    assert history.train([row()]).values() == history.train([row()], program=release_0_2).values() == [321]
    node.command("apply", history.definitions, "--rebuild", "v")
    assert history.served() == 321


@pytest.mark.parametrize("lost, rest", [(0, 320), (1, 301), (2, 21)], ids=["first", "middle", "last"])
def test_lost_file_is_named_and_may_be_skipped(servers, lost, rest):
    history = StoredHistory(servers)
    history.push(1, 20, 300)
    assert history.train(spine := [row()]).values() == [321]
    (victim := history.files()[lost]).unlink()

    more = servers.write("more.yaml", text(MORE))
    failed = history.train(spine)
    assert failed.code == 1
    for message in (failed.messages, refused(history.node, "apply", more), refused(history.node, *old_export(servers))):
        assert f"{victim.relative_to(history.store)} is gone" in message and "--allow-gap" in message

    trained = history.train(spine, "--allow-gap")
    assert (trained.values(), trained.partial()) == ([rest], [{"spend", "recent"}]) and victim.name in trained.messages
    # The embedded log still has all events.
    history.node.command("apply", more, "--allow-gap")
    assert history.served("largest") == 300


def test_history_of_a_table_begins_at_offset_zero(servers):
    Exports(servers)
    history = StoredHistory(servers, definitions=EXAMPLE)
    sync(history.node)
    spine = [{"merchant_id": "m7", "as_of": iso(time.time())}]
    assert history.train(spine).values("category") == ["food"]
    history.node.stop()
    (history.store / "begin/history").unlink()
    (victim := history.files("merchants")[0]).unlink()
    trained = history.train(spine, wait=[])
    assert trained.code == 1 and f"{victim.name} is gone" in trained.messages


def test_trimmed_history_has_partial_coverage_and_is_no_loss(servers, kafka):
    topic = Topic(kafka, name="s")
    for amount, age in ((1, 5 * DAY), (20, 4 * DAY), (300, 1)):
        produce(topic, amount, age)
    history = StoredHistory(servers, "--brokers", kafka.address, "--history-keep", "2d")
    trained = until("old files are deleted", lambda: (it := history.train([row()])).values() == [300] and it)
    assert trained.partial() == [{"spend"}] and "history.keep" in trained.messages and history.served() == 321

    topic.delete_records(1)
    [*_, applied] = history.node.json("apply", servers.write("more.yaml", text(MORE)))
    assert [it["feature"] for it in applied["partial_features"]] == ["largest"]
    (victim := history.files()[0]).unlink()
    assert f"{victim.name} is gone" in history.train([row()]).messages


@pytest.mark.parametrize("was_on", [False, True], ids=["late", "interrupted"])
def test_events_that_the_history_never_got_give_partial_coverage(servers, kafka, was_on):
    produce(topic := Topic(kafka, name="s"), 1, 4 * 3600)
    history = StoredHistory(servers, "--brokers", kafka.address, every="1s" if was_on else "off")
    node = history.node

    def restart(every):
        node.command("snapshot", "wait", *WAIT)
        node.stop()
        if every != "off":
            topic.delete_records(1)
        node.flags[node.flags.index("--history-every") + 1] = every
        node.start().ready()

    if was_on:
        until("the file is written", history.files)
        restart("off")
    produce(topic, 20, 3 * 3600)
    until("the event counts", lambda: node.total("records") == 2)
    restart("1s")
    known = 1 if was_on else None
    for amount in (0, 300):
        if amount:
            produce(topic, amount, 1)
            until("the event counts", lambda: history.served() == 321)
            known = (known or 0) + amount
        trained = history.train([row()], "--known", "as-happened")
        assert trained.values() == [known] and "partial_coverage" in trained.messages
        assert trained.partial() == [{"spend"}]
