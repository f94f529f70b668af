"""Checks definitions and their changes, with the `featuregrid` program."""

import codecs
import io
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from google.protobuf import json_format

from ._catalog import Catalog
from ._program import run_program
from ._scratch import scratch_folder
from ._wire import DESCRIBE
from .client import Client
from .errors import DefinitionsError, Mistake

Definitions: TypeAlias = str | os.PathLike[str] | Mapping[str, Any] | Client
"""A path, YAML text, a dict of the same structure, or a client, which stands for its cluster's active definitions."""
_FILE_BYTES_MAX = 1 << 20


@dataclass(frozen=True)
class DefinitionsText:
    origin: str
    text: str


def validate(definitions: Definitions) -> dict[str, Any]:
    """Returns the report of `featuregrid validate`: views, services and state sizes. Raises `DefinitionsError`."""
    return run_check("validate", load(definitions))


def plan(old: Definitions, new: Definitions) -> dict[str, Any]:
    """Returns the report of `featuregrid plan`: `changes` and `memory`. A refused change raises `DefinitionsError`."""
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
    if isinstance(definitions, Mapping):
        try:
            return DefinitionsText("<dict>", json.dumps(dict(definitions), indent=2, ensure_ascii=False))
        except TypeError as error:
            raise DefinitionsError(f"definitions: {error}; write values as in YAML, for example '5m'") from error
    if isinstance(definitions, str) and ("\n" in definitions or definitions.lstrip().startswith("{")):
        return DefinitionsText("<text>", definitions)
    try:
        return DefinitionsText(os.fspath(definitions), _read_text(Path(definitions)))
    except (OSError, TypeError, UnicodeError) as error:
        raise DefinitionsError(f"cannot read definitions: {error}; use a path, YAML, a dict or a `Client`") from error


def _read_text(path: Path) -> str:
    with path.open("rb") as file:
        content = file.read(_FILE_BYTES_MAX + 1)
    if len(content) > _FILE_BYTES_MAX:
        raise OSError(f"{path} is larger than the limit of {_FILE_BYTES_MAX} bytes")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return io.TextIOWrapper(io.BytesIO(content), "utf-16" if is_utf16 else "utf-8").read()


def run_check(command: str, *versions: DefinitionsText) -> dict[str, Any]:
    """Runs a command on definitions. Mistakes are attributed to the last version."""
    with scratch_folder() as folder:
        paths = [Path(folder, f"{number}.yaml") for number in range(len(versions))]
        for path, version in zip(paths, versions, strict=True):
            path.write_text(version.text, encoding="utf-8")
        report = run_program(command, *map(str, paths), "--output=json")
    mistakes = [Mistake(found["line"], found["column"], found["message"]) for found in report.get("mistakes", ())]
    if not mistakes:
        return report
    lines = [f"{versions[-1].origin}:{mistake.line}:{mistake.column}: {mistake.message}" for mistake in mistakes]
    if report["more"]:
        lines.append(f"and {report['more']} more")
    raise DefinitionsError("\n".join(lines), mistakes)
