"""Definitions as the text that the program reads, and its mistakes in the terms of their author."""

import codecs
import io
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from ._yaml import KeyLocation, YamlWriter
from .errors import DefinitionsError, Mistake

WrittenDefinitions: TypeAlias = str | os.PathLike[str] | Mapping[str, Any]
"""A path, YAML text, or a dict of the same structure."""

_FILE_BYTES_MAX = 1 << 20


@dataclass(frozen=True)
class DefinitionsText:
    origin: str
    text: str
    keys: Sequence[KeyLocation] = ()
    """Those of a dict, whose author never sees the text."""

    def error(self, mistakes: Sequence[Mistake], more: int = 0) -> DefinitionsError:
        lines = [self._describe(mistake) for mistake in mistakes]
        return DefinitionsError("\n".join([*lines, f"and {more} more"] if more else lines), mistakes)

    def _describe(self, mistake: Mistake) -> str:
        paths = [key.path for key in self.keys if (key.line, key.column) <= (mistake.line, mistake.column)]
        if not paths:
            return f"{self.origin}:{mistake.line}:{mistake.column}: {mistake.message}"
        by_line = {str(key.line): f"in {key.path}" for key in reversed(self.keys)}
        message = re.sub(r"in line (\d+)", lambda found: by_line.get(found[1], found[0]), mistake.message)
        # A mistake at the top names its key itself. One about a missing key is located at another.
        return message if mistake.column == 1 else f"{paths[-1]}: {message}"


def read(definitions: WrittenDefinitions) -> DefinitionsText:
    if isinstance(definitions, Mapping):
        writer = YamlWriter(definitions)
        return DefinitionsText("<dict>", writer.text, writer.keys)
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
