"""`tables sync` and reads of tables, compared with the model."""

import json
from dataclasses import dataclass
from datetime import datetime

import grpc

from python_package import import_package

from ..world import Fault, require
from .definitions import KEY, KEYS, Table
from .sources import SUCCESS


@dataclass(frozen=True)
class TableReply:
    """`values` is None if the key has no row."""

    name: str
    table: Table
    key: str
    time: float
    values: dict | None
    spine: dict


def results(name, table, values, statuses):
    """The values of a table among those with full names, or None if there is no row."""
    found = {result: values[f"{name}__{result}"] for result in table.columns()}
    found_statuses = {statuses.get(f"{name}__{result}", "PRESENT") for result in found}
    if found_statuses == {"NOT_FOUND"}:
        return None
    require(found_statuses <= {"PRESENT", "NULL_VALUE"}, "table: other status", f"{name} has {statuses}")
    return found


def read(client, name, table, **options):
    """Unlike the reads of views, these are at the time of the node, because it dates the rows that it loads."""
    rows, replies = client.get(name, [{KEY: key} for key in KEYS], full_names=True, **options), []
    for key, row, spine in zip(KEYS, rows, rows.spine(), strict=True):
        spine = spine | {"tokens": json.loads(spine["tokens"])}
        spine["as_of"] = spine["tokens"][name]["as_of"]
        time = datetime.fromisoformat(spine["as_of"]).timestamp()
        values = results(name, table, dict(row), {column: it.name for column, it in row.status.items()})
        replies.append(TableReply(name, table, key, time, values, spine))
    return replies


def compare(rule, deployment, name, loaded):
    """Returns the replies."""
    try:
        replies = read(deployment.client, name, loaded.table)
    except import_package().Error as error:
        raise Fault(f"{rule.split(':')[0]}: fails", error) from error
    for reply in replies:
        expected = loaded.at(reply.key, reply.time)
        details = f"{reply.name} has {reply.values} for {reply.key}, and the model {expected}"
        require(reply.values == expected or reply.key in loaded.doubtful_keys, rule, details)
    return replies


def check_rows(world, name, rule="table read: wrong row"):
    return compare(rule, world.deployment, name, world.tables.loaded[name])


def request_sync(deployment, name, mode=None):
    """Returns the summary of the table, and the message if it is refused."""
    try:
        return deployment.call("SyncTable", table=name, **({mode: True} if mode else {})), None
    except grpc.RpcError as error:
        if "source is refused" not in error.details():
            raise
        return None, error.details()


def summary_of(deployment, name):
    return next(it for it in deployment.call("ListTables").tables if it.name == name)


def lacks_marker(deployment, name):
    return any(it.name == name and SUCCESS in it.reason for it in deployment.call("ListTables").tables)


def check_refusal(world, place, message, loaded):
    """`message` is None after a success."""
    if not loaded.refused:
        require(message is None, f"{place}: refusal is not due", message)
    elif message is None:
        raise Fault(f"{place}: refusal is missing", f"the model refuses {loaded.refused}")
    else:
        is_named = any(path in message for path in loaded.refused)
        world.expect(is_named, f"{place}: refusal names no file", f"the model refuses {loaded.refused}; {message}")


def sync(world, name, mode=None):
    """Loads a table in the cluster and in the model. Returns its summary, unless it is refused."""
    tables = world.tables
    summary, refusal = world.despite_crash(lambda: request_sync(world.deployment, name, mode))
    before = tables.loaded[name]
    loaded = tables.loaded[name] = before.load(tables.of(before.table), mode)
    try:
        check_refusal(world, "tables sync", refusal, loaded)
    except Fault as fault:
        world.expect(False, fault.rule, fault.details)
    return summary


def check_summary(world, name, summary):
    """`tables` shows the state, the stale rows and the warnings."""
    loaded = world.tables.loaded[name]
    if loaded.refused:
        summary = summary_of(world.deployment, name)
        check_refusal(world, "tables", summary.reason if summary.state == "refused" else None, loaded)
    elif summary and loaded.table.kind != "topic":
        details = f"{name} has {summary}"
        require(summary.state == "ready", "tables: other state", details)
        is_counted = summary.stale_rows == len(loaded.stale)
        world.expect(is_counted, "tables: stale rows", f"the model has {sorted(loaded.stale)}, and {details}")
        for is_due, words in ((loaded.has_rejected_rows, "rejected"), (loaded.has_ties, "different rows")):
            is_shown = any(words in warning for warning in summary.warnings)
            world.expect(is_shown or not is_due, f"tables: no warning of {words}", details)
