"""Tables on a node without Kafka: bad input, changes of the definitions, files without a node, and the guide."""

import json
import os
import re
import shlex
import shutil
import sys

import pytest

from past_payments import iso, refused
from python_package import released_package
from servers import ROOT, WAIT, featuregrid, json_lines, run, until
from shop_tables import CREATED, DEFINITIONS, EXAMPLE, Exports, column, day, payment, read, state, sync

WITHOUT = EXAMPLE[: EXAMPLE.index("tables:")]
VECTORS = """project: shop
entities: { user: { join_keys: [user_id] } }
tables:
  rows:
    entity: user
    kafka: { topic: rows }
    format: json
    fields:
      user_id: user_id
      age: { path: age, type: int }
      taste: { path: taste, type: vector(3) }
      large: { path: large, type: vector(4096) }
""" + "".join(f"      t{number}: {{ path: t{number}, type: text }}\n" for number in range(17))


@pytest.fixture
def exports(servers):
    return Exports(servers)


def start(servers, definitions=DEFINITIONS, **options):
    return servers.node("--definitions", servers.write("start.yaml", definitions), "--ranges", 4, **options).ready()


def failed_sync(node, table):
    done = node.command("tables", "sync", table, *WAIT, check=False)
    assert done.returncode == 1 and state(node, table)[0] == "refused", done.stderr
    return done.stderr


@pytest.mark.quick
def test_guide_shows_the_example_and_its_output(servers):
    guide = (ROOT / "docs/use/tables.md").read_text()
    assert EXAMPLE[len(WITHOUT) :] in guide
    os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{ROOT}/docs/examples"
    node = start(servers, EXAMPLE)
    for command in re.findall(r"^\$ featuregrid ((?:push|get|tables) .*)", guide, re.MULTILINE):
        output = node.command(*shlex.split(command)).stdout
        assert not command.startswith("get") or output.split("\n", 1)[1] in guide


@pytest.mark.quick
def test_eval_has_the_row_in_force(servers, exports, package):
    shutil.rmtree(exports.folder / "tastes")
    exports.tastes("2026-01-01", {"u1": (0.25, [0.1, 2, 3])})
    exports.tastes("2026-01-02", {"u1": (0.5, [4, 5, 6])})
    times = ["01T05:59:59", "02T05:59:59", "02T06:00:00", "09T06:00:00", "09T06:00:01"]
    spine = [{"user_id": "u1", "as_of": f"2026-01-{time}Z"} for time in times]
    events = f"tastes={exports.folder}/tastes"
    files = [servers.write("definitions.yaml", DEFINITIONS), "--spine", servers.write_lines("spine.jsonl", spine)]
    rows = json_lines(featuregrid("eval", *files, "--events", events).stdout)
    assert [row["features"]["taste"] for row in rows] == [None, [0.1, 2, 3], [4, 5, 6], [4, 5, 6], None]
    assert rows[-1]["status"]["churn"] == "NOT_FOUND"

    frames = {
        "payments": [json.loads(payment("u1", "m7")["value"]) | {"ts": CREATED}],
        "profiles": [{"user_id": "u1", "op": "c", "country": "DE", "created": CREATED}],
        "merchants": [{"merchant_id": "m7", "category": "food"}],
        "tastes": [{"user_id": "u1", "day": "2026-01-01", "churn": 0.5, "taste": [1.0, 2.0, 3.0]}],
    }
    [row] = package.evaluate(DEFINITIONS, frames, [spine[2] | {"country": "FR"}], features=["checkout", "tastes"])
    assert [row[name] for name in ("foreign", "age_days", "category", "taste")] == [True, 1.25, "food", [1, 2, 3]]


@pytest.mark.quick
def test_bad_record_is_a_dead_letter_and_the_last_good_row_stays(servers, package):
    node = start(servers, VECTORS)
    good = {"user_id": "u1", "age": 30, "taste": [1, 2, 3]}
    node.command("push", "rows", json.dumps(good))
    for change, message in [
        ({"age": "old"}, "age"),
        ({"user_id": None}, "user_id"),
        ({"taste": [1, 2]}, "has 2 numbers, but the type is vector(3)"),
        ({"taste": [1, "x", 3]}, "is not a list of finite numbers"),
        ({"t0": "x" * 4097}, "is longer than 4096 bytes"),
        ({f"t{number}": "x" * 4096 for number in range(17)}, "makes the row larger than the limit of 65536 bytes"),
    ]:
        record = servers.write("record.json", json.dumps(good | change))
        assert message in node.command("push", "rows", "--file", record, check=False).stderr
    sync(node)
    assert read(node, "rows", user_id="u1").items() >= {"age": 30, "taste": [1, 2, 3]}.items()
    assert "not replayed" in node.command("dlq", "replay", "--source", "rows", check=False).stderr
    with pytest.raises(OSError, match="400"):
        node.online_features(["rows:large"], {"user_id": ["u1"] * 2049})
    with package.Client(node.address, timeout=120) as client:
        assert len(client.get("rows:large", [{"user_id": "u2"}] * 2049)) == 2049


