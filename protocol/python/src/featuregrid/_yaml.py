"""Writes definitions that are dicts as YAML, and notes where each key is."""

import json
import os
import re
from collections.abc import Mapping
from datetime import timedelta
from decimal import Decimal
from typing import Any, NamedTuple

from .errors import DefinitionsError

_PLAIN = re.compile(r"[A-Za-z_][\w./-]*(\(\w+\))?|\d+(us|ms|s|m|h|d)", re.ASCII)
_KEYWORDS = {"true", "false", "null", "yes", "no", "on", "off", "y", "n"}
_MICROS = {"d": 86_400_000_000, "h": 3_600_000_000, "m": 60_000_000, "s": 1_000_000, "ms": 1000, "us": 1}
# Views, sources and sinks have a line for each key, and so do the maps above them.
_BLOCK_DEPTH = 2


class KeyLocation(NamedTuple):
    line: int
    column: int
    path: str


class YamlWriter:
    def __init__(self, definitions: Mapping[str, Any]) -> None:
        self.keys: list[KeyLocation] = []
        self._lines: list[str] = []
        self._block(definitions, ())

    @property
    def text(self) -> str:
        return "".join(f"{line}\n" for line in self._lines)

    def _block(self, entries: Mapping[Any, Any], path: tuple[str, ...]) -> None:
        for key, value in entries.items():
            self._lines.append("  " * len(path))
            own = self._key(key, path)
            if isinstance(value, Mapping) and value and (len(own) < _BLOCK_DEPTH or _is_nested(value)):
                self._block(value, own)
            else:
                self._lines[-1] += " "
                self._flow(value, own)

    def _key(self, key: object, path: tuple[str, ...]) -> tuple[str, ...]:
        own = (*path, str(key))
        self.keys.append(KeyLocation(len(self._lines), len(self._lines[-1]) + 1, ".".join(own)))
        self._lines[-1] += f"{_scalar(key, own)}:"
        return own

    def _flow(self, value: Any, path: tuple[str, ...]) -> None:
        if type(value).__module__ == "numpy":
            value = _from_numpy(value)
        if isinstance(value, Mapping):
            self._lines[-1] += "{"
            for number, (key, item) in enumerate(value.items()):
                self._lines[-1] += ", " if number else " "
                own = self._key(key, path)
                self._lines[-1] += " "
                self._flow(item, own)
            self._lines[-1] += " }"
        elif isinstance(value, list | tuple):
            self._lines[-1] += "["
            for number, item in enumerate(value):
                self._lines[-1] += ", " if number else ""
                self._flow(item, path)
            self._lines[-1] += "]"
        else:
            self._lines[-1] += _scalar(value, path)


def _is_nested(entries: Mapping[Any, Any]) -> bool:
    return any(isinstance(value, Mapping) for value in entries.values())


def _from_numpy(value: Any) -> Any:
    if value.dtype.kind == "m":
        return value.astype("timedelta64[us]").tolist()
    # Through its digits, so that a float32 of 0.1 does not become 0.10000000149.
    return float(str(value)) if value.dtype.kind == "f" and value.ndim == 0 else value.tolist()


def _scalar(value: object, path: tuple[str, ...]) -> str:
    if value is None:
        return "null"
    if (text := scalar_text(value)) is None:
        advice = "use text, a number, a boolean, a timedelta, a list or a dict"
        raise DefinitionsError(f"{'.'.join(path)}: a {type(value).__name__} is no value of definitions; {advice}")
    is_plain = isinstance(value, int | float | Decimal) or (_PLAIN.fullmatch(text) and text.lower() not in _KEYWORDS)
    return text if is_plain else json.dumps(text, ensure_ascii=False)


def scalar_text(value: object) -> str | None:
    """Without quotes. None for null, and for what is no scalar."""
    if isinstance(value, timedelta):
        micros = value // timedelta(microseconds=1)
        return next(f"{micros // size}{unit}" for unit, size in _MICROS.items() if micros % size == 0)
    if isinstance(value, str | os.PathLike):
        return str(value)
    if isinstance(value, float | Decimal):
        return format(Decimal(str(value)), "f")
    return json.dumps(value) if isinstance(value, int) else None
