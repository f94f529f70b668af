"""Tables, imports, training sets and `init` agree on which files of a folder count, on a disk and in a bucket."""

import json
import os
from urllib.parse import parse_qsl, urlsplit

import pytest

import mock_http
from file_tables import BY_DAY, HEAD, FileTable, hours, table
from servers import WAIT, featuregrid, json_lines, run, until
from shop_tables import Exports, day

THEN = hours(-1)
QUERY = "0a1b2c3d-0000-4000-8000-123456789abc"


def rows(*keys):
    return "".join(json.dumps({"k": key, "v": 1, "ts": THEN}) + "\n" for key in keys)


def counted(servers, events, spine=None, **options):
    """The events of u1 and of `dead`, or the error."""
    spine = spine or servers.write_lines("spine.jsonl", [{"k": key, "as_of": hours(0)} for key in ("u1", "dead")])
    done = featuregrid("eval", servers.write("events.yaml", HEAD), "--events", events, "--spine", spine, **options)
    return done.stderr if done.returncode else [row["features"]["n"] or 0 for row in json_lines(done.stdout)]


# In each, only one row of u1 counts.
COMMITTED = {
    "stream": {
        "t/d=1/part-1": rows("u1"),
        "t/d=1/part-2": rows("u1", "dead"),
        "t/_spark_metadata/0": 'v1\n{"path": "s3a://elsewhere/t/d=1/part-1", "action": "add"}',
    },
    "databricks": {
        "t/d=1/_started_1": "",
        "t/d=1/part-0-tid-1-a": rows("u1", "dead"),
        "t/d=1/part-0-tid-2-b": rows("u1"),
        "t/d=1/_committed_2": '{"added": ["part-0-tid-2-b"], "removed": []}',
    },
    "athena": {f"t/d=1/{QUERY}.csv": f"k,v,ts\nu1,1,{THEN}\n", f"t/d=1/{QUERY}.csv.metadata": "\n\x1b\0\0"},
    "redshift": {"t/d=1/0000_part_00": rows("u1"), "t/d=1/manifest": '{\n  "entries": []\n}'},
}
LOGS = {"Delta": "_delta_log/0.json", "Hudi": ".hoodie/hoodie.properties", "Iceberg": "metadata/1.metadata.json"}


@pytest.mark.parametrize("writer", COMMITTED)
def test_only_committed_rows_count(servers, writer):
    t = FileTable(servers, COMMITTED[writer], "timestamp: ts")
    assert t.sync()["last_load"]["rejected"] == 0
    t.assert_rows({"u1": 1, "dead": None})
    assert [counted(servers, t.folder / path) for path in ("t", "t/d=1")] == [[1, 0]] * 2


@pytest.mark.parametrize("name", LOGS)
def test_table_format_is_refused_and_the_rows_stay(servers, name):
    t = FileTable(servers, {"t/data/a": rows("u1")}, "timestamp: ts", path="t/data")
    t.sync()
    messages = [t.refusal(files={f"t/{LOGS[name]}": "{}", "t/data/b": rows("dead")})]
    assert t.served(["u1", "dead"]) == [1, None]
    for path in (t.folder, t.folder / "t", t.folder / "t/data", t.folder / "t/data/a"):
        messages.append(counted(servers, path, check=False))
        messages.append(featuregrid("init", path, "-o", "-", check=False).stderr)
        messages.append(t.node.command("import", "s", path, "--dry-run", check=False).stderr)
    messages.append(t.train(["u1"], check=False).stderr)
    assert all(name in message and "export_table" in message for message in messages), messages


def test_marker_that_is_older_than_a_file_names_it(servers):
    t = FileTable(servers, {"t/c=DE/old": rows("u1"), "t/_SUCCESS": ""})
    t.sync()
    t.write({"t/c=DE/old": None})
    (t.folder / "t/c=DE/new").write_text(rows("u2"))
    t.node.command("tables", "sync", "t", "--wait", "1s", check=False)
    reason = until("the table waits", lambda: t.node.json("tables")[0]["tables"][0]["reason"])
    for message in (reason, t.train(["u2"]).stderr):
        assert "_SUCCESS is older than c=DE/new" in message and "dynamic overwrite" in message
    assert t.served(["u1", "u2"]) == [1, None]


