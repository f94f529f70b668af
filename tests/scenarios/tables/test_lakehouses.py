"""The recipes of the guide give the current rows of Delta Lake, Iceberg, DuckDB and PostgreSQL. Their folders are refused."""

import json
import os
import re
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from uuid import UUID

import duckdb
import pyarrow as pa
import pytest

from lakehouses import install
from manual_pages import section
from postgres_server import Postgres
from python_package import import_package
from servers import PROGRAM, WAIT, featuregrid, run
from shop_tables import column, day

GUIDE = "docs/use/lakehouses.md"
HEAD = """project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, credit: { path: credit, type: decimal(2) } }
    event_timestamp: ts
feature_views:
  spend: { entity: user, source: payments, features: { total: { sum: credit, window: lifetime } } }
"""
TASTES = """tables:
  tastes:
    entity: user
    files: { connection: exports, path: tastes }
    timestamp: { path: day, pattern: "%Y-%m-%d", zone: UTC }
    fields: { user_id: user_id, taste: { path: taste, type: vector(2) } }
"""
NOON = datetime(2026, 1, 14, 12, tzinfo=UTC)
KEYS = [str(UUID(int=number)) for number in range(1, 5)]
FIRST = list(zip(KEYS, ["DE", "DE", "FR", "DE"], map(Decimal, ["1.10", "2.20", "3.30", "4.40"]), strict=True))
# The first user is updated, and the second deleted.
CURRENT = {"country": ["DE", "NOT_FOUND", "FR", "DE"], "credit": [99.99, "NOT_FOUND", 3.3, 4.4]}
SCHEMA = pa.schema(
    {"user_id": pa.string(), "country": pa.string(), "credit": pa.decimal128(10, 2), "ts": pa.timestamp("us", "UTC")}
)


def blocks(heading, language="python"):
    return re.findall(rf"^```{language}\n(.*?)^```", section(GUIDE, heading), re.DOTALL | re.MULTILINE)


def rows_of(*users):
    return pa.Table.from_pylist([dict(zip(SCHEMA.names, [*user, NOON], strict=True)) for user in users], SCHEMA)


class Reader:
    """A reader of the guide, in an empty folder."""

    def __init__(self, servers):
        self.servers = servers
        self.folder = servers.path("reader")
        (self.folder / "lake").mkdir(parents=True)
        self.definitions = self.folder / "definitions.yaml"
        self.definitions.write_text(HEAD + blocks("Define the table", "text")[0])
        os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{self.folder}/exports"

    def run(self, *code):
        variables = {
            "PYTHONPATH": f"{Path(import_package().__file__).parents[1]}:{install()}",
            "FEATUREGRID_PROGRAM": PROGRAM,
        }
        return run(sys.executable, "-c", "\n".join(code), cwd=self.folder, env=variables)

    def node(self):
        return self.servers.node("--definitions", self.definitions, "--ranges", 2).ready()

    def served(self, node):
        node.command("tables", "sync", "users", *WAIT)
        return {name: column(node, f"users:{name}", "user_id", KEYS) for name in CURRENT}

    def delta(self, name="users"):
        """Returns the folder of the table."""
        deltalake = import_module("deltalake")
        for user in FIRST:
            deltalake.write_deltalake(
                path := self.folder / "lake" / name, rows_of(user), mode="append", partition_by="country"
            )
        table = deltalake.DeltaTable(path)
        table.update(updates={"credit": "99.99"}, predicate=f"user_id = '{KEYS[0]}'")
        table.delete(f"user_id = '{KEYS[1]}'")
        assert table.optimize.compact()["numFilesRemoved"] == 2
        return path

    def iceberg(self):
        uri = f"sqlite:///{self.folder}/catalog.db"
        os.environ["PYICEBERG_CATALOG__LAKE__URI"] = uri
        catalog = import_module("pyiceberg.catalog.sql").SqlCatalog(
            "lake", uri=uri, warehouse=f"file://{self.folder}/lake"
        )
        catalog.create_namespace("shop")
        table = catalog.create_table("shop.users", SCHEMA)
        with table.update_spec() as partitions:
            partitions.add_identity("country")
        for user in FIRST:
            table.append(rows_of(user))
        table.overwrite(rows_of((KEYS[0], "DE", Decimal("99.99"))), f"user_id = '{KEYS[0]}'")
        table.delete(f"user_id = '{KEYS[1]}'")
        # PyIceberg compacts by writing the rows again.
        table.overwrite(table.scan().to_arrow().cast(SCHEMA))
        assert len(list(table.scan().plan_files())) == 2
        return Path(table.location().removeprefix("file://"))


@pytest.fixture
def reader(servers, package, monkeypatch):
    """`package` comes first, because it extends the path for all later tests."""
    monkeypatch.setattr(sys, "path", [*sys.path, install()])
    return Reader(servers)


def test_delta_table_gives_its_current_rows(reader):
    reader.delta()
    reader.run(*blocks("Delta Lake"))
    assert reader.served(reader.node()) == CURRENT


@pytest.mark.parametrize("count", [1, 2], ids=["reader", "file_by_file"])
def test_iceberg_table_gives_its_current_rows(reader, count):
    reader.iceberg()
    reader.run(*blocks("Iceberg")[:count])
    assert reader.served(reader.node()) == CURRENT


