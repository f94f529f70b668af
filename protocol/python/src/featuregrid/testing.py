"""Clients for tests of applications, and the test cases of definitions. They need no network."""

import json
import os
import time
from collections.abc import Collection, Mapping, Sequence
from decimal import Decimal
from typing import Any

from ._batch import Batch, ServedView
from ._catalog import Catalog, View
from ._changes import ApplyRequest
from ._client_base import ClientBase
from ._definition_set import DefinitionSet, Variables, variable_flags
from ._diagnostics import suggest
from ._encoding import as_list, event_json, plain
from ._erasure import EraseResult, ErasureFindings, ErasureKeys, ErasureStatus
from ._fake_pushes import omittable_views, require_key_fields
from ._notices import Notices
from ._program import run_for_text
from ._progress import ShowProgress
from ._push_many import PushManyOptions
from ._recent_records import RecentRecord
from ._requests import PushRequest, ReadRequest
from ._schema import ResultType
from ._sources import ResumedSource, ResumeOptions, SourceNames, SourceState
from ._tables import InputTable
from ._times import to_micros
from ._usage import Usage
from ._values import FLAG_BITS, Decimals, Status, is_exact, number
from ._waiting import CallContext, Steps
from .aio import AsyncClient
from .client import Client
from .definitions import Definitions, catalog_in, catalog_of, load, run_check
from .errors import Error, InvalidRequest, NotFound
from .results import Identity, PushCounts, PushResult, Row, TableLoad

__all__ = ["AsyncFake", "Fake", "run_cases"]


def run_cases(*paths: str | os.PathLike[str], variables: Variables | None = None) -> None:
    """Runs `featuregrid test` on files and folders. Raises `AssertionError` with its output unless all cases pass."""
    done = run_for_text("test", *variable_flags(variables), "--", *(os.fspath(path) for path in paths))
    if done.returncode:
        raise AssertionError(done.stdout + done.stderr)


