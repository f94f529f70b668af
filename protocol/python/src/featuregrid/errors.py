"""The exceptions and the warnings of the package."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal


class Error(Exception):
    """Base class of all errors of the package."""

    outcome: Literal["unknown", "appended"] | None = None
    """What happened to the event of a failed push. None means that it was not appended."""


class InvalidRequest(Error, ValueError):
    """A key, column, request value, event or setting is wrong."""


class NotFound(Error):
    """A view, feature, service or source does not exist. An unknown entity is a status, not an error."""


class DeadlineExceeded(Error):
    """No node answered in time, or the state did not reach `at_least` or `max_staleness`."""


class Unavailable(Error):
    """No node could serve the call. A read can be retried."""


class Overloaded(Unavailable):
    """Nodes have refused the read because they are overloaded. The client has used the retries that it may."""


class Aborted(Unavailable):
    """Another change of the cluster was in the way. The call can be repeated."""


class Refused(Error):
    """The request is valid, but not possible in the present state of the cluster. A retry does not help."""


class Damaged(Error):
    """Stored data is damaged or gone, or a partition is halted. The message has the remedy."""


class Unauthenticated(Error):
    """The credential is missing or invalid."""


class PermissionDenied(Error):
    """The credential does not allow the call."""


class LimitExceeded(Error):
    """A request, reply or value is too large, or the caller has reached a limit of its grant."""


class RateLimited(LimitExceeded):
    """The node refused the call because of a limit of the caller's grant. Retry after `retry_after` seconds."""

    def __init__(self, message: str, retry_after: float = 1) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class UnsupportedNode(Error):
    """The nodes are older than the package, or sent a reply that it cannot read."""


class MissingValue(Error):
    """`require()` found a status other than PRESENT and DEFAULTED, or `require_exact()` found a flag."""


class ProgramNotFound(Error):
    """The `featuregrid` program is missing or belongs to another release."""


class ProgramFailed(Error):
    """The `featuregrid` program refused its input or was killed."""

    reason: str | None = None
    """The `error.reason` of its report in JSON, if that has one; "killed" after a signal."""


class IncompleteHistory(Error):
    """Rows of a spine are newer than the event history. `complete_until` is None if no node has stored such a time."""

    def __init__(self, message: str, rows: int = 0, complete_until: datetime | None = None) -> None:
        super().__init__(message)
        self.rows = rows
        self.complete_until = complete_until


@dataclass(frozen=True)
class Mistake:
    """One mistake in definitions. Lines and columns count from 1."""

    line: int
    column: int
    message: str
    file: str = field(default="", compare=False)


class DefinitionsError(Error):
    """Definitions are unreadable or invalid, or a running cluster cannot change to them."""

    def __init__(self, message: str, mistakes: Sequence[Mistake] = ()) -> None:
        super().__init__(message)
        self.mistakes = list(mistakes)


class DataWarning(UserWarning):
    """Input was accepted, but the values may not be the intended ones."""


class DeprecatedWarning(FutureWarning):
    """A call uses something that is `deprecated`. Unlike a `DeprecationWarning`, it is shown by default."""
