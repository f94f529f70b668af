"""The proxy's connections to the S3 test server."""

import asyncio
import hashlib
import hmac
import re
import time
from html import unescape
from urllib.parse import quote, urlencode

from .listing import Entries, Listing
from .messages import Reply, Request, read_body, read_head

# The fixed credentials of tests/servers/s3/server.
ACCESS_KEY, SECRET_KEY, REGION = "labaccess", "labsecret123", "us-east-1"


def signed(method: str, host: str, path: str, query: dict[str, str], body: bytes = b"") -> Request:
    """A request with an AWS signature of version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    body_hash = hashlib.sha256(body).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": body_hash, "x-amz-date": now}
    header_names = ";".join(headers)
    header_lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    query_text = urlencode(sorted(query.items()), quote_via=quote)
    canonical = "\n".join([method, quote(path), query_text, header_lines, header_names, body_hash])

    scope = f"{now[:8]}/{REGION}/s3/aws4_request"
    text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
    signature = f"AWS4{SECRET_KEY}".encode()
    for part in [*scope.split("/"), text]:
        signature = hmac.digest(signature, part.encode(), "sha256")

    fields = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={header_names}, Signature={signature.hex()}"
    headers["authorization"] = f"AWS4-HMAC-SHA256 {fields}"
    return Request(method, f"{quote(path)}?{query_text}", headers, body)


class UpstreamServer:
    def __init__(self, port: int) -> None:
        self.port = port
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def answer(self, request: Request) -> Reply:
        reader, writer = await self._connection()
        writer.write(bytes(request))
        status = 100
        while status == 100:
            words, headers = await read_head(reader)
            status = int(words[1])
        body = b"" if request.method == "HEAD" else await read_body(reader, headers)

        if headers.get("connection") == "close":
            writer.close()
        else:
            self.idle.append((reader, writer))
        return Reply(status, body, headers)

    async def entries(self, request: Request, listing: Listing) -> Entries:
        """Makes its own requests, because the server does not understand the proxy's continuation tokens."""
        query = {"list-type": "2", "prefix": listing.prefix, "delimiter": listing.delimiter}
        query |= {"start-after": listing.after, "max-keys": str(min(listing.size + 1, 1000))}
        query = {name: value for name, value in query.items() if value}
        entries: Entries = {}
        while len(entries) <= listing.size:
            reply = await self.answer(signed("GET", request.headers["host"], request.path, query))
            page = reply.body.decode()
            if reply.status != 200:
                raise ConnectionError(f"the server refused a listing: {page}")

            for element in re.finditer(r"<(Contents|CommonPrefixes)>.*?<(?:Key|Prefix)>(.*?)<.*?</\1>", page):
                if (name := unescape(element[2])) > listing.after:
                    entries[name] = element[0]
            if not (token := re.search("<NextContinuationToken>([^<]+)<", page)):
                break
            query["continuation-token"] = unescape(token[1])
        return entries

    async def _connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.close()
        return await asyncio.open_connection("127.0.0.1", self.port)
