"""A stable sort of more rows than fit into memory: sorted runs in files, which are then merged."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .chunks import regroup

# A merge holds about two blocks of each of its runs, which are 16 MiB, and copies them twice.
_BLOCK_BYTES = 1 << 18
_MERGED_RUNS = 32
_OUTPUT_BYTES = 16 << 20


def sort_tables(tables: Iterable[Any], columns: Sequence[str], scratch: Path) -> Iterator[Any]:
    """Each of the tables is a run. A single one is sorted in memory."""
    tables = iter(tables)
    first = list(islice(tables, 2))
    if len(first) == 1:
        yield first[0].sort_by([(pc.field(name), "ascending") for name in columns])
        return
    schema = first[0].schema
    # Columns are numbered meanwhile. A last one has the number of the row, so that no two rows tie.
    keys = [str(at) for at in (*map(schema.names.index, columns), len(schema))]
    with TemporaryDirectory(dir=scratch) as folder:
        paths = (Path(folder, str(number)) for number in count())
        runs = [_write_run([_sorted(table, keys)], next(paths)) for table in _numbered(chain(first, tables))]
        while len(runs) > _MERGED_RUNS:
            runs = [*runs[_MERGED_RUNS:], _write_run(_merge(runs[:_MERGED_RUNS], keys), next(paths))]
        for table in regroup(_merge(runs, keys), _OUTPUT_BYTES):
            yield pa.Table.from_arrays(table.columns[:-1], schema=schema)


def _numbered(tables: Iterable[Any]) -> Iterator[Any]:
    rows = 0
    for table in tables:
        numbers = pc.call_function("cumulative_sum", [pa.repeat(1, len(table))], pc.CumulativeOptions(rows))
        columns = [*table.columns, numbers]
        yield pa.Table.from_arrays(columns, [str(at) for at in range(len(columns))])
        rows += len(table)


def _sorted(table: Any, keys: Sequence[str]) -> Any:
    return table.take(_order(table, keys))


def _order(table: Any, keys: Sequence[str]) -> Any:
    return pc.call_function("sort_indices", [table], pc.SortOptions([(key, "ascending") for key in keys]))


def _write_run(tables: Iterable[Any], path: Path) -> Path:
    blocks = regroup(tables, _BLOCK_BYTES)
    first = next(blocks)
    with pa.OSFile(str(path), "wb") as file, pa.ipc.new_stream(file, first.schema) as writer:
        for block in chain([first], blocks):
            writer.write_table(block.combine_chunks())
    return path


class _RunReader:
    def __init__(self, path: Path) -> None:
        self._blocks = iter(pa.ipc.open_stream(pa.OSFile(str(path))))
        path.unlink()
        self.rows = pa.Table.from_batches([next(self._blocks)])
        """Its next rows. It is empty only at the end."""
        self._block_rows = len(self.rows)

    def take(self, rows: int) -> Any:
        taken = self.rows.slice(0, rows)
        self.rows = self.rows.slice(rows)
        if len(self.rows) < self._block_rows and (block := next(self._blocks, None)) is not None:
            self.rows = pa.concat_tables([self.rows, pa.Table.from_batches([block])])
            self._block_rows = len(block)
        return taken


def _merge(paths: Sequence[Path], keys: Sequence[str]) -> Iterator[Any]:
    runs = [_RunReader(path) for path in paths]
    while runs := [run for run in runs if len(run.rows)]:
        heads = [run.rows.select(keys) for run in runs]
        # No row that is still in a file precedes the earliest of the last rows in memory.
        ends = pa.concat_tables([*(it.slice(0, 1) for it in heads), *(it.slice(len(it) - 1) for it in heads)])
        order = _order(ends, keys).to_pylist()
        place = next(place for place, at in enumerate(order) if at >= len(runs))
        bound = ends.slice(order[place], 1)
        parts = []
        for at in order[:place]:
            until_bound = pc.index(_order(pa.concat_tables([heads[at], bound]), keys), len(heads[at])).as_py()
            parts.append(runs[at].take(until_bound))
        yield _sorted(pa.concat_tables(parts), keys)
