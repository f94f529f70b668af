"""Point-in-time features for the rows of a frame. The `featuregrid` program computes them, with the serving code."""

import math
import time
from collections import Counter
from typing import Any, Literal, TypeVar

from ._catalog import Features
from ._diagnostics import log, optional_import
from ._encoding import plain
from ._program import run_program
from ._scratch import scratch_folder
from ._tables import InputTable, Table
from ._times import Duration, to_seconds
from ._values import Decimals, is_exact
from .client import Client
from .definitions import Definitions, DefinitionsText, catalog_in, load, run_check
from .errors import Error, InvalidRequest

SpineT = TypeVar("SpineT", bound=Table)

# After this long, the program takes over the waiting. It knows which sources the spine needs.
_WRITE_HISTORY_SECONDS = 30


def training_set(
    definitions: Definitions,
    events: Any,
    spine: SpineT,
    *,
    features: Features | None = None,
    known: Literal["as-known", "as-happened"] = "as-known",
    decimals: Decimals = "float",
    prefix: str = "",
    memory: str | None = None,
    wait: Duration | None = None,
    incomplete: Literal["refuse", "allow"] = "refuse",
    progress: bool | None = None,
    decimal_mark: Literal["point", "comma"] | None = None,
    date_order: Literal["month-first", "day-first"] | None = None,
    zone: str | None = None,
) -> SpineT:
    """Returns a copy of the spine with a column NAME and NAME__status for each feature, and the column `flags`.

    Raises `IncompleteHistory` if rows are newer than the event history, which nodes write every 5 minutes by default.
    Event files and frames are not checked.

    Args:
        definitions: A path, YAML text, a dict or a `Client`. A client stands for the version that served most rows
            if the spine has `control_index`, and else for the active one.
        events: The event history (`s3://BUCKET/PREFIX`, `file:///FOLDER`), one or several files, or a frame; with
            several sources, a dict of files or frames by source. A frame has a column for each field, the event time
            and the event id, named as the field or as its path. Columns may be nested, and rows be in any
            order. A frame with `payload` and `offset` holds records, as in docs/reference/files.md. A table is a
            source too; in a list, `TABLE=PATH` after the event history replaces the history of that table.
        spine: A frame of pandas, Polars, DuckDB or Arrow, or a list of dicts, with join keys and `as_of`. Optional
            columns are request values, `known_at`, `token`, and `tokens` of `Rows.spine()`, which replaces the times.
            Each row needs the keys of one view; views whose key is null have no value and no status. Whole numbers
            as times are milliseconds.
        features: As in `Client.get`. Default: all views whose join keys the spine has.
        known: "as-known" counts the events that a read saw at the time, "as-happened" all events before `as_of`.
        decimals: "float" returns the nearest double, "exact" a `Decimal`.
        prefix: Text before the names of the added columns.
        memory: The program's limit, for example "8GiB". Default: half of the machine's memory.
        wait: Seconds to wait for the event history. If `definitions` is a `Client`, its cluster writes it now.
        incomplete: "allow" computes newer rows from the events that are there, with a warning.
        progress: Whether to show a bar. Default: in terminals and notebooks, after a second.
        decimal_mark: That of the numbers in CSV files of events. Default: what each column shows.
        date_order: That of dates such as 3/5/2026 in those files. Default: what each column shows.
        zone: That of their times without an offset, for example "Europe/Berlin". It does not apply to frames.
    """
    # Imported late, because reads must work without pyarrow.
    optional_import("pyarrow")
    from ._offline.events import event_arguments
    from ._offline.output import attach, check_names, read_columns
    from ._offline.progress import progress_bar
    from ._offline.spine import Spine

    if known not in ("as-known", "as-happened"):
        raise InvalidRequest(f'`known` is {known!r}; use "as-known" or "as-happened"')
    if incomplete not in ("refuse", "allow"):
        raise InvalidRequest(f'`incomplete` is {incomplete!r}; use "refuse" or "allow"')
    exact = is_exact(decimals)
    seconds = 0 if wait is None else to_seconds(wait, "wait")
    table = InputTable(spine, "spine")
    loaded = _served_version(definitions, table) or load(definitions)
    catalog = catalog_in(run_check("validate", loaded))
    rows = Spine(table, catalog, features)
    check_names(table, rows.selection, prefix)
    if seconds and isinstance(definitions, Client) and isinstance(events, str) and "://" in events:
        seconds -= _write_history(definitions, seconds)

    with scratch_folder() as folder, progress_bar(progress) as on_line:
        definitions_file = folder / "definitions.yaml"
        definitions_file.write_text(loaded.text, encoding="utf-8")
        output = folder / "output.parquet"
        options = [f"--spine={rows.write(folder)}", f"--output={output}", f"--known={known}", "--report=json"]
        options += [f"--incomplete={incomplete}", "--progress=json", "--end-with-stdin"]
        options += [f"--views={view.name}" for view in rows.selection.views]
        options += event_arguments(events, catalog, rows, known == "as-known", folder)
        if seconds > 0:
            options.append(f"--wait={math.ceil(seconds * 1000)}ms")
        optional = {"memory": memory, "decimal-mark": decimal_mark, "date-order": date_order, "zone": zone}
        options += [f"--{flag}={value}" for flag, value in optional.items() if value]
        report = run_program("training-set", str(definitions_file), *options, on_line=on_line) if len(table) else None
        columns = read_columns(output if report else None, rows, exact, prefix)
    result: SpineT = attach(table, columns)
    return result


def evaluate(
    definitions: Definitions,
    events: Any,
    spine: SpineT,
    *,
    features: Features | None = None,
    decimals: Decimals = "float",
    prefix: str = "",
    progress: bool | None = None,
    decimal_mark: Literal["point", "comma"] | None = None,
    date_order: Literal["month-first", "day-first"] | None = None,
    zone: str | None = None,
) -> SpineT:
    """Tries definitions on events, without a node. This is `training_set` with `known="as-happened"`."""
    return training_set(
        definitions,
        events,
        spine,
        features=features,
        known="as-happened",
        decimals=decimals,
        prefix=prefix,
        progress=progress,
        decimal_mark=decimal_mark,
        date_order=date_order,
        zone=zone,
    )


def _served_version(definitions: Definitions, spine: InputTable) -> DefinitionsText | None:
    if not isinstance(definitions, Client) or "control_index" not in spine.names:
        return None
    versions = definitions._versions()
    by_text = Counter(versions[index] for index in map(plain, spine.values("control_index")) if index in versions)
    return DefinitionsText(repr(definitions), by_text.most_common(1)[0][0]) if by_text else None


def _write_history(client: Client, seconds: float) -> float:
    """Returns how long it took. A failure only means that the history is written at the usual time."""
    begin = time.monotonic()
    try:
        client._write_history(min(seconds, _WRITE_HISTORY_SECONDS))
    except Error as error:
        log.info("the event history was not written on request: %s", error)
    return time.monotonic() - begin
