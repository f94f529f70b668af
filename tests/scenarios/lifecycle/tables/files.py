"""The content of a table's file, and its bytes."""

import json
from dataclasses import dataclass, field

import pyarrow as pa
import pyarrow.parquet as pq

from ..deployment import iso

TIMES = ("ts", "made")


def csv_cell(cell):
    return f'"{json.dumps(cell)}"' if isinstance(cell, list) else str(cell)


@dataclass(frozen=True)
class File:
    """Each row is a dict of cells. One that is not among `columns` is not written, such as the time of a `day=` folder.

    `damage` is `cut row` or `NUL`. A file without a line end is cut inside its last value, and `rows` has the rest.
    """

    columns: tuple
    rows: tuple
    format: str = "csv"
    damage: str | None = None
    has_line_end: bool = True
    # The keys that were erased after it was written.
    erased: frozenset = field(default=frozenset(), compare=False)

    def content(self):
        rows = [{name: iso(row[name]) if name in TIMES else row[name] for name in self.columns} for row in self.rows]
        if self.format == "parquet":
            pq.write_table(pa.Table.from_pylist(rows), stream := pa.BufferOutputStream())
            return stream.getvalue().to_pybytes()
        if self.format == "json":
            lines = list(map(json.dumps, rows))
        else:
            lines = [",".join(map(csv_cell, cells)) for cells in [self.columns, *(row.values() for row in rows)]]
        if self.damage == "NUL":
            lines[-1] = "\0" * len(lines[-1])
        text = "\n".join(lines)
        if self.damage == "cut row":
            return text[: text.rindex(",")].encode()
        return (text + "\n" * self.has_line_end).encode()

    def __str__(self):
        return repr(self.content().decode()[:400]) if self.format != "parquet" else f"Parquet of {self.rows[:4]}"
