"""A proxy before the S3 server that counts requests, and can throttle or refuse writes, shift the clock and serve stale
reads."""

import collections
import http.client
import re
import time
from email.utils import formatdate


class S3Proxy:
    """`forward` answers a request of `http.server`. The attributes that set its faults may change at any time."""

    def __init__(self, address):
        self.upstream = address.removeprefix("http://")
        # A write whose key has this text and was written less than `write_interval` seconds ago gets 429.
        self.throttled = ""
        self.write_interval = 0
        # A write whose key matches this pattern gets 503.
        self.blocked = None
        self.clock_shift = 0
        # An object whose key has this text is read as it was first found.
        self.stale = None
        # By key.
        self.written, self.refused, self.read = (collections.Counter() for _ in range(3))
        self._written_at = {}
        self._first_replies = {}

    def forward(self, request, body):
        key = request.path.split("?")[0]
        is_early = time.monotonic() - self._written_at.get(key, -self.write_interval) < self.write_interval
        if request.command == "PUT" and self.throttled in key and is_early:
            self.refused[key] += 1
            return 429, {}, b""
        if request.command == "PUT" and self.blocked and re.search(self.blocked, key):
            self.refused[key] += 1
            return 503, {}, b""
        connection = http.client.HTTPConnection(self.upstream)
        connection.request(request.command, request.path, body, request.headers)
        reply = connection.getresponse()
        headers = {name: value for name, value in reply.getheaders() if name.lower() != "date"}
        answer = reply.status, headers | {"Date": formatdate(time.time() + self.clock_shift, usegmt=True)}, reply.read()
        if request.command == "PUT" and reply.status == 200:
            self._written_at[key] = time.monotonic()
            self.written[key] += 1
        if request.command == "GET":
            self.read[key] += 1
            if self.stale and self.stale in key and reply.status == 200:
                return self._first_replies.setdefault(key, answer)
        return answer
