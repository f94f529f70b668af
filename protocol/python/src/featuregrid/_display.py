"""Short tables of results, as text and as HTML for Jupyter."""

from html import escape

from ._batch import Batch, ServedColumn
from ._values import Status

_ROWS_MAX = 10
_FEATURES_MAX = 12
_VALUE_LENGTH_MAX = 30


def as_text(batch: Batch, rows: range) -> str:
    if not batch.columns:
        return _size(batch, rows)
    lines = _cells(batch, rows)
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    table = ["  ".join(map(str.ljust, line, widths)).rstrip() for line in lines]
    return "\n".join([*table, _size(batch, rows)])


def as_html(batch: Batch, rows: range) -> str:
    header, *lines = _cells(batch, rows)
    body = "".join(_html_row("td", line) for line in lines)
    return f"<table><thead>{_html_row('th', header)}</thead><tbody>{body}</tbody></table><p>{_size(batch, rows)}</p>"


def _html_row(tag: str, cells: list[str]) -> str:
    return "<tr>" + "".join(f"<{tag}>{escape(cell)}</{tag}>" for cell in cells) + "</tr>"


def _size(batch: Batch, rows: range) -> str:
    is_cut = len(rows) > _ROWS_MAX or len(batch.columns) > _FEATURES_MAX
    return f"[rows: {len(rows)}, features: {len(batch.columns)}{', not all shown' if is_cut else ''}]"


def _cells(batch: Batch, rows: range) -> list[list[str]]:
    keys = [key for key in batch.selection.keys if key in batch.inputs]
    columns = list(batch.columns.values())[:_FEATURES_MAX]
    lines = [keys + [column.name for column in columns]]
    for row in rows[:_ROWS_MAX]:
        lines.append(
            [_shorten(str(batch.inputs[key][row])) for key in keys] + [_cell(column, row) for column in columns]
        )
    return lines


def _cell(column: ServedColumn, row: int) -> str:
    value = _shorten(str(column.values[row]))
    status = column.statuses[row]
    return value if status is Status.PRESENT else f"{value} ({status})"


def _shorten(text: str) -> str:
    return text if len(text) <= _VALUE_LENGTH_MAX else text[: _VALUE_LENGTH_MAX - 3] + "..."
