"""A bucket in memory, for request rates at which the test server's CPU time would count as latency.

The bucket checks no signatures, and does not support multipart uploads.
"""

import bisect
import hashlib
import time
from dataclasses import dataclass
from xml.sax.saxutils import escape

from .listing import Entries, Listing, object_entry
from .messages import Reply, Request, error


@dataclass
class StoredObject:
    body: bytes
    etag: str
    modified: float


class MemoryBucket:
    def __init__(self) -> None:
        self.objects: dict[str, StoredObject] = {}
        self.sorted_keys: list[str] = []

    def put(self, key: str, body: bytes) -> None:
        if key not in self.objects:
            bisect.insort(self.sorted_keys, key)
        self.objects[key] = StoredObject(body, f'"{hashlib.md5(body).hexdigest()}"', time.time())

    def delete(self, key: str) -> None:
        if self.objects.pop(key, None):
            del self.sorted_keys[bisect.bisect_left(self.sorted_keys, key)]

    async def entries(self, _request: Request, listing: Listing) -> Entries:
        return listing.select(self.sorted_keys, self._describe)

    async def answer(self, request: Request) -> Reply:
        match request.kind:
            case "LIST":
                listing = Listing.from_query(request.query)
                return listing.reply(await self.entries(request, listing))
            case "GET":
                return self._read(request)
            case "HEAD":
                reply = self._read(request)
                return Reply(reply.status, b"", reply.headers | {"content-length": str(len(reply.body))})
            case "PUT":
                return self._write(request)
            case "DELETE":
                self.delete(request.keys[0])
                return Reply(204)
            case "DELETE_BATCH":
                return self._delete_batch(request)
        return error(501, "NotImplemented")

    def _describe(self, key: str) -> str:
        stored = self.objects[key]
        return object_entry(key, time.strftime("%FT%TZ", time.gmtime(stored.modified)), stored.etag, len(stored.body))

    def _read(self, request: Request) -> Reply:
        stored = self.objects.get(request.keys[0])
        if not stored:
            return error(404, "NoSuchKey")
        if not matches(request, stored):
            return error(412, "PreconditionFailed")
        if "range" not in request.headers:
            return Reply(200, stored.body, {"etag": stored.etag})

        size = len(stored.body)
        first, last = request.headers["range"].removeprefix("bytes=").split("-")
        start = int(first) if first else max(size - int(last), 0)
        end = min(int(last) + 1, size) if first and last else size
        if start >= size:
            return error(416, "InvalidRange")
        headers = {"etag": stored.etag, "content-range": f"bytes {start}-{end - 1}/{size}"}
        return Reply(206, stored.body[start:end], headers)

    def _write(self, request: Request) -> Reply:
        [key] = request.keys
        stored = self.objects.get(key)
        if not stored and "if-match" in request.headers:
            return error(404, "NoSuchKey")
        if stored and ("if-none-match" in request.headers or not matches(request, stored)):
            return error(412, "PreconditionFailed")

        self.put(key, request.body)
        return Reply(200, b"", {"etag": self.objects[key].etag})

    def _delete_batch(self, request: Request) -> Reply:
        if not 1 <= len(request.keys) <= 1000:
            return error(400, "MalformedXML")
        for key in request.keys:
            self.delete(key)

        reported = [] if b"<Quiet>true" in request.body else request.keys
        elements = "".join(f"<Deleted><Key>{escape(key)}</Key></Deleted>" for key in reported)
        return Reply(200, f"<DeleteResult>{elements}</DeleteResult>".encode())


def matches(request: Request, stored: StoredObject) -> bool:
    return request.headers.get("if-match", stored.etag).strip('"') == stored.etag.strip('"')
