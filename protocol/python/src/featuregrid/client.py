"""The blocking client."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, overload

from ._catalog import Catalog, Features
from ._client_base import ClientBase, ReadOptions
from ._requests import Event, PushRequest
from ._tables import Table
from ._times import Duration
from ._waiting import run_blocking
from .results import PushResult, Row, Rows

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class Client(ClientBase):
    """Reads features and pushes events. Threads can share a client, and it can be used after a fork."""

    @overload
    def get(self, features: Features, entities: Mapping[str, Any], **options: Unpack[ReadOptions]) -> Row: ...
    @overload
    def get(self, features: Features, entities: Table, **options: Unpack[ReadOptions]) -> Rows: ...
    def get(self, features: Features, entities: object, **options: Unpack[ReadOptions]) -> Row | Rows:
        """Returns a `Row` for a dict, and `Rows` for a list of dicts or a frame.

        A read fails over if a node is unavailable. After 50 ms it is also sent to a second node, in the long run for
        at most one read in ten. It is one call, also with several entity types. Beyond 4,096 rows it is split, and
        each part has its own evaluation time.

        Args:
            features: One or several of SERVICE, VIEW and VIEW:FEATURE. A feature name that several of the views
                have becomes VIEW__FEATURE.
            entities: Join keys and request values by name. Other columns are ignored.
            request: Request values that apply to all rows. They take precedence over columns. Timestamps are
                datetimes or RFC 3339 text.
            as_of: The evaluation time of all rows. Default: now.
            at_least: The token of a push or read. The read waits for state that includes it.
            max_staleness: Seconds. The read waits for state that is at most this old.
            timeout: Seconds. Default: that of the client.
        """
        timeout = self._seconds(options.pop("timeout", None))
        return run_blocking(self._read(features, entities, **options), timeout)

    def push(
        self,
        source: str,
        event: Event,
        *,
        features: Features = (),
        request: Mapping[str, Any] | None = None,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
        timeout: Duration | None = None,
    ) -> PushResult:
        """Appends an event, a dict or a payload, and returns `features` of its entity before and after it.

        A push is retried only if its JSON has the `event_id` of its source. After an error, `Error.outcome` tells
        whether the event may have been appended. `key` selects the partition; the default is the join key.
        """
        operation = partial(self._backend.push, PushRequest(source, event, features, request, key, headers))
        return run_blocking(operation, self._seconds(timeout))

    def delete_row(self, table: str, key: str | bytes, *, timeout: Duration | None = None) -> None:
        """Appends a tombstone with this record key to the topic of a table. `push` appends a row."""
        run_blocking(partial(self._backend.push, PushRequest(table, b"", key=key, deletes=True)), self._seconds(timeout))

    def sync_table(self, table: str, *, compare: bool = False, accept: bool = False, timeout: Duration = 60) -> None:
        """Waits until all nodes serve what the source of a table has now.

        Raises `Error` if the source is refused, and `DeadlineExceeded` if the load goes on.

        Args:
            table: Its name.
            compare: Whether to compare the whole source with the table.
            accept: Whether to compare, and to delete all rows that the source lacks.
            timeout: Seconds.
        """
        run_blocking(partial(self._backend.sync_table, table, compare, accept), self._seconds(timeout))

    def definitions(self) -> str:
        """Returns the active definitions of the cluster, as YAML."""
        versions = self._versions()
        return versions[max(versions)]

    def _versions(self) -> dict[int, str]:
        return run_blocking(self._backend.fetch_versions, self._timeout)

    def _write_history(self, timeout: float) -> None:
        run_blocking(self._backend.write_history, timeout)

    def _catalog(self) -> Catalog:
        return run_blocking(self._backend.fetch_catalog, self._timeout)

    def close(self) -> None:
        self._backend.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
