"""Files of definitions with the values of their variables. Only the program and nodes merge and substitute them."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import TypeAlias

from ._definition_files import DefinitionFile, WrittenDefinitions, read_files
from ._yaml import scalar_text
from .errors import DefinitionsError, Mistake

Variables: TypeAlias = Mapping[str, str | float | Decimal | timedelta]


@dataclass(frozen=True)
class DefinitionSet:
    files: Sequence[DefinitionFile]
    variables: Mapping[str, str] = field(default_factory=dict)
    advice: str = ""
    """Follows the mistakes in an error."""

    def write(self, folder: Path) -> Path:
        """Creates the folder with copies of the files, and returns it."""
        folder.mkdir()
        for path, file in self.copies(folder).items():
            path.write_text(file.text, encoding="utf-8")
        return folder

    def copies(self, folder: Path) -> dict[Path, DefinitionFile]:
        return {folder / f"{number:06}.yaml": file for number, file in enumerate(self.files)}

    def flags(self) -> list[str]:
        return variable_flags(self.variables)

    def error(self, mistakes: Sequence[Mistake], more: int = 0) -> DefinitionsError:
        files = {file.name: file for file in self.files}
        lines = [files[it.file].describe(it) if it.file in files else it.message for it in mistakes]
        message = "\n".join(filter(None, [*lines, f"and {more} more" if more else "", self.advice]))
        return DefinitionsError(re.sub(r"--var \w+=VALUE or --vars FILE", "it to `variables`", message), mistakes)


def read(definitions: WrittenDefinitions, variables: Variables | None = None) -> DefinitionSet:
    return DefinitionSet(read_files(definitions), _texts(variables))


def of_cluster(name: str, text: str) -> DefinitionSet:
    advice = "if the rights of the client are limited, it gets only a part of the definitions; pass their files instead"
    return DefinitionSet([DefinitionFile(name, text)], advice=advice)


def variable_flags(variables: Variables | None) -> list[str]:
    return [f"--var={name}={text}" for name, text in _texts(variables).items()]


def _texts(variables: Variables | None) -> dict[str, str]:
    if not isinstance(variables, Mapping | None):
        raise DefinitionsError(f'`variables` is a {type(variables).__name__}; use a dict such as {{"ENV": "staging"}}')
    texts = {}
    for name, value in (variables or {}).items():
        if (text := scalar_text(value)) is None:
            raise DefinitionsError(f"the variable `{name}` is {value!r}; use text, a number, a boolean or a timedelta")
        texts[name] = text
    return texts
