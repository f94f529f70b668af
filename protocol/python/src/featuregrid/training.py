"""Point-in-time features for the rows of a frame. The `featuregrid` program computes them, with the serving code."""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypedDict, TypeVar, cast, overload

from ._catalog import Features
from ._definition_set import DefinitionSet, Variables
from ._diagnostics import log, optional_import
from ._encoding import plain
from ._program import PROGRESS_LINES, flags, run_program
from ._progress import ShowProgress, progress_bar
from ._scratch import scratch_folder
from ._streams import ArrowStream, library_of
from ._tables import InputTable, Table
from ._times import Duration, Time, from_micros, to_micros
from ._training_options import begin_waiting, program_flags, served_version, wait_flags, wanted_features
from ._values import Decimals, is_exact
from .client import Client
from .definitions import Definitions, catalog_in, load, run_check
from .errors import InvalidRequest

if TYPE_CHECKING:
    from typing_extensions import Unpack

SpineT = TypeVar("SpineT", bound=Table)


class LazyFrame(Protocol):
    def collect_schema(self) -> Any: ...

    def collect(self) -> Any: ...


class EvaluateOptions(TypedDict, total=False):
    features: Features | None
    service: str | None
    variables: Variables | None
    as_of_column: str
    full_names: bool
    status: bool
    decimals: Decimals
    lists: Literal["json", "native"]
    prefix: str
    progress: bool | None
    decimal_mark: Literal["point", "comma"] | None
    date_order: Literal["month-first", "day-first"] | None
    zone: str | None
    spine_from: str | None
    own_event: Literal["exclude", "include"] | None
    start: Time | None
    until: Time | None
    where: str | None
    labels: Mapping[str, str] | None
    labels_until: Time | None
    labels_complete: Mapping[str, Sequence[tuple[Time, Time]]] | None


class TrainingOptions(EvaluateOptions, total=False):
    known: Literal["as-known", "as-happened"] | None
    memory: str | None
    threads: int | None
    wait: Duration | None
    incomplete: Literal["refuse", "allow"]
    allow_gap: bool


@overload
def training_set(
    definitions: Definitions,
    events: Any,
    spine: str | os.PathLike[str] | LazyFrame | None = None,
    **options: Unpack[TrainingOptions],
) -> Any: ...


@overload
def training_set(
    definitions: Definitions, events: Any, spine: SpineT, **options: Unpack[TrainingOptions]
) -> SpineT: ...


@overload
def training_set(
    definitions: Definitions, events: Any, spine: ArrowStream, **options: Unpack[TrainingOptions]
) -> Any: ...


