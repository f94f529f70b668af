"""Logs what results lack, once for each name."""

from collections.abc import Iterable

from ._diagnostics import log


class Notices:
    """These are log records and not warnings: as an exception, a warning would hide that an event was appended."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, ...]] = set()

    def log_missing_request_values(self, names: Iterable[str]) -> None:
        for name in names:
            self._log_once(("request", name), f"nothing supplies the request value `{name}`, so it is null")

    def log_omitted_views(self, source: str, views: Iterable[str]) -> None:
        for view in views:
            omitted = f"the result of a push to `{source}` lacks the view `{view}`, which does not accept the event"
            self._log_once(("view", source, view), f"{omitted}; pass `all_features=True` to include it")

    def log_omittable_views(self, source: str, views: Iterable[str]) -> None:
        for view in views:
            omitted = f"the fake returns the view `{view}` for a push to `{source}`, but a node may omit it"
            self._log_once(("view", source, view), f"{omitted}; pass `all_features=True` to include it")

    def _log_once(self, subject: tuple[str, ...], message: str) -> None:
        if subject not in self._logged:
            self._logged.add(subject)
            log.warning("%s", message)
