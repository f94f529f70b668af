"""What one node without Kafka makes of its files, of damaged ones, and of those of the last release."""

import json
import shutil

import duckdb
import pyarrow.parquet as pq
import pytest

import mock_http
from console_shop import ANY_PORT, console_of, fetch
from erasure_shop import COMPLETION, EXAMPLE, INTERVALS, NOT_FOUND, PLACES, SINK_FILES, VIEWS, ErasureShop, arguments
from list_shop import merged
from servers import LAST_RELEASE, RELEASE_0_2, ROOT, WAIT, featuregrid, json_lines, result_of, until
from shop_tables import read
from stored_texts import files_with

PENDING = "featuregrid_erasure_pending_seconds"
REFUSED_SINK = "sinks: { pages: { trigger: event, features: [spend], http: { connection: pager } } }"
POSITION_AND_TIMES = ["partition", "offset", "event_timestamp", "log_timestamp", "applied_at"]


def parquet_files(folder):
    return {file: (pq.read_metadata(file), pq.ParquetFile(file).read()) for file in folder.rglob("*.parquet")}


def assert_only_person_removed(files, person):
    """`files` is the result of `parquet_files` before the erasure."""
    assert any(person in table["user_id"].to_pylist() for _, table in files.values())
    for file, (footer, before) in files.items():
        after = pq.ParquetFile(file).read()
        assert pq.read_metadata(file).metadata == footer.metadata
        assert pq.read_metadata(file).schema.equals(footer.schema)
        assert len(duckdb.read_parquet(str(file)).fetchall()) == len(after)
        rows = after.to_pylist()
        if "history" in file.parts:
            assert after.select(POSITION_AND_TIMES) == before.select(POSITION_AND_TIMES)
            remaining = {name for row in rows if not row["user_id"] for name in row if row[name]}
            assert remaining <= {*POSITION_AND_TIMES, "headers"}
            rows = [row for row in rows if row["user_id"]]
        assert rows == [row for row in before.to_pylist() if row["user_id"] != person]


@pytest.mark.quick
def test_single_node_erases_a_person(servers):
    shop = ErasureShop(servers)
    person, others = shop.fill(), shop.of_others()
    shop.await_stored(person, *PLACES, "/log.redb")
    assert shop.verify(person)["found"]
    shop.erase(person)
    shop.assert_not_found(person)
    shop.assert_erased(person, others)


def test_files_tokens_and_copies_keep_all_but_the_person(servers):
    env = {"FEATUREGRID_CONNECTIONS__PAGER__URL": mock_http.serve(servers, lambda *_: (400, {}, b""))}
    shop = ErasureShop(servers, merged(EXAMPLE, REFUSED_SINK), env=env)
    node = shop.node
    person = shop.fill()
    replies = [node.json("get", "spend", key)[0] for key in arguments(*shop.users)]
    shop.fill()
    until("the sink has sent all", lambda: len(node.json("dlq", "ls", "--sink", "pages")) == len(shop.payments))
    shop.await_stored(person, *PLACES, SINK_FILES, "/sink-dead/", "/log.redb")
    findings = shop.verify(person)
    for place in (
        "part/",
        "source=payments",
        "source=visits",
        "sinks/",
        "sink-dead/",
        "spend",
        "dead letters",
        ": log",
    ):
        assert any(place in it["place"] and it["count"] > 0 for it in findings["found"]), place
    assert all(word in str(findings["not_changed"]).lower() for word in ("topic", "redis", "files", "versions"))
    others, files, dead_letters = shop.of_others(), parquet_files(shop.objects), node.json("dlq", "ls")
    copy = servers.path("copy")
    featuregrid("store", "copy", shop.store, f"file://{copy}")

    shop.erase(person)
    shop.assert_erased(person, others)
    assert_only_person_removed(files, person)
    assert node.metric("featuregrid_erased_records_total") > 0
    assert len(node.json("dlq", "ls")) == len(dead_letters) - 2
    assert len(node.json("dlq", "ls", "--sink", "pages")) == sum(it["user_id"] != person for it in shop.payments)

    served = servers.write_lines("replies.jsonl", replies)
    flags = ["--spine", served, "--views", "spend", "--compare", served, "-o", servers.path("set.jsonl")]
    assert files_with(person, copy)
    featuregrid("store", "copy", shop.store, f"file://{copy}")
    assert files_with(person, copy) == []
    for store in (shop.store, f"file://{copy}"):
        result = result_of("training-set", shop.file, "--events", store, *flags)
        assert (result["compared"], result["differing"]) == (len(replies), 0)


