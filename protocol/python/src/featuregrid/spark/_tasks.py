"""What executors do with a partition. Rows of the spine travel as two messages for each part, which are files."""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import chain, groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .._catalog import Catalog, Selection
from .._offline.chunks import FRAME_METADATA
from .._offline.events import convert_events
from .._offline.output import AddedColumns
from .._offline.spine import FrameSpine, SpineOptions
from .._scratch import scratch_folder
from .._tables import InputTable
from ..definitions import catalog_in
from ..errors import DataWarning
from ._program_steps import OUTPUT, SPINE, ProgramSteps, message, read_outbox
from ._remote import Batches

LABELS = "labels.arrow"
WARNING = "warning"
HIDDEN_FLAGS = "hidden_flags"


@dataclass(frozen=True)
class RowConversion:
    validated: Mapping[str, Any]
    """The report of `validate`. Unlike a catalog, it can be pickled."""
    zone: str | None

    def catalog(self) -> Catalog:
        return catalog_in(self.validated)

    def table(self, rows: Any, names: Sequence[str], label: str) -> InputTable:
        return InputTable(rows.rename_columns(list(names)), label, self.zone)


def pack_spine(conversion: RowConversion, names: Sequence[str], options: SpineOptions, batches: Batches) -> Batches:
    """Converts each part one time. The rows of both messages have the same order."""
    catalog = conversion.catalog()
    for part, own in _by_target(batches):
        labels = pa.Table.from_batches(own).drop_columns("target")
        with _warnings_as_messages() as found:
            spine = FrameSpine(conversion.table(labels, names, "spine"), catalog, options)
        yield from found
        pq.write_table(spine.converted, file := pa.BufferOutputStream(), use_dictionary=False)
        yield message(SPINE, part, file.getvalue().to_pybytes())
        with pa.ipc.new_stream(file := pa.BufferOutputStream(), labels.schema) as writer:
            writer.write_table(labels)
        yield message(LABELS, part, file.getvalue().to_pybytes())


def run_step(steps: ProgramSteps, step: str, batches: Batches) -> Batches:
    for target, own in _by_target(batches):
        with scratch_folder() as folder:
            steps.run(step, folder, _unpack(own, folder), target)
            yield from read_outbox(folder)


def decode_groups(steps: ProgramSteps, groups: Sequence[bytes], batches: Batches) -> Batches:
    """The rows are indexes into `groups`."""
    for index in (index for batch in batches for index in batch["id"].to_pylist()):
        with scratch_folder() as folder:
            steps.run("decode", folder, [groups[index]])
            yield from read_outbox(folder)


def decode_groups_again(steps: ProgramSteps, groups: Mapping[int, bytes], answers: Batches) -> Batches:
    for number, own in _by_target(answers):
        with scratch_folder() as folder:
            steps.run("decode", folder, chain([groups[number]], _unpack(own, folder)))
            yield from read_outbox(folder)


def decode_frame(
    steps: ProgramSteps, conversion: RowConversion, source: str, names: Sequence[str], batches: Batches
) -> Batches:
    """Rows that have `data` are answers to lookups. They come before the events of their partition."""
    catalog = conversion.catalog()

    def convert(batch: Any) -> Any:
        table = conversion.table(pa.table(batch).select(range(len(names))), names, f"events of `{source}`")
        return convert_events(table, catalog.source(source), catalog, as_known=False)

    def unpack(own: Batches, path: Path) -> Iterator[bytes]:
        """Saves the events, and returns the answers."""
        for batch in own:
            answers = batch["data"].drop_null().to_pylist() if "data" in batch.schema.names else []
            yield from answers
            if len(answers) < len(batch):
                _write_events(map(convert, chain([batch[len(answers) :]], own)), path)

    for partition, own in _by_target(batches):
        with scratch_folder() as folder:
            path = folder / f"events-{source}.parquet"
            with _warnings_as_messages() as found:
                replace(steps, events=[f"{source}={path}"]).run("decode", folder, unpack(own, path), partition)
            yield from found
            yield from read_outbox(folder)


def write_table(steps: ProgramSteps, added: AddedColumns, selection: Selection, batches: Batches) -> Batches:
    """A table without statuses ends with the column `HIDDEN_FLAGS`, so that the driver can warn about them."""
    for part, own in _by_target(batches):
        with scratch_folder() as folder:
            steps.run("table", folder, _unpack(own, folder), part)
            table = pa.ipc.open_stream((folder / LABELS).read_bytes()).read_all()
            output = pq.read_table(folder / OUTPUT)
            for column in added.columns(selection, output):
                table = table.append_column(f"_{table.num_columns}", column.to_arrow())
            if not added.has_statuses:
                table = table.append_column(HIDDEN_FLAGS, output["flags"].cast(pa.string()))
        yield from table.to_batches()


def _write_events(tables: Iterator[Any], path: Path) -> None:
    first = next(tables)
    # Only one task reads the file, so nothing is spent on making it small.
    schema = first.schema.with_metadata(FRAME_METADATA)
    with pq.ParquetWriter(path, schema, use_dictionary=False, compression="none", write_statistics=False) as file:
        for table in chain([first], tables):
            file.write_table(table)


def _by_target(batches: Batches) -> Iterator[tuple[int, Batches]]:
    """Splits rows that are sorted by their column `target`, without holding them."""

    def slices() -> Iterator[tuple[int, Any]]:
        for batch in batches:
            runs = pc.run_end_encode(batch["target"])
            ends = runs.run_ends.to_pylist()
            for target, start, end in zip(runs.values.to_pylist(), [0, *ends], ends, strict=False):
                yield target, batch[start:end]

    return ((target, map(itemgetter(1), own)) for target, own in groupby(slices(), itemgetter(0)))


def _unpack(batches: Batches, folder: Path) -> Iterator[bytes]:
    """Saves the messages that are files, and returns the others."""
    for batch in batches:
        for step, data in zip(batch["step"].to_pylist(), batch["data"], strict=True):
            if step in (SPINE, LABELS):
                (folder / step).write_bytes(data.as_buffer())
            else:
                yield data.as_py()


@contextmanager
def _warnings_as_messages() -> Iterator[list[Any]]:
    """The list is filled at the end."""
    messages: list[Any] = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("default", DataWarning)
        yield messages
    messages += [message(WARNING, 0, str(it.message).encode()) for it in caught if it.category is DataWarning]
