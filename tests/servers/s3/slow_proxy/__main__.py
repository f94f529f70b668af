"""Gives the S3 test server the latency of a distant store, and logs each request as a line of JSON.

    PYTHONPATH=tests/servers/s3 python3 -m slow_proxy 9001 --server 9000 --log requests.jsonl
    curl -d '{"read_ms": 5, "write_ms": 10}' http://127.0.0.1:9001/_/set_latency

`POST /_/NAME` calls the method NAME of `Controls`, with the arguments in a JSON object.
tests/scenarios/support/slow_s3.py describes each of them.
"""

import argparse
import asyncio
import base64
import contextlib
import json
import re
import sys
import time
from dataclasses import dataclass, field
from typing import TextIO

from .listing import TOKEN_PREFIX, Listing, SyntheticHistory
from .memory import MemoryBucket
from .messages import Reply, Request, read_body, read_head
from .upstream import UpstreamServer

Bucket = MemoryBucket | UpstreamServer


@dataclass
class Selector:
    """Selects requests by regular expressions: one for the whole kind, and one for a part of a key."""

    kind: str
    key: str

    def matches(self, request: Request) -> bool:
        return bool(re.fullmatch(self.kind, request.kind)) and any(re.search(self.key, key) for key in request.keys)


@dataclass
class Unanswered(Selector):
    is_applied: bool


@dataclass
class Lockstep(Selector):
    """Holds replies until the clients have stopped sending requests, and then releases all of them together."""

    quiet_ms: float
    longest_ms: float
    holds_repeats: bool
    last_arrival: float = 0
    round: asyncio.Task | None = None
    rounds: dict[tuple[str, str], asyncio.Task] = field(default_factory=dict)

    async def hold(self, request: Request) -> None:
        identity = (request.method, request.target)
        if self.holds_repeats or identity not in self.rounds:
            self.last_arrival = time.monotonic()
            if not self.round or self.round.done():
                self.round = asyncio.create_task(self._await_quiet())
            self.rounds[identity] = self.round
        await self.rounds[identity]

    async def _await_quiet(self) -> None:
        latest = time.monotonic() + self.longest_ms / 1000
        while (left := min(self.last_arrival + self.quiet_ms / 1000, latest) - time.monotonic()) > 0:
            await asyncio.sleep(left)


class Controls:
    """The settings that can change while the proxy runs."""

    def __init__(self, bucket: Bucket) -> None:
        self.bucket = bucket
        self.unanswered: list[Unanswered] = []
        self.lockstep: Lockstep | None = None
        self.histories: list[SyntheticHistory] = []
        self.set_latency(30, 60)

    def set_latency(self, read_ms: float, write_ms: float) -> None:
        self.read_ms, self.write_ms = read_ms, write_ms

    def leave_unanswered(self, kind: str, key: str, is_applied: bool = False) -> None:
        self.unanswered.append(Unanswered(kind, key, is_applied))

    def begin_lockstep(self, kind: str, key: str, quiet_ms: float, longest_ms: float, holds_repeats: bool) -> None:
        self.lockstep = Lockstep(kind, key, quiet_ms, longest_ms, holds_repeats)

    def end_lockstep(self) -> None:
        self.lockstep = None

    def add_history(self, folder: str, count: int, last_day: str, partitions: list[int], files_per_day: int) -> None:
        self.histories.append(SyntheticHistory(folder, count, last_day, partitions, files_per_day))

    # The remaining methods need the bucket in memory. Bodies are in base64.

    def keys(self, prefix: str) -> list[str]:
        return [key for key in self.bucket.sorted_keys if key.startswith(prefix)]

    def read(self, key: str) -> str:
        return base64.b64encode(self.bucket.objects[key].body).decode()

    def write(self, objects: dict[str, str]) -> None:
        for key, body in objects.items():
            self.bucket.put(key, base64.b64decode(body))

    def backdate(self, prefix: str, seconds: float) -> None:
        for key in self.keys(prefix):
            self.bucket.objects[key].modified -= seconds


class Proxy:
    def __init__(self, bucket: Bucket, log: TextIO) -> None:
        self.bucket = bucket
        self.log = log
        self.controls = Controls(bucket)
        self.deleted_names: set[str] = set()
        # The event loop keeps only weak references to its tasks.
        self.connections: set[asyncio.Task | None] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.add(asyncio.current_task())
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, OSError):
            while True:
                (method, target, _), headers = await read_head(reader)
                if headers.get("expect") == "100-continue":
                    writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                request = Request(method, target, headers, await read_body(reader, headers))
                if reply := await self.handle(request):
                    writer.write(bytes(reply))
        self.connections.discard(asyncio.current_task())

    async def handle(self, request: Request) -> Reply | None:
        if request.target.startswith("/_/"):
            result = getattr(self.controls, request.target[3:])(**json.loads(request.body or "{}"))
            return Reply(200, json.dumps(result).encode())

        began = time.monotonic()
        if fault := next((fault for fault in self.controls.unanswered if fault.matches(request)), None):
            self.controls.unanswered.remove(fault)
            if fault.is_applied:
                await self.answer(request)
            self.record(request, began, Reply(0))
            return None

        reply = await self.answer(request)
        # The server's own time is part of the latency.
        latency_ms = self.controls.write_ms if request.method in ("PUT", "POST") else self.controls.read_ms
        await asyncio.sleep(began + latency_ms / 1000 - time.monotonic())
        if self.controls.lockstep and self.controls.lockstep.matches(request):
            await self.controls.lockstep.hold(request)
        self.record(request, began, reply)
        return reply

    async def answer(self, request: Request) -> Reply:
        histories = [history for history in self.controls.histories if any(map(history.overlaps, request.keys))]
        if histories and request.kind in ("DELETE", "DELETE_BATCH"):
            self.deleted_names.update(request.keys)
        has_server_token = not request.query.get("continuation-token", TOKEN_PREFIX).startswith(TOKEN_PREFIX)
        if not histories or request.kind != "LIST" or has_server_token:
            return await self.bucket.answer(request)

        listing = Listing.from_query(request.query)
        entries = await self.bucket.entries(request, listing)
        for history in histories:
            entries = listing.select(history, history.describe, self.deleted_names) | entries
        return listing.reply(entries)

    def record(self, request: Request, began: float, reply: Reply) -> None:
        line = {"began": began, "ended": time.monotonic(), "kind": request.kind, "keys": request.keys}
        line |= {"query": request.query, "status": reply.status, "bytes": len(request.body) + len(reply.body)}
        self.log.write(json.dumps(line) + "\n")
        self.log.flush()


async def listen(proxy: Proxy, port: int) -> None:
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", port, backlog=2048)
    print(f"http://127.0.0.1:{port}", flush=True)
    await server.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("port", type=int, help="where the proxy listens, on 127.0.0.1")
    parser.add_argument("--server", type=int, help="the test server's port; without it, objects are kept in memory")
    parser.add_argument("--log", help="the file for the request log; the default is stdout")
    options = parser.parse_args()

    bucket = UpstreamServer(options.server) if options.server else MemoryBucket()
    with open(options.log, "a") if options.log else sys.stdout as log:
        asyncio.run(listen(Proxy(bucket, log), options.port))


if __name__ == "__main__":
    main()
