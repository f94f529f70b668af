"""The HTTP messages that pass through the proxy."""

import asyncio
from dataclasses import dataclass, field
from email.utils import formatdate
from functools import cached_property
from urllib.parse import parse_qsl, unquote
from xml.etree import ElementTree


async def read_head(stream: asyncio.StreamReader) -> tuple[list[str], dict[str, str]]:
    """Returns the words of the first line, and the headers with their names in lower case."""
    first, *lines = (await stream.readuntil(b"\r\n\r\n")).decode("latin1").split("\r\n")[:-2]
    pairs = (line.split(":", 1) for line in lines)
    return first.split(" "), {name.lower(): value.strip() for name, value in pairs}


async def read_body(stream: asyncio.StreamReader, headers: dict[str, str]) -> bytes:
    """Reads a whole body. If it was chunked, `headers` gets its length instead."""
    if headers.pop("transfer-encoding", None) != "chunked":
        return await stream.readexactly(int(headers.get("content-length", 0)))

    body = bytearray()
    while size := int((await stream.readuntil(b"\r\n")).split(b";")[0], 16):
        body += (await stream.readexactly(size + 2))[:-2]
    await stream.readuntil(b"\r\n")
    headers["content-length"] = str(len(body))
    return bytes(body)


def encode(first_line: str, headers: dict[str, str], body: bytes) -> bytes:
    lines = [first_line, *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    return "\r\n".join(lines).encode("latin1") + body


@dataclass
class Request:
    method: str
    target: str
    headers: dict[str, str]
    body: bytes = b""

    @cached_property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(self.target.partition("?")[2], keep_blank_values=True))

    @cached_property
    def path(self) -> str:
        return unquote(self.target.partition("?")[0])

    @cached_property
    def kind(self) -> str:
        """LIST, DELETE_BATCH, or else the HTTP method."""
        if "list-type" in self.query:
            return "LIST"
        return "DELETE_BATCH" if self.method == "POST" and "delete" in self.query else self.method

    @cached_property
    def keys(self) -> list[str]:
        """The object's key, the prefix of a listing, or all keys of a batch delete."""
        if self.kind == "LIST":
            return [self.query.get("prefix", "")]
        if self.kind == "DELETE_BATCH":
            return [key.text or "" for key in ElementTree.fromstring(self.body).iterfind("{*}Object/{*}Key")]
        return [self.path[1:].partition("/")[2]]

    def __bytes__(self) -> bytes:
        return encode(f"{self.method} {self.target} HTTP/1.1", self.headers, self.body)


@dataclass
class Reply:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    def __bytes__(self) -> bytes:
        defaults = {"date": formatdate(usegmt=True), "content-length": str(len(self.body))}
        return encode(f"HTTP/1.1 {self.status} -", defaults | self.headers, self.body)


def error(status: int, code: str) -> Reply:
    return Reply(status, f"<Error><Code>{code}</Code></Error>".encode())
