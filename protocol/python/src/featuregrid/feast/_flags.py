"""Logs the features whose values have flags, because Feast's replies have no place for them."""

from .._diagnostics import log
from .._values import Status, flag_names
from ..results import Rows


class FlagLog:
    """Logs each feature once. As in the HTTP API, the status OVERFLOW counts as a flag."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, str]] = set()

    def log_new(self, rows: Rows) -> None:
        batch = rows._batch
        for name, (view, feature) in batch.selection.columns.items():
            if (view.name, feature) in self._logged:
                continue
            column = batch.columns[name]
            flags = {flag for bits in set(column.flags) if bits for flag in flag_names(bits)}
            if Status.OVERFLOW in column.statuses:
                flags.add("overflow")
            if flags:
                self._logged.add((view.name, feature))
                message = "a value of `%s:%s` is flagged as %s, which Feast does not show; see docs/use/feast.md#flags"
                log.warning(message, view.name, feature, ", ".join(sorted(flags)))
