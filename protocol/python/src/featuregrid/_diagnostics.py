"""Suggestions, warnings and the logger."""

import difflib
import importlib
import inspect
import logging
import warnings
from collections.abc import Iterable
from typing import Any

from .errors import DataWarning

log = logging.getLogger("featuregrid")


def nearest(name: str, candidates: Iterable[str], similarity: float = 0.6) -> str | None:
    by_lower_case = {candidate.lower(): candidate for candidate in candidates}
    matches = difflib.get_close_matches(name.lower(), by_lower_case, n=1, cutoff=similarity)
    return by_lower_case[matches[0]] if matches else None


def suggest(name: str, candidates: Iterable[str]) -> str:
    names = list(candidates)
    if match := nearest(name, names):
        return f"did you mean `{match}`?"
    return f"available: {', '.join(names) or 'none'}"


def warn(message: str, category: type[Warning] = DataWarning) -> None:
    """Warns at the first line of the stack that is outside of this package."""
    frame = inspect.currentframe()
    level = 1
    while frame and frame.f_globals.get("__name__", "").startswith("featuregrid."):
        frame = frame.f_back
        level += 1
    warnings.warn(message, category, stacklevel=level)


def optional_import(module: str) -> Any:
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(f"this function needs {module}; run `pip install {module}`", name=module) from error
