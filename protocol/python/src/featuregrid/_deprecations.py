"""Shows each deprecation that nodes report to a client once."""

from collections.abc import Iterable

from ._diagnostics import log, warn
from .errors import DeprecatedWarning


class Deprecations:
    def __init__(self) -> None:
        self._shown: set[str] = set()

    def show(self, sentences: Iterable[str]) -> None:
        """If a filter turns the warning into an exception, every read raises it."""
        for sentence in sentences:
            if sentence not in self._shown:
                warn(sentence, DeprecatedWarning)
                self._shown.add(sentence)

    def show_after_push(self, sentences: Iterable[str]) -> None:
        """Never raises, which would suggest that the event was not appended."""
        try:
            self.show(sentences)
        except DeprecatedWarning as warning:
            log.warning("%s", warning)