@pytest.mark.quick
def test_bad_file_leaves_the_table_as_it_is(servers, exports):
    exports.merchants({"m1": "a", "m2": "b", "m3": "c"})
    node = start(servers)
    sync(node)
    for content, message in [
        ("merchant_id,kategorie\nm1,x\n", "exports/merchants.csv: column `category` is missing"),
        ("merchant_id,category\nm1,x\n", "lacks 2 of the 3 rows"),
        ('merchant_id,category\nm1,x\nm2,y\nm3,"z\n', "exports/merchants.csv"),
        (b"PAR1" + bytes(100), "exports/merchants.csv"),
        ("", "exports/merchants.csv"),
    ]:
        exports.write("merchants.csv", content)
        assert message in failed_sync(node, "merchants")
        assert column(node, "merchants:category", "merchant_id", ["m1", "m2", "m3"]) == ["a", "b", "c"]
    exports.write("merchants.csv", "\ufeffCategory ;Merchant ID\r\nx;m1\r\n\r\n007;m2\r\nz;\r\n")
    sync(node, "merchants")
    assert column(node, "merchants:category", "merchant_id", ["m1", "m2", "m3"]) == ["x", "007", "NOT_FOUND"]

    exports.tastes(day(0), {"u1": (0.75, [1, 2]), "u2": (0.25, [4, 5, 6])})
    sync(node, "tastes")
    assert column(node, "tastes:churn", "user_id", ["u1", "u2"]) == [0.5, 0.25]
    dead = node.command("dlq", "ls", "-o", "json").stdout
    assert "taste" in dead and "has 2 numbers" in dead and "merchant_id" in dead
    exports.write(f"tastes/day={day(2)}/part-0.parquet", b"PAR1")
    assert f"day={day(2)}/part-0.parquet" in failed_sync(node, "tastes")


@pytest.mark.quick
def test_reads_are_unavailable_until_the_first_load_ends(servers, exports, package):
    node = start(servers, DEFINITIONS.replace("merchants.csv", "shops"))
    until(
        "the loader waits", lambda: state(node, "merchants")[0] == "waiting" and "shops" in state(node, "merchants")[1]
    )
    exports.write("shops/part-0.csv", "merchant_id,category\nm7,food\n")
    waited = node.command("tables", "sync", "merchants", "--wait", "1s", check=False)
    assert waited.returncode == 3
    until("the loader names the marker", lambda: "_SUCCESS" in state(node, "merchants")[1])
    node.command("push", "payments", payment("u1", "m7")["value"])
    with package.Client(node.address, timeout=60) as client:
        assert client.get("spend", {"user_id": "u1"})["n"] == 1
        for view in ("merchants", "checkout"):
            with pytest.raises(package.Unavailable, match="is not loaded yet: .* _SUCCESS"):
                client.get(view, {"user_id": "u1", "merchant_id": "m7"})
    exports.write("shops/_SUCCESS", "")
    sync(node)
    assert read(node, "checkout", user_id="u1")["category"] == "food"


@pytest.mark.quick
def test_apply_adds_changes_and_removes_tables(servers, exports):
    node = start(servers, WITHOUT)

    def apply(text):
        file = servers.write("new.yaml", text)
        changes = node.json("plan", file)[0]["changes"]
        node.command("apply", file, *WAIT)
        return {it["subject"]: (it["change"], it["effect"]) for it in changes}

    for right, wrong, message in [
        ("merchants.csv", "absent.csv", "absent.csv"),
        ("connection: exports", "connection: other", "set connections.other.url"),
    ]:
        assert message in refused(node, "apply", servers.write("wrong.yaml", DEFINITIONS.replace(right, wrong)))
    assert apply(DEFINITIONS)["table merchants"] == ("added", "load")
    assert read(node, "merchants", merchant_id="m7") == {"category": "food"}
    node.command("push", "profiles", json.dumps({"country": "DE", "age": 30}), "--key", "u1")
    sync(node)

    wider = DEFINITIONS.replace("      op: op\n", "      op: op\n      age: { path: age, type: int }\n")
    assert "without --from-now" in refused(node, "apply", servers.write("wider.yaml", wider), "--from-now")
    assert apply(wider) == {"table profiles": ("changed", "backfill")}
    exports.write("shops.json", '[{"merchant_id": "m7", "category": "bars"}]')
    assert apply(wider.replace("merchants.csv", "shops.json")) == {"table merchants": ("changed", "load")}
    sync(node)
    node.kill()
    node.start().ready()
    assert read(node, "profiles", user_id="u1") == {"age": 30, "country": "DE", "created": "NULL_VALUE"}
    assert read(node, "merchants", merchant_id="m7") == {"category": "bars"}

    assert apply(WITHOUT)["table profiles"][0] == "removed"
    assert node.json("tables") == [{"tables": []}]
    apply(DEFINITIONS)
    sync(node)
    assert read(node, "profiles", user_id="u1")["country"] == "DE"
    assert read(node, "merchants", merchant_id="m7") == {"category": "food"}