def training_set(
    definitions: Definitions,
    events: Any,
    spine: Any = None,
    *,
    features: Features | None = None,
    service: str | None = None,
    variables: Variables | None = None,
    known: Literal["as-known", "as-happened"] | None = None,
    as_of_column: str = "as_of",
    full_names: bool = False,
    status: bool = True,
    decimals: Decimals = "float",
    lists: Literal["json", "native"] = "json",
    prefix: str = "",
    memory: str | None = None,
    threads: int | None = None,
    wait: Duration | None = None,
    incomplete: Literal["refuse", "allow"] = "refuse",
    allow_gap: bool = False,
    progress: bool | None = None,
    decimal_mark: Literal["point", "comma"] | None = None,
    date_order: Literal["month-first", "day-first"] | None = None,
    zone: str | None = None,
    spine_from: str | None = None,
    own_event: Literal["exclude", "include"] | None = None,
    start: Time | None = None,
    until: Time | None = None,
    where: str | None = None,
    labels: Mapping[str, str] | None = None,
    labels_until: Time | None = None,
    labels_complete: Mapping[str, Sequence[tuple[Time, Time]]] | None = None,
) -> Any:
    """Returns a copy of the spine with a column NAME and NAME__status for each feature, and the column `flags`.

    Raises `IncompleteHistory` if rows are newer than the event history, which nodes write every 5 minutes by default.
    Event files and frames are not checked.

    Args:
        definitions: As in `Client.apply`, or a `Client`. A client stands for the version that served most rows
            if the spine is a frame with `control_index`, and else for the active one.
        events: The event history (`s3://BUCKET/PREFIX`, `file:///FOLDER`), one or several files, a frame or an Arrow
            stream; with several sources, a dict of these by source. A frame has a column for each field, the event time
            and the event id, named as the field or as its path. Columns may be nested, and rows be in any
            order. A frame with `payload` and `offset` holds records, as in docs/reference/files.md. A stream is like a
            frame, but is not held in memory. A table is a source too; in a list, `TABLE=PATH` or a last dict by table
            after the event history replaces the history of that table.
        spine: A frame of pandas, Polars, DuckDB or Arrow, a list of dicts or a file, with join keys and times.
            Optional columns are request values, `known_at`, `token`, and `tokens` of `Rows.spine()`, which replaces
            the times. Views whose key is null have no value and no status. A number as a time is seconds,
            milliseconds, microseconds or nanoseconds, by its size. A `LazyFrame` is collected. For a file, the
            result is a frame of pandas, or a table of Arrow if pandas is not installed. An Arrow stream is held in
            memory, and the result is a table of Arrow.
        features, service: As in `Client.get`. Default: all views whose join keys the spine has, in order of name.
        variables: The values of the variables that the definitions declare.
        known: "as-known" counts the events that a read saw at the time, "as-happened" all events before `as_of`.
            Default: "as-known", but with `spine_from` "as-happened" if no event has an arrival.
        as_of_column: The column of the spine that has the times.
        full_names: As in `Client.get`.
        status: False leaves out the statuses and the flags.
        decimals: "float" returns the nearest double, "exact" a `Decimal`.
        lists: How the program passes on the lists of one expression, such as `top_k`. The result has real lists
            either way, but "native" saves parsing them.
        prefix: Text before the names of the added columns.
        memory: The program's limit, for example "8GiB". Default: half of the machine's memory.
        threads: How many the program uses. Default: one for each core.
        wait: Seconds to wait for the event history. If `definitions` is a `Client`, its cluster writes it now.
        incomplete: "allow" computes newer rows from the events that are there, with a warning.
        allow_gap: True continues without files of the event history that are gone, and flags the values.
        progress: Whether to show a bar. Default: in terminals and notebooks, after a second.
        decimal_mark: That of the numbers in CSV files. Default: what each column shows.
        date_order: That of dates such as 3/5/2026 in those files. Default: what each column shows.
        zone: That of the times without one in frames, files and the spine, for example "Europe/Berlin". The `zone` of
            a field takes precedence. Parquet files stay in UTC, with a warning, if `zone` may be meant for other input.
        spine_from: Instead of `spine`, a source with a row for each of its events. The result has the declared fields,
            `event_timestamp`, `as_of`, `partition` and `offset`, in order of time. It is a frame of the same library as
            those events, or else of pandas.
        own_event: With `spine_from`, whether the values of a row "include" its own event. Default: "exclude".
        start, until: With `spine_from`, the first time of the rows, and their end. Earlier events still count.
        where: With `spine_from`, a condition on the fields of the rows, for example "amount > 0".
        labels: Further columns, such as `{"fraud": "disputes:count_30d"}`. Each has a feature over the rolling window
            that begins at the row's time, and is null until its source is complete beyond that window.
        labels_until: The time at which the events of the labels end, if that is after the newest one. Default: the end
            of the event history, or the newest event in the files or frames.
        labels_complete: For each label, the periods in which none of its events is missing, such as a holiday:
            `{"fraud": [(start, end)]}`. A silence in such a period makes no label null, and a dip causes no warning.
    """
    # Imported late, because reads must work without pyarrow.
    optional_import("pyarrow")
    from ._offline.events import event_arguments
    from ._offline.output import AddedColumns
    from ._offline.spine import EventSpine, FileSpine, FrameSpine, Spine, SpineOptions, find_labels

    if (spine is None) == (spine_from is None):
        raise InvalidRequest("pass either `spine`, or `spine_from` with the source whose events are the rows")
    if own_event not in (None, "exclude", "include"):
        raise InvalidRequest(f'`own_event` is {own_event!r}; use "exclude" or "include"')
    if not isinstance(labels or {}, Mapping):
        raise InvalidRequest('`labels` must be a dict such as {"NAME": "VIEW:FEATURE"}')
    if spine_from is not None and until is None and wait and isinstance(events, str) and "://" in events:
        # The program would wait for its own start, which is after the history has been written on request.
        until = datetime.now(timezone.utc)
    times = {"from": _time_text(start, "start", zone), "until": _time_text(until, "until", zone)}
    event_flags = flags(own_event=own_event, where=where, **times)
    if spine_from is None and event_flags:
        raise InvalidRequest("`own_event`, `start`, `until` and `where` need `spine_from`; filter the spine instead")
    if not labels and (labels_complete or labels_until is not None):
        raise InvalidRequest("`labels_until` and `labels_complete` need `labels`")
    if spine_from is None:
        known = known or "as-known"

    options = program_flags(known, incomplete, lists, allow_gap=allow_gap, memory=memory, threads=threads)
    options += flags(decimal_mark=decimal_mark, date_order=date_order, zone=zone, progress="json")
    options += flags(labels_until=_time_text(labels_until, "labels_until", zone))
    options += [f"--label={name}={reference}" for name, reference in (labels or {}).items()]
    options += _confirmation_flags(labels_complete or {}, zone)
    table = None if spine is None or isinstance(spine, str | os.PathLike) else InputTable(spine, "spine", zone)
    active = load(definitions, variables)
    loaded = _served_version(definitions, table) or active
    catalog = catalog_in(run_check("validate", loaded))
    wanted = SpineOptions(
        wanted_features(features, service), full_names, as_of_column, find_labels(labels or {}, catalog)
    )
    added = AddedColumns(prefix, is_exact(decimals), status, wanted.labels)
    rows: Spine
    if spine_from is not None:
        own = events.get(catalog.source(spine_from).parent or spine_from) if isinstance(events, Mapping) else events
        rows = EventSpine(spine_from, event_flags, catalog, wanted, library_of(own), added.exact)
    elif table is None:
        rows = FileSpine(os.fspath(cast("str | os.PathLike[str]", spine)), catalog, wanted)
    else:
        rows = FrameSpine(table, catalog, wanted)
        added.check_names(table, rows.selection)
    options += wait_flags(begin_waiting(definitions, events, wait))

    with scratch_folder() as folder, progress_bar(progress, "reading the spine", "rows") as show:
        files = loaded.write(folder / "definitions")
        output = folder / "output.arrows"
        options += flags(output=output) + loaded.flags()
        options += flags(shared_zone=rows.has_used_zone)
        options += event_arguments(events, catalog, rows, known and known == "as-known", zone, folder, show)
        if (of_spine := rows.arguments(folder)) is None:
            return added.add_to(rows, None)
        report = run_program("training-set", str(files), *of_spine, *options, on_line=partial(_show, show))
        log.info("training set: %s", report)
        return added.add_to(rows, output)


