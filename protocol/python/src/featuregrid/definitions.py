"""Infers, checks and saves definitions, with the `featuregrid` program."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, TypeAlias

from google.protobuf import json_format

from ._catalog import Catalog
from ._definition_files import DefinitionFile, WrittenDefinitions
from ._definition_set import DefinitionSet, Variables, of_cluster, read
from ._diagnostics import optional_import
from ._program import flags, run_program
from ._scratch import scratch_folder
from ._streams import ArrowStream
from ._tables import Table
from ._wire import DESCRIBE
from .client import Client
from .definition_types import DefinitionsDict
from .errors import DefinitionsError, InvalidRequest, Mistake, ProgramFailed

Definitions: TypeAlias = WrittenDefinitions | Client
"""A file, a folder, YAML text, a dict, a list of these, or a client, for the active definitions of its cluster."""


def infer(
    events: Table | ArrowStream | str | os.PathLike[str],
    *,
    key: str | Sequence[str] | None = None,
    time: str | None = None,
    changes: bool = False,
    table: bool = False,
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
        changes: Whether each log record replaces the row with its key. Default: for Debezium, Maxwell and DMS.
        table: Whether changes of rows become a table even if they could be aggregated.
        name: That of the project and the source. Default: that of the file, or `events`.
        sample: The number of rows to read.
        zone, decimal_mark, date_order: As in `training_set`.
    """
    if table and (key is not None or time is not None):
        raise InvalidRequest("with `table=True`, the key of each change is that of its row; leave out `key` and `time`")
    with scratch_folder() as folder:
        if not isinstance(events, str | os.PathLike):
            optional_import("pyarrow")
            from ._offline.events import write_table

            events = write_table(events, "events", zone, folder)
        keys = key if key is None or isinstance(key, str) else ",".join(key)
        options = flags(key=keys, time=time, changes=changes, table=table, name=name, sample=sample)
        options += flags(zone=zone, decimal_mark=decimal_mark, date_order=date_order)
        report = run_program("init", *options, "--output=-", "--report=json", "--", os.fspath(events))
    inferred: DefinitionsDict = report["definitions"]
    return inferred


def dump(
    definitions: Definitions, path: str | os.PathLike[str] | None = None, *, variables: Variables | None = None
) -> str:
    """Returns definitions as the YAML that a cluster stores, and writes that to `path`. Raises `DefinitionsError`."""
    text = _resolved(load(definitions, variables)).files[0].text
    if path is not None:
        Path(path).write_text(text, encoding="utf-8")
    return text


def validate(definitions: Definitions, *, variables: Variables | None = None) -> dict[str, Any]:
    """Returns the report of `featuregrid validate`: views, services and state sizes. Raises `DefinitionsError`."""
    report = run_check("validate", load(definitions, variables))
    del report["definitions"]
    return report


def plan(old: Definitions, new: Definitions, *, variables: Variables | None = None) -> dict[str, Any]:
    """Returns the report of `featuregrid plan OLD NEW`: `changes`, `warnings` and `memory`. Raises `DefinitionsError`.

    `variables` hold for each version that is no client. `Client.plan` asks a cluster, and also tells who reads what.
    """
    current, changed = (load(it, None if isinstance(it, Client) else variables) for it in (old, new))
    # The program gives variables to both versions, of which one may not declare them.
    report = run_check("plan", _resolved(current), _resolved(changed) if changed.variables else changed)
    # An empty list would say that nobody reads what is removed.
    report.pop("usage", None)
    return report


def catalog_of(definitions: Definitions, variables: Variables | None = None) -> Catalog:
    if isinstance(definitions, Client) and not variables:
        return definitions._catalog()
    return catalog_in(validate(definitions, variables=variables))


def catalog_in(report: Mapping[str, Any]) -> Catalog:
    """Reads a report of `validate`. Only the program interprets definitions."""
    description = DESCRIBE.response().description
    return Catalog(json_format.ParseDict(report["description"], description, ignore_unknown_fields=True))


def load(definitions: Definitions, variables: Variables | None = None) -> DefinitionSet:
    if not isinstance(definitions, Client):
        return read(definitions, variables)
    if variables:
        raise DefinitionsError("the variables in the definitions of a cluster are replaced already; omit `variables`")
    return of_cluster(repr(definitions), definitions.definitions())


def run_check(command: str, *versions: DefinitionSet) -> dict[str, Any]:
    """Runs a command on definitions. Variables and mistakes are those of the last version."""
    last = versions[-1]
    with scratch_folder() as folder:
        paths = [version.write(folder / str(number)) for number, version in enumerate(versions)]
        try:
            report = run_program(command, *map(str, paths), *last.flags(), "--output=json")
        except ProgramFailed as error:
            if undeclared := re.search(r"--var .*: no file of .* (declares .*)", str(error)):
                raise DefinitionsError(f"no file of the definitions {undeclared[1]}") from None
            raise
    if mistakes := [_mistake(found, last.copies(paths[-1])) for found in report.get("mistakes", ())]:
        raise last.error(mistakes, report["more"])
    return report


def _resolved(definitions: DefinitionSet) -> DefinitionSet:
    """One valid file without variables."""
    return DefinitionSet([DefinitionFile("<dump>", run_check("validate", definitions)["definitions"])])


def _mistake(found: Mapping[str, Any], copies: Mapping[Path, DefinitionFile]) -> Mistake:
    """With the names of the original files."""
    message = found["message"]
    for path, file in copies.items():
        message = message.replace(str(path), file.name)
    original = copies.get(Path(found["file"]))
    return Mistake(found["line"], found["column"], message, original.name if original else "")
