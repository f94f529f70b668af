"""Runs one step of `featuregrid training-set`, with its messages in files. Only the program reads their `data`."""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa

from .._definition_set import DefinitionSet
from .._program import flags, run_program
from .._training_options import wait_flags
from ..errors import ProgramFailed
from ._remote import Batches

MESSAGES = "step string, target long, order long, data binary"
SPINE = "spine.parquet"
OUTPUT = "output.parquet"

_INBOX = pa.schema({"data": pa.binary()})


@dataclass(frozen=True)
class ProgramSteps:
    """What the steps of a round have in common."""

    definitions: DefinitionSet
    options: Sequence[str]
    events: Sequence[str]
    wait_until: float
    """A time and not a duration, because tasks that wait one after the other must not each wait that long."""
    round: int = 0
    buckets: int = 1
    shared: Mapping[str, Sequence[bytes]] = field(default_factory=dict)
    """The messages for all tasks, by step."""
    call: str = field(default_factory=lambda: uuid.uuid4().hex)
    """Keeps Spark from answering with the persisted table of an earlier call, whose files may have changed."""

    def run(self, step: str, folder: Path, own: Iterable[bytes] = (), task: int = 0) -> dict[str, Any]:
        """Returns the report. The folder has `SPINE` once `own` has ended, and gets `OUTPUT` and the outbox."""
        definitions = self.definitions.write(folder / "definitions")
        with pa.ipc.new_stream(str(inbox := folder / "inbox"), _INBOX) as writer:
            for messages in (self.shared.get("all", ()), self.shared.get(step, ()), own):
                for data in messages:
                    writer.write_batch(pa.record_batch([pa.array([data], pa.binary())], schema=_INBOX))
        arguments = flags(step=step, task=task, round=self.round, buckets=self.buckets)
        arguments += flags(inbox=inbox, outbox=folder / "outbox", spine=folder / SPINE, output=folder / OUTPUT)
        arguments += [f"--events={events}" for events in self.events] + wait_flags(self.wait_until - time.time())
        try:
            return run_program("training-set", str(definitions), *self.definitions.flags(), *self.options, *arguments)
        except ProgramFailed as error:
            if error.reason != "spine_too_large":
                raise
            advice = "decrease `part_rows`, or increase `memory`"
            raise ProgramFailed(f"a part of the spine does not fit into memory with its values; {advice}") from None


def read_outbox(folder: Path) -> Batches:
    with pa.OSFile(str(folder / "outbox")) as file:
        yield from pa.ipc.open_stream(file)


def message(step: str, target: int, data: bytes) -> Any:
    """A batch with one message of this package to itself."""
    return pa.record_batch({"step": [step], "target": [target], "order": [0], "data": [data]})
