"""The part of a spine that the program receives. Labels stay in Python, so that their types do not change."""

import json
from functools import reduce
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .._catalog import Catalog, Features, Selection
from .._diagnostics import warn
from .._encoding import convert_column, plain, request_texts
from .._tables import InputTable
from .._times import to_micros
from ..errors import InvalidRequest
from .arrays import TIMESTAMP, key_array, time_array


class Spine:
    def __init__(self, table: InputTable, catalog: Catalog, features: Features | None) -> None:
        self.selection = _default_selection(table, catalog) if features is None else catalog.select(features)
        if not self.selection.columns:
            raise InvalidRequest("`features` is empty; name a service, views or `VIEW:FEATURE`")
        self.size = len(table)
        self.has_tokens = "token" in table.names or "tokens" in table.names
        # For each view, the row of the program's output that belongs to each row of the caller.
        self.output_rows = {view.name: list(range(self.size)) for view in self.selection.views}
        self._table = _convert(table, self.selection)
        if "tokens" in table.names:
            self._split_by_position(convert_column("tokens", table.values("tokens"), self._positions))
        if "control_index" in table.names and len(set(map(plain, table.values("control_index")))) > 1:
            warn("the spine was served under several versions of the definitions; split it by `control_index`")
        self.output_size: int = len(self._table)
        # The program computes every view whose keys it finds, and its column names depend on all of them.
        computed = catalog.select_keyed_by(self._table.column_names)
        self.output_names = {result: name for name, result in computed.columns.items()}

    def write(self, folder: Path) -> Path:
        path = folder / "spine.parquet"
        pq.write_table(self._table, path)
        return path

    def _positions(self, tokens: Any) -> dict[str, tuple[int, str]]:
        try:
            served = {
                view: (to_micros(position["as_of"], "tokens"), json.dumps(position["offsets"]))
                for view, position in json.loads(tokens).items()
            }
        except (ValueError, LookupError, TypeError, AttributeError):
            raise InvalidRequest("the value is not from `spine()`; if the column is a label, rename it") from None
        if missing := self.output_rows.keys() - served.keys():
            raise InvalidRequest(f"view `{min(missing)}` was not read; pass the `features` of the read")
        return {view: served[view] for view in self.output_rows}

    def _split_by_position(self, positions: list[dict[str, tuple[int, str]]]) -> None:
        """The program takes one time and token per row, so a row is repeated for each pair that its views have."""
        rows: dict[tuple[int, int, str], int] = {}
        for row, views in enumerate(positions):
            for view, (as_of, token) in views.items():
                self.output_rows[view][row] = rows.setdefault((row, as_of, token), len(rows))
        repeated = self._table.take(pa.array([row for row, _, _ in rows], pa.int64()))
        columns = {name: repeated[name] for name in repeated.column_names}
        columns["as_of"] = pa.array([as_of for _, as_of, _ in rows], TIMESTAMP)
        columns["token"] = pa.array([token for _, _, token in rows], pa.string())
        self._table = pa.table(columns)


def _default_selection(table: InputTable, catalog: Catalog) -> Selection:
    keys = sorted({key for view in catalog.views.values() for key in view.keys})
    selection = catalog.select_keyed_by(table.optional_columns(keys, known=()))
    # If no view fits, selecting all of them leads to an error that names a missing key.
    return selection if selection.columns else catalog.select_keyed_by(keys)


def _convert(table: InputTable, selection: Selection) -> Any:
    columns = {key: key_array(table, key) for key in selection.keys}
    _check_rows_have_keys(columns, selection)
    columns["as_of"] = time_array(table, "as_of")
    for name in table.optional_columns(selection.request, known=list(columns)):
        columns.setdefault(name, pa.array(request_texts(name, table.values(name)), pa.string()))
    if table.optional_columns(["known_at"], known=list(columns)):
        columns["known_at"] = time_array(table, "known_at", nullable=True)
    if "token" in table.names:
        columns["token"] = pa.array(convert_column("token", table.values("token"), _token_text), pa.string())
    return pa.table(columns)


def _check_rows_have_keys(keys: dict[str, Any], selection: Selection) -> None:
    """A key may be null if the row has the keys of another view."""
    complete = (reduce(pc.and_, (keys[key].is_valid() for key in view.keys)) for view in selection.views)
    row = pc.index(reduce(pc.or_, complete), False).as_py()
    if row >= 0:
        name = next(name for name, array in keys.items() if not array[row].is_valid)
        raise InvalidRequest(f"spine: row {row}, column `{name}`: the key is null; fill or drop such rows")


def _token_text(token: object) -> str | None:
    return token if token is None or isinstance(token, str) else json.dumps(token)