def test_empty_file_replaces_a_day_and_no_other_folder(servers):
    header = "k,day,v\n"
    files = {"t/c=DE/a": f"{header}u1,{day(2)},1\n", f"t/day={day(1)}/a": f"{header}u2,{day(1)},2\n"}
    t = FileTable(servers, files | {"t/c=FR/a": f"{header}u3,{day(2)},3\nu4,{day(2)},4\n"}, BY_DAY)
    t.sync()
    assert t.sync(files=dict.fromkeys(files) | {name[:-1] + "b": header for name in files})["stale_rows"] == 1
    assert t.served(["u1", "u2"]) == [1, None]


def test_folders_in_a_bucket_follow_the_same_rules(servers, s3):
    exports = Exports(servers, s3)
    for writer, files in COMMITTED.items():
        for name, content in files.items():
            exports.write(f"{writer}/{name}", content)
        for url in (f"{exports.url}/{writer}/t", f"s={exports.url.replace('s3:', 's3a:')}/{writer}/t/d=1/"):
            assert counted(servers, url) == [1, 0], url
    for name, log in LOGS.items():
        exports.write(f"{name}/{log}", "{}")
        exports.write(f"{name}/data/a", rows("u1"))
        for url in (f"{exports.url}/{name}{below}" for below in ("", "/data", "/data/a")):
            assert f"{url}: " in (message := counted(servers, url, check=False)) and f"{name} table" in message

    exports.write("spine.csv", f"k,as_of\nu1,{hours(0)}\n")
    events, spine = f"{exports.url}/stream/t", f"{exports.url.replace('s3:', 's3a:')}/spine.csv"
    definitions = servers.write("definitions.yaml", table("timestamp: ts", path="stream/t"))
    train = ["training-set", "--known", "as-happened", "--spine", spine, "-o", out := servers.path("out.jsonl")]
    featuregrid(*train, definitions, "--views", "t", "--events", f"t={events}")
    assert json_lines(out.read_text())[0]["features"] == {"v": 1}
    featuregrid(*train, servers.write("events.yaml", HEAD), "--events", events)
    assert json_lines(out.read_text())[0]["features"] == {"n": 1}
    assert "join_keys: [k]" in featuregrid("init", events, "--key", "k", "--time", "ts", "-o", "-").stdout

    os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = exports.url.replace("s3:", "s3a:")
    node = servers.node("--definitions", definitions, "--ranges", 2).ready()
    assert node.json("tables", "sync", "t", *WAIT)[0]["tables"][0]["last_load"]["loaded"] == 1
    run("rm", "-r", s3.files / "exports/stream")
    assert "1 rows were withdrawn" in node.command("tables", "sync", "t", "--prune", *WAIT).stdout


def test_bucket_that_lists_only_one_folder_with_its_slash_is_read(servers):
    """Like a policy with `s3:prefix`. The empty object `t/d=1` stands for a folder."""
    objects = {"t/d=1": b"", "t/d=1/a": rows("u1").encode()}

    def answer(request, _):
        url = urlsplit(request.path)
        query = dict(parse_qsl(url.query))
        if "list-type" not in query:
            return 200, {"ETag": '"1"'}, objects["t/d=1/a"]
        if query["prefix"] != "t/":
            return 403, {}, b"<Error><Code>AccessDenied</Code></Error>"
        listed = "".join(f"<Contents><Key>{key}</Key><Size>{len(it)}</Size></Contents>" for key, it in objects.items())
        return 200, {}, f"<ListBucketResult>{listed}</ListBucketResult>".encode()

    keys = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": "us-east-1"}
    os.environ.update(keys, AWS_ENDPOINT_URL=mock_http.serve(servers, answer), AWS_EC2_METADATA_DISABLED="true")
    assert counted(servers, "s3://lake/t") == [1, 0]
