"""Infers, checks and saves definitions, with the `featuregrid` program."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, TypeAlias

from google.protobuf import json_format

from ._catalog import Catalog
from ._definitions_text import DefinitionsText, WrittenDefinitions, read
from ._diagnostics import optional_import
from ._program import flags, run_program
from ._scratch import scratch_folder
from ._streams import ArrowStream
from ._tables import Table
from ._wire import DESCRIBE
from .client import Client
from .definition_types import DefinitionsDict
from .errors import Mistake

Definitions: TypeAlias = WrittenDefinitions | Client
"""A path, YAML text, a dict of the same structure, or a client, which stands for its cluster's active definitions."""


def infer(
    events: Table | ArrowStream | str | os.PathLike[str],
    *,
    key: str | Sequence[str] | None = None,
    time: str | None = None,
    name: str | None = None,
    sample: int = 10_000,
    zone: str | None = None,
    decimal_mark: Literal["point", "comma"] | None = None,
    date_order: Literal["month-first", "day-first"] | None = None,
) -> DefinitionsDict:
    """Returns first definitions for some events, as `featuregrid init` writes them: a source and a feature view.

    Args:
        events: A frame, a list of dicts, an Arrow stream, a file or a folder.
        key: The columns of the join keys. Default: the only one that is named like `user_id` and whose values repeat.
        time: The column of the event time. Default: the only one with times.
        name: That of the project and the source. Default: that of the file, or `events`.
        sample: The number of rows to read.
        zone, decimal_mark, date_order: As in `training_set`.
    """
    with scratch_folder() as folder:
        if not isinstance(events, str | os.PathLike):
            optional_import("pyarrow")
            from ._offline.events import write_table

            events = write_table(events, "events", zone, folder)
        keys = key if key is None or isinstance(key, str) else ",".join(key)
        options = flags(key=keys, time=time, name=name, sample=sample)
        options += flags(zone=zone, decimal_mark=decimal_mark, date_order=date_order)
        report = run_program("init", *options, "--output=-", "--report=json", "--", os.fspath(events))
    inferred: DefinitionsDict = report["definitions"]
    return inferred


def dump(definitions: Definitions, path: str | os.PathLike[str] | None = None) -> str:
    """Returns definitions as YAML, and writes that to `path`. Raises `DefinitionsError` unless they are valid."""
    loaded = load(definitions)
    run_check("validate", loaded)
    if path is not None:
        Path(path).write_text(loaded.text, encoding="utf-8")
    return loaded.text


def validate(definitions: Definitions) -> dict[str, Any]:
    """Returns the report of `featuregrid validate`: views, services and state sizes. Raises `DefinitionsError`."""
    return run_check("validate", load(definitions))


def plan(old: Definitions, new: Definitions) -> dict[str, Any]:
    """Returns the report of `featuregrid plan`: `changes`, `warnings` and `memory`. Raises `DefinitionsError`."""
    current = load(old)
    run_check("validate", current)
    return run_check("plan", current, load(new))


def catalog_of(definitions: Definitions) -> Catalog:
    return definitions._catalog() if isinstance(definitions, Client) else catalog_in(validate(definitions))


def catalog_in(report: Mapping[str, Any]) -> Catalog:
    """Reads a report of `validate`. Only the program interprets definitions."""
    description = DESCRIBE.response().description
    return Catalog(json_format.ParseDict(report["description"], description, ignore_unknown_fields=True))


def load(definitions: Definitions) -> DefinitionsText:
    if isinstance(definitions, Client):
        return DefinitionsText(repr(definitions), definitions.definitions())
    return read(definitions)


def run_check(command: str, *versions: DefinitionsText) -> dict[str, Any]:
    """Runs a command on definitions. Mistakes are attributed to the last version."""
    with scratch_folder() as folder:
        paths = [Path(folder, f"{number}.yaml") for number in range(len(versions))]
        for path, version in zip(paths, versions, strict=True):
            path.write_text(version.text, encoding="utf-8")
        report = run_program(command, *map(str, paths), "--output=json")
    if mistakes := [Mistake(found["line"], found["column"], found["message"]) for found in report.get("mistakes", ())]:
        raise versions[-1].error(mistakes, report["more"])
    return report