def test_node_that_is_killed_while_it_replaces_its_files_loses_nothing_else(servers):
    shop = ErasureShop(servers, env={"FEATUREGRID_CRASH_AT": "during_erasure_cleanup:1"})
    node, person, others = shop.node, shop.fill(), shop.of_others()
    node.command("erase", *arguments(person), check=False)
    until("the node is killed", lambda: not node.is_alive())
    assert "killed at during_erasure_cleanup" in node.log()
    node.env.clear()
    node.start().ready()
    shop.assert_erased(person, others)
    assert len(node.json("dlq", "ls")) == 2


def test_damaged_history_file_keeps_the_erasure_pending_in_status_metric_and_console(servers):
    shop = ErasureShop(servers, VIEWS, *ANY_PORT)
    node, person = shop.node, shop.fill()
    shop.await_stored(person, *PLACES)
    assert f"\n{PENDING} 0" in node.http("/metrics")[1]
    file = shop.objects / files_with(person, shop.objects / "history")[0]
    name, whole = str(file.relative_to(shop.objects)), file.read_bytes()
    file.write_bytes(whole[:20] + bytes([whole[20] ^ 1]) + whole[21:])

    index = shop.erase(person)["control_index"]
    shop.assert_not_found(person)
    until("the file is named", lambda: name in str(shop.status()["erasures"][0]["problems"]))
    until("all else is done", lambda: shop.status()["erasures"][0]["pending"] == ["objects"])
    status = shop.status("--wait", "1s")
    expected = {"control_index": index, "keys": 1, "complete": False, "absent_nodes": []}
    assert not status["complete"] and expected.items() <= status["erasures"][0].items()
    for command, code in ((["status"], 3), (["verify", *arguments(person)], 1)):
        done = node.command("erase", *command, check=False)
        assert done.returncode == code and name in done.stdout + done.stderr
    until("the metric has the age", lambda: node.metric(PENDING) > 0)
    page = fetch(console_of(node)).text
    assert f"Erasure {index} " in page and "objects" in page and person not in page

    file.write_bytes(whole)
    # A new erasure ends the pause after a failed pass.
    shop.erase(person)
    shop.assert_nothing_stored(person)
    until("the metric is 0", lambda: node.metric(PENDING) == 0)


@pytest.mark.parametrize("archive", ["log.tar.xz", "data.tar.xz"], ids=["bucket", "data folder"])
@pytest.mark.parametrize("release", [RELEASE_0_2, LAST_RELEASE])
def test_person_leaves_what_an_earlier_release_has_stored(servers, release, archive):
    golden = ROOT / "tests/data/golden" / release
    has_bucket = archive == "log.tar.xz"
    store = shutil.copytree(golden / "bucket", servers.path("store"))
    flags = [*INTERVALS, *(["--store", f"file://{store}"] if has_bucket else [])]
    definitions = golden / "definitions.yaml"
    node = servers.node(
        "--definitions", definitions, *flags, prepare=lambda it: shutil.unpack_archive(golden / archive, it)
    )
    node.ready().command("upgrade", *WAIT)
    folders = [node.data, *([store] if has_bucket else [])]
    # Without the quotes, so short a key occurs by chance.
    in_payload = json.dumps("u0")
    files = parquet_files(store)
    assert all(files_with(in_payload, it) for it in folders)

    node.command("erase", "user_id=u0")
    node.command("erase", "status", *COMPLETION)
    node.command("erase", "verify", "user_id=u0")
    assert files_with(in_payload, *folders) == []
    assert set(read(node, "spend", user_id="u0").values()) == {NOT_FOUND}
    for recorded in json_lines((golden / "bucket.jsonl").read_text()):
        if recorded["command"].startswith("get") and "u0" not in recorded["command"]:
            assert node.json(*recorded["command"].split())[0]["features"] == recorded["reply"]["features"]
    if has_bucket:
        assert_only_person_removed(files, "u0")
        featuregrid("snapshot", "verify", "--store", f"file://{store}")
        flags = ["--spine", golden / "spine.jsonl", "--known", "as-happened", "-o", output := servers.path("set.jsonl")]
        featuregrid("training-set", definitions, "--events", f"file://{store}", *flags)
        erased, *others = json_lines(output.read_text())
        assert set(erased["status"].values()) == {NOT_FOUND}
        assert others == json_lines((golden / "training.jsonl").read_text())[1:]