@overload
def evaluate(
    definitions: Definitions,
    events: Any,
    spine: str | os.PathLike[str] | LazyFrame | None = None,
    **options: Unpack[EvaluateOptions],
) -> Any: ...


@overload
def evaluate(definitions: Definitions, events: Any, spine: SpineT, **options: Unpack[EvaluateOptions]) -> SpineT: ...


@overload
def evaluate(definitions: Definitions, events: Any, spine: ArrowStream, **options: Unpack[EvaluateOptions]) -> Any: ...


def evaluate(definitions: Definitions, events: Any, spine: Any = None, **options: Unpack[EvaluateOptions]) -> Any:
    """Tries definitions on events, without a node. This is `training_set` with `known="as-happened"`."""
    return training_set(definitions, events, spine, known="as-happened", **options)


def _confirmation_flags(periods_by_label: object, zone: str | None) -> list[str]:
    mistake = '`labels_complete` must be a dict such as {"fraud": [(start, end)]}'
    if not isinstance(periods_by_label, Mapping):
        raise InvalidRequest(mistake)
    arguments = []
    for label, periods in periods_by_label.items():
        if not isinstance(periods, Sequence):
            raise InvalidRequest(mistake)
        for period in periods:
            if not isinstance(period, tuple | list) or len(period) != 2 or any(time is None for time in period):
                raise InvalidRequest(mistake)
            start, end = (_time_text(time, "labels_complete", zone) for time in period)
            arguments.append(f"--labels-complete={label}={start}..{end}")
    return arguments


def _time_text(time: Time | None, name: str, zone: str | None) -> str | None:
    return None if time is None else from_micros(to_micros(plain(time), name, zone)).isoformat()


def _show(show: ShowProgress, line: str) -> None:
    """Takes a line of the program's stderr."""
    report = json.loads(line) if line.startswith(PROGRESS_LINES) else {}
    if "waiting" in report:
        show("waiting for the event history", 0, 0)
    elif (counts := report.get("progress")) and counts["queries"]:
        show(f"{counts['records']:,} events read", counts["evaluated"], counts["queries"])


def _served_version(definitions: Definitions, spine: InputTable | None) -> DefinitionSet | None:
    if not isinstance(definitions, Client) or spine is None or "control_index" not in spine.names:
        return None
    return served_version(definitions, Counter(map(plain, spine.values("control_index"))).items())
