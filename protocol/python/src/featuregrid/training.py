"""Point-in-time features for the rows of a frame. The `featuregrid` program computes them, with the serving code."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Literal, TypeVar

from ._catalog import Catalog, Features
from ._diagnostics import optional_import, warn
from ._program import run_program
from ._tables import InputTable, Table
from ._values import Decimals, is_exact
from .definitions import Definitions, load, run_check
from .errors import InvalidRequest

SpineT = TypeVar("SpineT", bound=Table)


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
) -> SpineT:
    """Returns a copy of the spine with a column NAME and NAME__status for each feature, and the column `flags`.

    Nothing checks that the events are complete. Nodes write the event history every 5 minutes by default, and rows
    that are newer get wrong values without an error. Rows also differ if they were served under other definitions.

    Args:
        definitions: A path, YAML text, a dict or a `Client`.
        events: The event history (`s3://BUCKET/PREFIX`, `file:///FOLDER`), one or several files, or a frame; with
            several sources, a dict of files or frames by source. A frame has a column for each field, the event time
            and the event id, named as the field or as its path. It is sorted by `applied_at` if it has that column,
            else by event time. A frame with `payload` and `offset` holds records, as in protocol/TRAINING.md.
        spine: A frame of pandas, Polars, DuckDB or Arrow, or a list of dicts, with join keys and `as_of`. Optional
            columns are request values, `known_at`, `token`, and `tokens` of `Rows.spine()`, which replaces the times.
            Each row needs the keys of one view; views whose key is null have no value and no status. Whole numbers
            as times are milliseconds.
        features: As in `Client.get`. Default: all views whose join keys the spine has.
        known: "as-known" counts the events that a read saw at the time, "as-happened" all events before `as_of`.
        decimals: "float" returns the nearest double, "exact" a `Decimal`.
        prefix: Text before the names of the added columns.
        memory: The program's limit, for example "8GiB". Default: half of the machine's memory.
    """
    # Imported late, because reads must work without pyarrow.
    optional_import("pyarrow")
    from ._offline.events import event_arguments
    from ._offline.output import attach, check_names, read_columns
    from ._offline.spine import Spine

    if known not in ("as-known", "as-happened"):
        raise InvalidRequest(f'`known` is {known!r}; use "as-known" or "as-happened"')
    exact = is_exact(decimals)
    loaded = load(definitions)
    run_check("validate", loaded)
    catalog = Catalog(loaded.text)
    table = InputTable(spine, "spine")
    rows = Spine(table, catalog, features)
    check_names(table, rows.selection, prefix)

    with TemporaryDirectory(prefix="featuregrid-") as name:
        folder = Path(name)
        definitions_file = folder / "definitions.yaml"
        definitions_file.write_text(loaded.text, encoding="utf-8")
        output = folder / "output.parquet"
        options = [f"--spine={rows.write(folder)}", f"--output={output}", f"--known={known}", "--report=json"]
        options += event_arguments(events, catalog, rows, known == "as-known", folder)
        if memory:
            options.append(f"--memory={memory}")
        report = run_program("training-set", str(definitions_file), *options) if len(table) else None
        columns = read_columns(output if report else None, rows, exact, prefix)
    if report:
        _warn_about_events(report)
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
) -> SpineT:
    """Tries definitions on events, without a node. This is `training_set` with `known="as-happened"`."""
    return training_set(
        definitions, events, spine, features=features, known="as-happened", decimals=decimals, prefix=prefix
    )


def _warn_about_events(report: dict[str, Any]) -> None:
    if report["records"] == 0:
        warn("no events were found, so all entities are unknown; check `events`")
    elif report["late"] or report["dead_lettered"]:
        warn(
            f"of {report['records']} events, {report['late']} are late and {report['dead_lettered']} are invalid, "
            "and these do not count; check their order, times and keys"
        )
