"""Runs a function on the partitions of a DataFrame, and raises its errors on the driver.

A task that fails always raises, so Spark repeats it, and ends the job early if that does not help. Only the text of
an exception reaches the driver, so it contains the class and the message of ours.
"""

from __future__ import annotations

import json
import pickle
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import metadata
from typing import Any, TypeAlias

from pyspark.sql import DataFrame

from .. import errors

Batches: TypeAlias = Iterator[Any]
"""Record batches of Arrow."""

_MARK = "featuregrid failed: "


def map_partitions(frame: DataFrame, task: Callable[[Batches], Batches], schema: Any) -> DataFrame:
    pickled = pickle.dumps(task)
    release = metadata.version("featuregrid")

    # Spark pickles a local function with its code. It refers to nothing of the package, which executors may lack.
    def run(batches: Batches) -> Batches:
        def failure(kind: str, message: str) -> Exception:
            return RuntimeError(_MARK + json.dumps([kind, message]))

        advice = f"install the platform wheel of featuregrid {release} for the Python of all executors"
        try:
            from featuregrid import Error, ProgramNotFound

            found = metadata.version("featuregrid")
        except ImportError as error:
            raise failure("ProgramNotFound", f"an executor cannot import featuregrid ({error}); {advice}") from None
        if found != release:
            raise failure("ProgramNotFound", f"an executor has featuregrid {found}; {advice}")
        try:
            yield from pickle.loads(pickled)(batches)
        except Error as error:
            place = "on an executor, " if isinstance(error, ProgramNotFound) else ""
            raise failure(type(error).__name__, f"{place}{error}") from None

    return frame.mapInArrow(run, schema)


@contextmanager
def errors_of_tasks() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if not (found := re.search(rf'{_MARK}(\[".*"\])', str(error))):
            raise
        kind, message = json.loads(found[1])
        raise getattr(errors, kind)(message) from None
