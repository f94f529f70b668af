"""Controls the proxy in tests/servers/s3/slow_proxy, and reads its request log. `servers.slow_s3()` starts one.

Keys are relative to the bucket. An argument `kind` is a regular expression for the whole kind of a request: GET, HEAD,
LIST, PUT, POST, DELETE or DELETE_BATCH. An argument `key` beside it is a regular expression for a part of the key.
"""

import base64
import contextlib
import http.client
import json
import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from slow_proxy.upstream import signed

BUCKET = "grid"
UNANSWERED = 0


@dataclass(frozen=True)
class LoggedRequest:
    began: float
    ended: float
    kind: str
    # The object's key, the prefix of a listing, or all keys of a batch delete.
    keys: list[str]
    query: dict[str, str]
    # The HTTP status, or UNANSWERED.
    status: int
    bytes: int

    @property
    def key(self) -> str:
        return self.keys[0]


def round_trips(requests: Iterable[LoggedRequest]) -> int:
    """The length of the longest chain of requests in which each began after the previous one was answered.

    A client that reads ahead looks sequential while it is short of CPU. So record the requests in `SlowS3.lockstep`.
    """
    count, last_end = 0, 0.0
    for request in sorted(requests, key=lambda request: request.ended):
        if request.began >= last_end:
            count, last_end = count + 1, request.ended
    return count


def distinct(requests: Iterable[LoggedRequest]) -> list[LoggedRequest]:
    """The first of each group of equal requests."""
    first: dict[tuple[str, str, str], LoggedRequest] = {}
    for request in requests:
        first.setdefault((request.kind, request.key, str(request.query)), request)
    return list(first.values())


class SlowS3:
    """`url` is the bucket. `server` is the test server and `files` has its objects, unless the bucket is in memory."""

    def __init__(self, address: str, log: Path, server: Any) -> None:
        self.address = address
        self.host = address.removeprefix("http://")
        self.log = log
        self.server = server
        self.url = f"s3://{BUCKET}"
        self.files: Path | None = server.files if server else None

    # --- the request log

    def mark(self) -> int:
        """The current end of the log, for `requests(since=...)`."""
        return self.log.read_bytes().rfind(b"\n") + 1

    def requests(self, kind: str = ".*", key: str = "", since: int = 0) -> list[LoggedRequest]:
        """The matching requests, in the order of their replies."""
        with self.log.open("rb") as log:
            log.seek(since)
            lines = log.read().split(b"\n")[:-1]
        logged = (LoggedRequest(**json.loads(line)) for line in lines)
        of_kind = (request for request in logged if re.fullmatch(kind, request.kind))
        return [request for request in of_kind if any(re.search(key, name) for name in request.keys)]

    @contextlib.contextmanager
    def lockstep(
        self, kind: str = ".*", key: str = "", quiet_ms: int = 100, longest_ms: int = 1500, holds_repeats: bool = True
    ) -> Iterator[list[LoggedRequest]]:
        """Answers the matching requests in rounds. The list that it yields is filled with them when the block ends.

        A round ends when no request has arrived for `quiet_ms`. So it contains all requests that the client can send
        without a reply, even on a slow machine. Keep `longest_ms` below the time after which the client retries.

        Reads of leases, manifests and the control log are retried too soon for that. Without `holds_repeats`, a retry
        waits only for the round of its first attempt, so a round may take any time. Count `distinct` requests then.
        """
        recorded: list[LoggedRequest] = []
        since = self.mark()
        timing = {"quiet_ms": quiet_ms, "longest_ms": longest_ms, "holds_repeats": holds_repeats}
        self._control("begin_lockstep", kind=kind, key=key, **timing)
        try:
            yield recorded
        finally:
            self._control("end_lockstep")
        recorded += self.requests(kind, key, since)

    # --- latency, faults and age

    def set_latency(self, read_ms: int = 30, write_ms: int = 60) -> None:
        """PUT, POST and batch deletes count as writes."""
        self._control("set_latency", read_ms=read_ms, write_ms=write_ms)

    def leave_unanswered(self, kind: str, key: str, is_applied: bool = False) -> None:
        """The next matching request never gets a reply. With `is_applied`, the store still performs it."""
        self._control("leave_unanswered", kind=kind, key=key, is_applied=is_applied)

    def add_history(
        self,
        folder: str,
        count: int,
        days_ago: int = 8,
        partitions: Iterable[int] = range(96),
        files_per_day: int = 288,
    ) -> None:
        """Adds history file names to the listings of a folder such as `cluster/history/source=payments`.

        The names end `days_ago` days before today. With the defaults, 30 million of them cover three years. They can
        be deleted, but a read of one gets 404.
        """
        last_day = str(datetime.now(UTC).date() - timedelta(days_ago))
        layout = {"last_day": last_day, "partitions": list(partitions), "files_per_day": files_per_day}
        self._control("add_history", folder=folder, count=count, **layout)

    # --- direct access to real objects, which is neither delayed nor logged

    def keys(self, prefix: str = "") -> list[str]:
        if not self.files:
            return self._control("keys", prefix=prefix)
        paths = (Path(folder, name) for folder, _, names in os.walk(self.files) for name in names)
        keys = (str(path.relative_to(self.files)) for path in paths)
        return sorted(key for key in keys if key.startswith(prefix) and not key.startswith("."))

    def read(self, key: str) -> bytes:
        return (self.files / key).read_bytes() if self.files else base64.b64decode(self._control("read", key=key))

    def write(self, objects: dict[str, bytes]) -> None:
        if not self.files:
            self._control("write", objects={key: base64.b64encode(body).decode() for key, body in objects.items()})
            return
        host = self.server.address.removeprefix("http://")
        for key, body in objects.items():
            request = signed("PUT", host, f"/{BUCKET}/{key}", {}, body)
            call(host, "PUT", request.target, body, request.headers)

    def delete(self, key: str) -> None:
        """Unlike the other direct accesses, this request passes through the proxy."""
        request = signed("DELETE", self.host, f"/{BUCKET}/{key}", {}, b"")
        call(self.host, "DELETE", request.target, b"", request.headers)

    def backdate(self, prefix: str, seconds: float) -> None:
        """Makes the objects with this prefix look older in listings."""
        if not self.files:
            self._control("backdate", prefix=prefix, seconds=seconds)
            return
        for key in self.keys(prefix):
            with contextlib.suppress(FileNotFoundError):
                modified = (self.files / key).stat().st_mtime - seconds
                os.utime(self.files / key, (modified, modified))

    def _control(self, name: str, **arguments: Any) -> Any:
        return json.loads(call(self.host, "POST", f"/_/{name}", json.dumps(arguments).encode(), {}))


def call(host: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> bytes:
    """Returns the body of the reply, which must be a success."""
    with contextlib.closing(http.client.HTTPConnection(host)) as connection:
        connection.request(method, target, body, headers)
        reply = connection.getresponse()
        content = reply.read()
    assert reply.status < 300, f"{method} {target}: {reply.status} {content!r}"
    return content
