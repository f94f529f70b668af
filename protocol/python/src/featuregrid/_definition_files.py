"""Reads the files of definitions from paths, texts and dicts, and describes mistakes in the terms of their author."""

import codecs
import io
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from ._yaml import KeyLocation, YamlWriter
from .errors import DefinitionsError, Mistake

DefinitionsPart: TypeAlias = str | os.PathLike[str] | Mapping[str, Any]
WrittenDefinitions: TypeAlias = DefinitionsPart | Sequence[DefinitionsPart]
"""The path of a file or a folder, YAML text, a dict of the same structure, or a list of these."""

_FILE_BYTES_MAX = 1 << 20
# The rules for folders are those of the program, which `apply` must not need.
_YAML_NAME = re.compile(r"\.ya?ml$", re.IGNORECASE)
_NO_DEFINITIONS_NAME = re.compile(r"\.(test|vars)\.ya?ml$", re.IGNORECASE)


@dataclass(frozen=True)
class DefinitionFile:
    name: str
    text: str
    keys: Sequence[KeyLocation] = ()
    """Those of a dict, whose author never sees the text."""

    def describe(self, mistake: Mistake) -> str:
        paths = [key.path for key in self.keys if (key.line, key.column) <= (mistake.line, mistake.column)]
        if not paths:
            return f"{self.name}:{mistake.line}:{mistake.column}: {mistake.message}"
        by_line = {str(key.line): f"in {key.path}" for key in reversed(self.keys)}
        message = re.sub(r"in line (\d+)", lambda found: by_line.get(found[1], found[0]), mistake.message)
        # A mistake at the top names its key itself. One about a missing key is located at another.
        return message if mistake.column == 1 else f"{paths[-1]}: {message}"


def read_files(definitions: WrittenDefinitions) -> list[DefinitionFile]:
    if isinstance(definitions, str) or not isinstance(definitions, Sequence):
        return _read_part(definitions, "")
    files = (file for number, part in enumerate(definitions, 1) for file in _read_part(part, f" {number}"))
    return _definitions_among(files, "the list")


def _read_part(part: DefinitionsPart, suffix: str) -> list[DefinitionFile]:
    if isinstance(part, Mapping):
        writer = YamlWriter(part)
        return [DefinitionFile(f"<dict{suffix}>", writer.text, writer.keys)]
    if isinstance(part, str) and ("\n" in part or part.lstrip().startswith("{")):
        return [DefinitionFile(f"<text{suffix}>", part)]
    try:
        if not os.path.isdir(part):
            return [DefinitionFile(os.fspath(part), _read_text(Path(part)))]
        files = (DefinitionFile(str(path), _read_text(path)) for path in _paths_below(Path(part), set()))
        return _definitions_among(files, f"the folder {part}")
    except (OSError, TypeError) as error:
        raise DefinitionsError(f"cannot read definitions: {error}; use a path, YAML, a dict or a `Client`") from error


def _definitions_among(files: Iterable[DefinitionFile], place: str) -> list[DefinitionFile]:
    """A file that is reached by two paths counts once."""
    found = {os.path.realpath(file.name): file for file in files if not _NO_DEFINITIONS_NAME.search(file.name)}
    if not found:
        raise DefinitionsError(f"{place} has no definitions; add a file named *.yaml")
    return list(found.values())


def _paths_below(folder: Path, visited: set[str]) -> Iterator[Path]:
    """`visited` ends circles of symbolic links."""
    visited.add(os.path.realpath(folder))
    for path in sorted(folder.iterdir()):
        # A broken link is an error, because it may have been a folder, whose objects `apply` would remove.
        if path.name.startswith(".") or os.path.realpath(path, strict=True) in visited:
            continue
        if path.is_dir():
            yield from _paths_below(path, visited)
        elif _YAML_NAME.search(path.name) and not _NO_DEFINITIONS_NAME.search(path.name):
            yield path


def _read_text(path: Path) -> str:
    with path.open("rb") as file:
        content = file.read(_FILE_BYTES_MAX + 1)
    if len(content) > _FILE_BYTES_MAX:
        raise OSError(f"{path} is larger than the limit of {_FILE_BYTES_MAX} bytes")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return io.TextIOWrapper(io.BytesIO(content), "utf-16" if is_utf16 else "utf-8").read()
    except UnicodeError as error:
        raise OSError(f"{path}: {error}") from error
