"""Appends many events with `featuregrid push --events`."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal, TypedDict

from ._catalog import Catalog, Source
from ._diagnostics import log, optional_import
from ._encoding import event_json
from ._nodes import NodePool
from ._program import JSON, PROGRESS_LINES, flags, run_program
from ._progress import ShowProgress
from ._scratch import scratch_folder
from ._tables import paths_of
from .errors import InvalidRequest, ProgramFailed
from .results import PushCounts


class PushManyOptions(TypedDict, total=False):
    skip: int
    zone: str | None
    decimal_mark: Literal["point", "comma"] | None
    date_order: Literal["month-first", "day-first"] | None


def push_many(
    nodes: NodePool, catalog: Catalog, name: str, events: Any, options: PushManyOptions, show: ShowProgress
) -> PushCounts:
    warnings: list[str] = []
    has_begun = False

    def on_line(line: str) -> None:
        nonlocal has_begun
        if line.startswith(PROGRESS_LINES):
            counts = json.loads(line)["progress"]
            has_begun = True
            show("pushing the events", counts["done"], counts["events"])

    def on_warning(warning: str) -> None:
        # Not a `DataWarning`: as an exception, it would suggest that the events were not appended.
        log.warning("push to `%s`: %s", name, warning)
        warnings.append(warning)

    with scratch_folder() as folder:
        paths = _paths(events, catalog.input_source(name), catalog, options.get("zone"), folder, show)
        arguments = [f"--address={nodes.addresses()[0]}", "--child", JSON, *flags(**options)]
        arguments += [*(f"--events={path}" for path in paths), "--", name]
        environment = nodes.credentials.environment()
        try:
            report = run_program(
                "push",
                *arguments,
                environment=environment,
                on_line=on_line,
                on_warning=on_warning,
                ends_gracefully=True,
            )
        except ProgramFailed as error:
            if has_begun and error.reason in ("partly_pushed", "killed"):
                error.outcome = "unknown"
            raise
    token = {int(partition): offset for partition, offset in report["token"].items()}
    return PushCounts(
        report["appended"], report["late"], report["invalid"], report["maybe_late"], token, tuple(warnings)
    )


def _paths(
    events: Any, source: Source, catalog: Catalog, zone: str | None, folder: Path, show: ShowProgress
) -> list[str]:
    """Files and dicts need no Arrow."""
    if isinstance(events, Mapping):
        raise InvalidRequest("`events` is one dict; pass a list of them or a frame, or use `push`")
    items = events if isinstance(events, list | tuple) else [events]
    if not zone and all(isinstance(item, Mapping) for item in items):
        with (path := folder / "events.jsonl").open("w", encoding="utf-8") as file:
            file.writelines(event_json(item) + "\n" for item in items)
        return [str(path)]
    if paths := paths_of(events):
        return paths
    optional_import("pyarrow")
    from ._offline.events import import_paths

    return import_paths(events, source, catalog, zone, folder, show, skips_invalid=True)
