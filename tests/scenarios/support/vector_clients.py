"""Reads and pushes of one row with the Python, Go and Java clients, behind one interface."""

import json
from typing import NamedTuple

from client_drivers import Cell, ClientError, cells_of_batch, read_fields, tagged

FLAG_BITS = {"rounded": 1, "inexact_input": 2, "partial_coverage": 4}


class Reading(NamedTuple):
    cells: dict
    """The cell of each VIEW:FEATURE, in the order of the result."""
    missing_request_values: list
    flag_matrix: list
    is_exact: bool


class Pushed(NamedTuple):
    before: dict
    after: dict
    missing_request_values: list
    omitted_views: list


def flag_bits(flags):
    return sum(FLAG_BITS[flag] for flag in flags)


class DriverClient:
    """`features` is a list, or the name of a service."""

    def __init__(self, driver):
        self.driver = driver

    def read(self, features, keys, request=None, as_of=None):
        answer = self.driver.call("read", **read_fields(features, columns(keys), columns(request), as_of))
        missing = sorted(answer["missing_request_values"])
        return Reading(first_row(answer), missing, answer["flag_matrix"], answer["is_exact"])

    def push(self, source, event, features, request=None, all_features=False):
        fields = {"service" if isinstance(features, str) else "views": features, "all_features": all_features}
        fields["request"] = {name: [tagged(value)] for name, value in (request or {}).items()}
        answer = self.driver.call("push", source=source, payload=json.dumps(event), **fields)
        names = sorted(answer["missing_request_values"]), sorted(answer["omitted_views"])
        return Pushed(first_row(answer["before"]), first_row(answer["after"]), *names)


class PythonClient:
    """Like `DriverClient`, for a client or a fake with exact decimals."""

    def __init__(self, package, client):
        self.package = package
        self.client = client

    def read(self, features, keys, request=None, as_of=None):
        rows = self._call(self.client.get, entities=[keys], request=request, as_of=as_of, **selection(features))
        try:
            rows.require_exact()
            is_exact = True
        except self.package.MissingValue:
            is_exact = False
        # Unlike in Go and Java, a list has a column for each item.
        matrix, flags = iter(rows.flag_matrix()[0].tolist()), []
        for of in rows._batch.selection.types.values():
            flags += {next(matrix) for _ in range(of.matrix_width())}
        return Reading(cells_of_row(rows[0]), sorted(rows.missing_request_values), flags, is_exact)

    def push(self, source, event, features, request=None, all_features=False):
        done = self._call(
            self.client.push, source, event, request=request, all_features=all_features, **selection(features)
        )
        names = sorted(done.missing_request_values), sorted(done.omitted_views)
        return Pushed(cells_of_row(done.before), cells_of_row(done.after), *names)

    def _call(self, method, *arguments, **options):
        try:
            return method(*arguments, **options)
        except self.package.Error as error:
            kind = "".join(f"_{it.lower()}" if it.isupper() else it for it in type(error).__name__)[1:]
            outcome = (error.outcome or "not_appended") if method.__name__ == "push" else None
            raise ClientError({"kind": kind, "outcome": outcome, "message": str(error)}) from error


def selection(features):
    return {"service" if isinstance(features, str) else "features": features}


def columns(values):
    return {name: [value] for name, value in (values or {}).items()}


def first_row(batch):
    return {name: cell for name, (cell,) in cells_of_batch(batch).items()}


def cells_of_row(row):
    """A push has no option for full names, so they come from the row's selection."""
    statuses, flags = row.status, row.flags
    return {
        f"{view.name}:{feature}": Cell(row[name], statuses[name].name, flags[name])
        for name, (view, feature) in row._batch.selection.columns.items()
    }