@pytest.mark.quick
def test_as_of_reaches_earlier_versions(servers, exports):
    node = start(servers)
    times = []
    for arguments in (['{"country": "DE"}'], ['{"country": "FR"}'], ["--delete"]):
        node.command("push", "profiles", *arguments, "--key", "u1")
        sync(node, "profiles")
        times.append(node.json("get", "profiles", "user_id=u1")[0]["effective_instant"])
    replies = [node.json("get", "profiles", "user_id=u1", "--as-of", time)[0] for time in [*times, iso(1e9)]]
    assert [it["features"]["country"] or it["status"]["country"] for it in replies] == [
        *("DE", "FR", "NOT_FOUND", "OUT_OF_RANGE")
    ]


def test_level_two_needs_an_upgrade_and_the_package_of_its_release_reads_other_views(servers):
    node = start(servers, WITHOUT, level=2)
    node.command("push", "payments", payment("u1", "m7")["value"])
    node.stop()
    Exports(servers)
    node.start().ready()
    file = servers.write("new.yaml", DEFINITIONS)
    assert "featuregrid upgrade" in refused(node, "apply", file)
    node.command("upgrade")
    node.command("apply", file, *WAIT)
    assert read(node, "checkout", user_id="u1")["category"] == "food"

    script = f"import featuregrid as fg; print(fg.Client('{node.address}', timeout=60).get('spend', {{'user_id': 'u1'}})['n'])"
    assert run(sys.executable, "-c", script, env=released_package(servers)).stdout == "1\n"


MANY = "".join(
    f"  t{n}: {{ entity: user, kafka: {{ topic: t }}, format: json, fields: {{ user_id: u, a: {{ path: a, type: int }} }} }}\n"
    for n in range(61)
)
WIDE = "".join(f"      v{number}: {{ path: v, type: vector(4096) }}\n" for number in range(4))
FILES = "    files: { connection: exports, path: merchants.csv }\n"
SINK = "sinks:\n  out: { trigger: event, features: [profiles], kafka: { topic: out } }\njoined_views:"
ARITHMETIC = "joined_views:\n  j: { joins: { t: tastes }, derived: { x: t.taste * 2 } }"


@pytest.mark.quick
@pytest.mark.parametrize(
    "right, wrong, message",
    [
        (FILES, FILES + "    kafka: { topic: shops }\n", "has both `kafka` and `files`; remove one"),
        (FILES, "", "needs `kafka` or `files`"),
        ("    delete_if:", "    timestamp: created\n    delete_if:", "remove it, or use `files`"),
        (FILES, FILES + "    delay: 1h\n", "needs a `timestamp`"),
        (FILES, FILES + "    ttl: 1h\n", "needs a `timestamp`"),
        ("merchants.csv", "../merchants.csv", "without `..`"),
        ("  merchants:", "  spend:", "is also used in line"),
        ("  merchants:", "  payments:", "is also used in line"),
        ("merchant.category", "merchant.categry", "did you mean `category`"),
        ("joined_views:", ARITHMETIC, "an expression needs a single value here: use dot("),
        ("joined_views:", SINK, "list a feature view first"),
        ("source: payments", "source: profiles", "is a table"),
        ("vector(3)", "vector(4097)", "write 1 to 4096 numbers"),
        ("decimal(2)", "vector(3)", "only the fields of a table can be vectors"),
        ("      op: op\n", "      op: op\n" + WIDE, "the limit is 65536"),
        ("tables:\n", "tables:\n" + MANY, "at most 64 sources and tables together"),
        ("{ path: category, type: text }", "category", "has no results"),
    ],
    ids=lambda text: text[:30],
)
def test_mistake_is_named_with_its_line(servers, right, wrong, message):
    done = featuregrid("validate", servers.write("wrong.yaml", DEFINITIONS.replace(right, wrong)), check=False)
    assert done.returncode == 1 and re.search(rf"wrong.yaml:\d+:\d+: .*{re.escape(message)}", done.stderr), done.stderr