class _FakeBackend:
    def __init__(self, definitions: Definitions, variables: Variables | None, exact: bool) -> None:
        if isinstance(definitions, Mapping) and "valid" in definitions:
            self.text: str | None = None
            self.catalog = catalog_in(definitions)
        elif isinstance(definitions, Client):
            self.text = definitions.definitions()
            self.catalog = catalog_of(definitions, variables)
        else:
            self._define(load(definitions, variables))
        self.exact = exact
        self.entities: dict[tuple[str, ...], dict[str, tuple[Any, Status, int]]] = {}
        self._notices = Notices()
        self.errors: list[Error] = []
        self.pushed: list[tuple[str, Any]] = []

    def _define(self, definitions: DefinitionSet) -> None:
        report = run_check("validate", definitions)
        self.text = report["definitions"]
        self.catalog = catalog_in(report)

    def __repr__(self) -> str:
        return f"views={list(self.catalog.views)}"

    def close(self) -> None:
        pass

    def fetch_catalog(self, context: CallContext) -> Steps[Catalog]:
        # Like a real call, this lets other tasks run.
        yield 0
        if self.errors:
            raise self.errors.pop(0)
        return self.catalog

    def fetch_definitions(self, index: int | None, context: CallContext) -> Steps[str]:
        catalog = yield from self.fetch_catalog(context)
        if self.text is None:
            raise InvalidRequest("a report of `validate` lacks the text of the definitions; create the fake from them")
        return self.text if index in (None, catalog.control_index) else ""

    def fetch_identity(self, context: CallContext) -> Steps[Identity]:
        yield from self.fetch_catalog(context)
        return Identity("anonymous", ["read", "push", "define", "operate", "erase"])

    def write_history(self, context: CallContext) -> Steps[None]:
        yield 0

    def sync_table(
        self, table: str, compare: bool, accept: bool, prune: bool, complete: bool, context: CallContext
    ) -> Steps[TableLoad]:
        (yield from self.fetch_catalog(context)).source(table)
        return TableLoad()

    def apply(self, request: ApplyRequest, show: ShowProgress, context: CallContext) -> Steps[dict[str, Any]]:
        yield from self.fetch_catalog(context)
        if request.only:
            raise _needs_node("only")
        self._define(request.definitions)
        return {"control_index": self.catalog.control_index, "changes": [], "warnings": [], "usage": []}

    def plan(self, request: ApplyRequest, context: CallContext) -> Steps[dict[str, Any]]:
        raise _needs_node("plan")

    def erase(self, keys: ErasureKeys, dry_run: bool, context: CallContext) -> Steps[EraseResult]:
        raise _needs_node("erase")

    def erase_status(self, context: CallContext) -> Steps[ErasureStatus]:
        raise _needs_node("erase_status")

    def verify_erasure(self, keys: ErasureKeys, context: CallContext) -> Steps[ErasureFindings]:
        raise _needs_node("verify_erasure")

    def fetch_sources(self, context: CallContext) -> Steps[list[SourceState]]:
        raise _needs_node("sources")

    def stop_sources(self, names: SourceNames, context: CallContext) -> Steps[list[SourceState]]:
        raise _needs_node("stop_sources")

    def resume_sources(
        self, names: SourceNames, options: ResumeOptions, context: CallContext
    ) -> Steps[list[ResumedSource]]:
        raise _needs_node("resume_sources")

    def purge_source(self, name: str, dry_run: bool, context: CallContext) -> Steps[list[str]]:
        raise _needs_node("purge_source")

    def fetch_usage(self, view: str | None, context: CallContext) -> Steps[list[Usage]]:
        raise _needs_node("usage")

    def fetch_records(self, source: str, limit: int, context: CallContext) -> Steps[list[RecentRecord]]:
        raise _needs_node("newest_events")

    def import_files(self, arguments: Sequence[str], show: ShowProgress, context: CallContext) -> Steps[dict[str, Any]]:
        return {"control_index": (yield from self.fetch_catalog(context)).control_index}

    def run_command(self, command: Sequence[str], arguments: Sequence[str]) -> dict[str, Any]:
        raise _needs_node(" ".join(command))

    def read(self, request: ReadRequest, context: CallContext) -> Steps[Batch]:
        return self._stored_values((yield from self.fetch_catalog(context)), request)

    def _stored_values(self, catalog: Catalog, request: ReadRequest, event_fields: Collection[str] = ()) -> Batch:
        batch = request.empty_batch(catalog, self.exact)
        supplied = {*batch.inputs, *event_fields}
        batch.missing_request_values = tuple(sorted(batch.selection.request.keys() - supplied))
        self._notices.log_missing_request_values(batch.missing_request_values)

        as_of = time.time_ns() // 1000 if request.as_of is None else to_micros(request.as_of, "as_of")
        for name, (view, result) in batch.selection.columns.items():
            column = batch.columns[name]
            for row in range(batch.size):
                stored = self.entities.get(_entity_id(view, batch, row), {})
                value, status, flags = stored.get(result, (None, Status.NULL_VALUE if stored else Status.NOT_FOUND, 0))
                column.values.append(_typed(value, column.type, self.exact))
                column.statuses.append(status)
                column.flags.append(flags)
            times = [as_of] * batch.size
            for read in (view.name, *view.sources):
                batch.views[read] = ServedView(times, times, [{0: len(self.pushed)}] * batch.size)
        return batch

    def push_many(
        self, catalog: Catalog, source: str, events: Any, options: PushManyOptions, show: ShowProgress
    ) -> PushCounts:
        name = catalog.input_source(source).name
        if not isinstance(events, list | tuple):
            table = InputTable(events, "events")
            rows = zip(*map(table.values, table.names), strict=True)
            events = [dict(zip(table.names, row, strict=True)) for row in rows]
        pushed = [(name, json.loads(event_json(event))) for event in events[options.get("skip", 0) :]]
        self.pushed += pushed
        return PushCounts(len(pushed), 0, 0, 0, {0: len(self.pushed)})

    def push(self, request: PushRequest, context: CallContext) -> Steps[PushResult]:
        catalog = yield from self.fetch_catalog(context)
        source = catalog.input_source(request.source)
        batch = request.empty_batch(catalog, self.exact)
        if batch.columns:
            paths = {name: field.path for name, field in source.fields.items()}
            keys = {key: request.value_at(paths.get(key, [key])) for key in batch.selection.keys}
            if request.all_features or source.push_returns_all:
                require_key_fields(catalog, source, batch.selection)
            else:
                self._notices.log_omittable_views(source.name, omittable_views(source, batch.selection, keys))
            read = ReadRequest(request.features, InputTable([keys], "event"), request.request)
            batch = self._stored_values(catalog, read, source.fields)
        offset = len(self.pushed)
        self.pushed.append((request.source, None if request.deletes else json.loads(request.payload())))
        return PushResult(Row(batch, 0), Row(batch, 0), {0: offset + 1}, 0, offset)


