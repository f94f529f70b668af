"""A running cluster, a new cluster and training sets have the rows of the model, and so the same ones."""

import contextlib
import itertools
import json

from python_package import import_package
from servers import json_lines

from ..definitions import DAY, Definitions
from ..deployment import iso
from ..world import Fault, require, said
from .definitions import KEY, KEYS
from .model import Loaded
from .reads import check_refusal, check_rows, check_summary, compare, read, request_sync, results, sync

# The rows of a training set as happened, in days from the last read. Only those of dated tables count for the past.
DAYS = (0, -1, -2, 1, 2)
# A client repeats a read that is unavailable until its time is over. A slow reply only leaves out a check.
REFUSED_READ_SECONDS = 0.3


def check_table_reads(world):
    """The replies are kept for later checks."""
    tables = world.tables
    for name in list(tables.loaded):
        if tables.loaded[name].doubtful_keys:
            end_doubts(world, name)
        check_summary(world, name, sync(world, name))
        replies = check_rows(world, name)
        tables.time = replies[0].time
        tables.replies += replies


def end_doubts(world, name):
    """A change of fields keeps the rows of files that are gone. Whatever their values are, `--prune` withdraws them."""
    summary, loaded = sync(world, name), world.tables.loaded[name]
    gone = sorted(slot for slot in loaded.stale if loaded.rows[slot].file not in world.tables.of(loaded.table))
    if summary and loaded.table.is_dated:
        world.expect(summary.stale_rows >= len(gone), "apply: drops stale rows", f"the model has {gone}; {summary}")
    world.deployment.note("featuregrid", "tables", "sync", name, "--prune")
    sync(world, name, "prune")


def train(world, names, events, known, spine):
    """Returns the finished command, and its rows."""
    deployment = world.deployment
    file, rows, output = (deployment.folder / name for name in ("training.yaml", "spine.jsonl", "training.jsonl"))
    file.write_text(world.text())
    rows.write_text("".join(json.dumps(row) + "\n" for row in spine))
    files = [file, "--events", events, "--spine", rows, "-o", output]
    flags = ["--views", ",".join(names), "--known", known, "--full-names", "--threads", 1]
    done = deployment.offline("training-set", *files, *flags, is_noted=False)
    return done, [] if done.returncode else json_lines(output.read_text())


def check_training(world, place, events, expected):
    """A training set as happened has the rows of `expected`, by the names of the tables."""
    now = world.tables.time
    asked = list(itertools.product(KEYS, (now + days * DAY for days in DAYS)))
    done, rows = train(world, expected, events, "as-happened", [{KEY: key, "as_of": iso(time)} for key, time in asked])
    for (key, time), row in zip(asked, rows, strict=False):
        for name, loaded in expected.items():
            if loaded.table.is_dated or time >= now:
                found, due = results(name, loaded.table, row["features"], row["status"]), loaded.at(key, time)
                details = f"{name} has {found} for {key} at {iso(time)}, and the model {due}"
                require(found == due or loaded.refused and "files" in place, f"{place}: wrong row", details)
    return said(done) if done.returncode else None


def check_table_history(world):
    if world.tables.loaded:
        failure = check_training(world, "table as happened", world.deployment.store, world.tables.loaded)
        require(not failure, "table as happened: fails", failure)


def check_table_tokens(world):
    """All replies so far are reproduced, of the tables that have the same definition as then."""
    tables = world.model.definitions.tables
    if not (replies := [it for it in world.tables.replies if tables.get(it.name) == it.table]):
        return
    done, rows = train(world, tables, world.deployment.store, "as-known", [it.spine for it in replies])
    require(done.returncode == 0, "table tokens: fails", said(done))
    for reply, row in zip(replies, rows, strict=True):
        found = results(reply.name, reply.table, row["features"], row["status"])
        require(
            found == reply.values, "table tokens: other row", f"{found} was served as {reply.values}: {reply.spine}"
        )


def first_loads(world):
    """What a new cluster makes of the tables that have changed. It would know nothing of erasures."""
    if world.model.erasures:
        return {}
    tables = world.model.definitions.tables
    return {name: Loaded(tables[name]).load(world.tables.of(tables[name])) for name in sorted(world.tables.changed)}


def check_table_files(world):
    for name, loaded in first_loads(world).items():
        if loaded.table.kind != "topic":
            events = f"{name}={world.tables.path(loaded.table)}"
            failure = check_training(world, "table from files", events, {name: loaded})
            check_refusal(world, "table from files", failure, loaded)


def check_new_cluster(world):
    """Without Kafka, a topic belongs to one cluster."""
    expected = first_loads(world)
    world.tables.changed = set()
    expected = {name: it for name, it in expected.items() if it.table.kind != "topic" or world.deployment.size > 1}
    if not expected:
        return
    definitions = Definitions(tables={name: loaded.table for name, loaded in expected.items()})
    with world.deployment.new_cluster(world.text(definitions)) as cluster:
        cluster.start()
        for name, loaded in expected.items():
            check_refusal(world, "new cluster", request_sync(cluster, name)[1], loaded)
            if loaded.refused and not loaded.loads:
                check_no_answer(cluster, name, loaded)
            else:
                compare("new cluster: wrong row", cluster, name, loaded)
    world.counts["new cluster"] += 1


def check_no_answer(cluster, name, loaded):
    """Reads fail until a load has ended. They must not take a refused source for an empty one."""
    with contextlib.suppress(import_package().Error):
        replies = read(cluster.client, name, loaded.table, timeout=REFUSED_READ_SECONDS)
        raise Fault("new cluster: answers without a load", [it.values for it in replies])


def table_checks(world):
    """The checks that follow the reads. The last two are costly, and concern only the tables that have changed."""
    if not world.tables.loaded:
        return []
    return [
        world.deployment.write_history,
        lambda: check_table_history(world),
        lambda: check_table_tokens(world),
        lambda: check_table_files(world),
        lambda: check_new_cluster(world),
    ]
