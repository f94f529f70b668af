"""Reads without the retries of a client: single ones, storms, and those whose reply is never fetched."""

import re
import socket
import struct
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from python_package import import_package
from servers import PATIENCE_SECONDS

DATA, HEADERS, RESET, SETTINGS, GO_AWAY, WINDOW_UPDATE = 0, 1, 3, 4, 7, 8
END_STREAM, END_HEADERS = 1, 4


def method():
    return import_package()._wire.GET_FEATURES


def reader(address, timeout=PATIENCE_SECONDS):
    """A function from the fields of a request to its reply."""
    channel, read = grpc.insecure_channel(address, [("grpc.max_receive_message_length", -1)]), method()
    call = channel.unary_unary(read.path, read.request.SerializeToString, read.response.FromString)
    return lambda **fields: call(read.request(**fields), timeout=timeout)


def entities(keys):
    return [{"parts": [key]} for key in keys]


class ReadStorm:
    """Keeps reads in flight during a `with` block. `check` gets each reply, and only overload may fail a read."""

    def __init__(self, addresses, in_flight, check, **fields):
        self.readers = [reader(address) for address in addresses] * in_flight
        self.check, self.fields = check, fields
        self.counts, self.ended = Counter(), threading.Event()

    def __enter__(self):
        self.pool = ThreadPoolExecutor(len(self.readers))
        self.threads = [self.pool.submit(self.repeat, read) for read in self.readers]
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.pool.shutdown()
        self.has()

    def has(self, **least):
        """Whether this many reads were `answered` and `refused`. It raises the failure of a read."""
        for thread in self.threads:
            assert not thread.done() or thread.result() is None
        return all(self.counts[outcome] >= count for outcome, count in least.items())

    def repeat(self, read):
        while not self.ended.is_set():
            try:
                self.check(read(**self.fields))
                self.counts["answered"] += 1
            except grpc.RpcError as error:
                if "featuregrid-overloaded" not in dict(error.trailing_metadata()):
                    raise
                self.counts["refused"] += 1


def frame(kind, flags, stream, body=b""):
    return struct.pack(">IBBI", len(body), kind, flags, stream)[1:] + body


def head(stream):
    names = {":method": "POST", ":scheme": "http", ":path": method().path, ":authority": "node", "grpc-timeout": "5M"}
    fields = (bytes([0, len(name), *name.encode(), len(text), *text.encode()]) for name, text in names.items())
    return frame(HEADERS, END_HEADERS, stream, b"".join(fields))


def message(**fields):
    encoded = method().request(**fields).SerializeToString()
    return struct.pack(">BI", 0, len(encoded)) + encoded


def connect(address):
    peer = socket.create_connection(tuple(address.split(":")), PATIENCE_SECONDS)
    peer.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
    return peer


def unfetched_read(address, **fields):
    """Returns its socket when the reply has begun. The window of HTTP/2 is never raised, so the rest stays in the node."""
    peer = connect(address)
    peer.sendall(head(1) + frame(DATA, END_STREAM, 1, message(**fields)))
    with peer.makefile("rb") as received:
        while (prefix := received.read(9))[3] not in (HEADERS, RESET):
            received.read(int.from_bytes(prefix[:3]))
    return peer


def burst(address, calls, **fields):
    """Sends all calls in one write, as tonic frames them, and returns how many have ended before the connection."""
    streams, request, ended = range(1, 2 * calls, 2), message(**fields), 0
    frames = [frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)), *map(head, streams)]
    frames += [frame(DATA, 0, stream, request) + frame(DATA, END_STREAM, stream) for stream in streams]
    with connect(address) as peer, peer.makefile("rb") as received:
        peer.sendall(b"".join(frames))
        while ended < calls and (prefix := received.read(9))[3] != GO_AWAY:
            received.read(int.from_bytes(prefix[:3]))
            ended += prefix[3] == HEADERS and prefix[4] & END_STREAM
    return ended


def peak_mib(node):
    """Without the pages of the program's file."""
    status = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{node.process.pid}/status").read_text()))
    return (int(status["VmHWM"]) - int(status["RssFile"])) >> 10
