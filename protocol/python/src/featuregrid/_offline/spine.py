"""The part of a spine that the program receives. Labels stay in Python, so that their types do not change."""

import json
from functools import reduce
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .._catalog import Catalog, Features, Selection
from .._encoding import convert_column, request_texts
from .._tables import InputTable
from ..errors import InvalidRequest
from .arrays import key_array, time_array


class Spine:
    def __init__(self, table: InputTable, catalog: Catalog, features: Features | None) -> None:
        self.selection = _default_selection(table, catalog) if features is None else catalog.select(features)
        if not self.selection.columns:
            raise InvalidRequest("`features` is empty; name a service, views or `VIEW:FEATURE`")
        self.size = len(table)
        self.has_tokens = "token" in table.names or "tokens" in table.names
        self._table = _convert(table, self.selection)
        if "tokens" in table.names:
            tokens = convert_column("tokens", table.values("tokens"), self._checked_tokens)
            self._table = self._table.append_column("tokens", pa.array(tokens, pa.large_string()))
        # The program computes whole views, and its column names depend on all their results.
        computed = Selection((view, result) for view in self.selection.views for result in view.results)
        self.output_names = {result: name for name, result in computed.columns.items()}

    def write(self, folder: Path) -> Path:
        path = folder / "spine.parquet"
        pq.write_table(self._table, path)
        return path

    def _checked_tokens(self, tokens: Any) -> str | None:
        text = _token_text(tokens)
        if text is None:
            return None
        try:
            views = {view for view, position in json.loads(text).items() if "offsets" in position}
        except (ValueError, TypeError, AttributeError):
            raise InvalidRequest("the value is not from `spine()`; if the column is a label, rename it") from None
        for view in self.selection.views:
            if view.name not in views:
                raise InvalidRequest(f"view `{view.name}` was not read; pass the `features` of the read")
        return text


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
    if "control_index" in table.names:
        columns["control_index"] = pa.array(
            convert_column("control_index", table.values("control_index"), _index), pa.int64()
        )
    return pa.table(columns)


def _check_rows_have_keys(keys: dict[str, Any], selection: Selection) -> None:
    """A key may be null if the row has the keys of another view."""

    def combine(operator: str, masks: list[Any]) -> Any:
        return reduce(lambda left, right: pc.call_function(operator, [left, right]), masks)

    complete = [combine("and", [keys[key].is_valid() for key in view.keys]) for view in selection.views]
    row = pc.index(combine("or", complete), False).as_py()
    if row >= 0:
        name = next(name for name, array in keys.items() if not array[row].is_valid)
        raise InvalidRequest(f"spine: row {row}, column `{name}`: the key is null; fill or drop such rows")


def _index(value: object) -> int | None:
    # One null turns a column of pandas into floats.
    return int(value) if isinstance(value, int | float) else None


def _token_text(token: object) -> str | None:
    return token if token is None or isinstance(token, str) else json.dumps(token)