class _FakeControls(ClientBase):
    def __init__(
        self, definitions: Definitions, *, variables: Variables | None = None, decimals: Decimals = "float"
    ) -> None:
        self._fake = _FakeBackend(definitions, variables, is_exact(decimals))
        self._backend = self._fake
        self._timeout = 1.0

    def set(
        self,
        features: str,
        entity: Mapping[str, Any],
        values: Mapping[str, Any],
        *,
        status: Status | None = None,
        flags: Collection[str] = (),
    ) -> None:
        """Sets values of a view or service for an entity. The default status is PRESENT, or NULL_VALUE for None.

        `flags` has names such as `inexact_input`, and applies to all of these values.
        """
        if unknown := [flag for flag in flags if flag not in FLAG_BITS]:
            raise InvalidRequest(f"there is no flag `{unknown[0]}`; {suggest(unknown[0], FLAG_BITS)}")
        bits = sum(bit for flag, bit in FLAG_BITS.items() if flag in flags)
        batch = ReadRequest(features, InputTable([entity], "entity")).empty_batch(self._fake.catalog, self._fake.exact)
        for name, value in values.items():
            if name not in batch.columns:
                raise NotFound(f"`{features}` has no feature `{name}`; {suggest(name, batch.columns)}")
            view, result = batch.selection.columns[name]
            if view.results[result].shape == "list" and (items := as_list(value)) is not None:
                value = list(map(plain, items))
            default = Status.NULL_VALUE if value is None else Status.PRESENT
            stored = self._fake.entities.setdefault(_entity_id(view, batch, 0), {})
            stored[result] = (value, Status(status or default), bits)

    def fail(self, *errors: Error) -> None:
        """Makes the next calls raise these errors, one each."""
        self._fake.errors += errors

    @property
    def pushed(self) -> list[tuple[str, Any]]:
        """The source and the parsed JSON of each pushed event; None for a deleted row."""
        return list(self._fake.pushed)


class Fake(_FakeControls, Client):
    """A `Client` that returns the values of `set`, and checks names and keys against the definitions.

    Other entities are NOT_FOUND, and other features of a known entity are NULL_VALUE. Nothing is computed: a push is
    recorded in `pushed` and changes no value, nor does an import. A push returns all requested views, and logs those
    that a node could omit.

    The program reads the definitions. Where it is not installed, pass a saved report of `validate` in their place.
    """


class AsyncFake(_FakeControls, AsyncClient):
    """`Fake` in place of an `AsyncClient`."""


def _needs_node(subject: str) -> InvalidRequest:
    return InvalidRequest(f"a fake computes nothing, so it has no `{subject}`; use a node")


def _entity_id(view: View, batch: Batch, row: int) -> tuple[str, ...]:
    return (view.name, *(batch.inputs[key][row] for key in view.keys))


def _typed(value: Any, result: ResultType, exact: bool) -> Any:
    if isinstance(value, list):
        return [_typed(item, result, exact) for item in value]
    if isinstance(value, int | float | Decimal) and result.item in ("decimal", "float"):
        return number(str(value), result, exact)
    return value