def change_users(execute):
    execute("CREATE TABLE users (user_id uuid, country text, credit numeric(10, 2))")
    for key, country, credit in FIRST:
        execute(f"INSERT INTO users VALUES ('{key}', '{country}', {credit})")
    execute(f"UPDATE users SET credit = 99.99 WHERE user_id = '{KEYS[0]}'")
    execute(f"DELETE FROM users WHERE user_id = '{KEYS[1]}'")


def test_duckdb_gives_its_current_rows(reader):
    with duckdb.connect(reader.folder / "shop.duckdb") as shop:
        change_users(shop.execute)
    reader.run(*blocks("DuckDB"))
    assert reader.served(reader.node()) == CURRENT


def test_postgres_gives_its_current_rows(reader, servers):
    os.environ["DATABASE_URL"] = url = Postgres(servers).url
    with import_module("adbc_driver_postgresql.dbapi").connect(url, autocommit=True) as shop, shop.cursor() as cursor:
        change_users(cursor.execute)
    reader.run(*blocks("PostgreSQL"))
    assert reader.served(reader.node()) == CURRENT


def test_day_that_is_exported_again_withdraws_its_rows(reader):
    deltalake = import_module("deltalake")
    old, new = day(1), day(0)
    tastes = {"user_id": ["u1", "u2", "u1", "u2"], "day": [old, old, new, new], "taste": [[it, 0.5] for it in range(4)]}
    deltalake.write_deltalake(path := reader.folder / "lake/tastes", pa.table(tastes), partition_by="day")
    recipe = blocks("Export one day of a dated table")
    reader.run(*recipe, f"export_day('{old}')", f"export_day('{new}')")
    reader.definitions.write_text(HEAD + TASTES)
    (node := reader.node()).command("tables", "sync", "tastes", *WAIT)
    assert column(node, "tastes:taste", "user_id", ["u1", "u2"]) == [[2, 0.5], [3, 0.5]]
    deltalake.DeltaTable(path).delete(f"user_id = 'u2' AND day = '{new}'")
    reader.run(*recipe, f"export_day('{new}')")
    node.command("tables", "sync", "tastes", *WAIT)
    assert column(node, "tastes:taste", "user_id", ["u1", "u2"]) == [[2, 0.5], [1, 0.5]]


def test_import_has_the_current_events(reader):
    reader.delta("payments")
    reader.definitions.write_text(HEAD)
    os.environ["FEATUREGRID_ADDRESS"] = (node := reader.node()).address
    reader.run(*blocks("Import past events"))
    assert column(node, "spend:total", "user_id", KEYS) == CURRENT["credit"]


def test_training_set_has_the_current_events_and_rows(reader):
    reader.delta("payments")
    reader.delta()
    labels = pa.table({"user_id": KEYS, "as_of": [NOON + timedelta(hours=1)] * len(KEYS)})
    import_module("deltalake").write_deltalake(reader.folder / "lake/labels", labels)
    printed = reader.run(
        *blocks("Build a training set"), "print(training.sort_values('user_id').to_json(orient='records'))"
    )
    found = {
        name: [row[name] or row[f"{name}__status"] for row in json.loads(printed.stdout)]
        for name in [*CURRENT, "total"]
    }
    assert found == CURRENT | {"total": CURRENT["credit"]}


@pytest.mark.parametrize("kind", ["Delta", "Iceberg"])
def test_each_folder_is_refused_when_it_is_named_directly(reader, servers, kind):
    root = reader.delta() if kind == "Delta" else reader.iceberg()
    files = root if kind == "Delta" else root / "data"
    partition = files / "country=DE"
    paths = dict.fromkeys([root, files, partition, min(partition.glob("*.parquet"))])
    os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{reader.folder}"
    node = servers.node("--definitions", servers.write("events.yaml", HEAD), "--ranges", 2).ready()
    spine = servers.write_lines("spine.jsonl", [{"user_id": KEYS[0], "as_of": "2026-01-15T00:00:00Z"}])
    training = [
        "training-set",
        reader.definitions,
        "--spine",
        spine,
        "--known",
        "as-happened",
        "-o",
        servers.path("out.jsonl"),
    ]
    messages = {}
    for path in paths:
        name = str(path.relative_to(reader.folder))
        table = servers.write("table.yaml", reader.definitions.read_text().replace("path: users", f'path: "{name}"'))
        commands = {
            "import": ["import", "payments", path, "--until", "2026-01-15T00:00:00Z", "--address", node.address],
            "events": [*training, "--views", "spend", "--events", f"payments={path}"],
            "rows": [*training, "--views", "users", "--events", f"users={path}"],
            "init": ["init", path, "--key", "user_id", "--time", "ts", "--output", "-"],
            "apply": ["apply", table, "--address", node.address, *WAIT],
        }
        for command, words in commands.items():
            done = featuregrid(*words, check=False)
            messages[command, name] = done.stderr if done.returncode == 1 else f"exit code {done.returncode}"
        new = servers.node("--definitions", table, "--ranges", 2).ready()
        # It returns when the first load has ended, also with a refusal.
        new.command("tables", "sync", "users", *WAIT, check=False)
        [summary] = new.json("tables", check=False)[0]["tables"]
        messages["table", name] = str(summary) if summary["state"] == "refused" else summary["state"]
        new.kill()
    assert {case: text for case, text in messages.items() if kind not in text or "export_table" not in text} == {}
