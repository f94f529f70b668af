"""The nodes of a cluster: their channels, the order in which they are called, and the hedging budget."""

import os
import re
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import grpc

from ._credentials import Credentials
from ._wire import GET_MEMBERS, Message, Method
from .errors import InvalidRequest

_DISCOVERY_SECONDS = 10.0
# As in protocol/src/client/budget.rs: a read earns one credit, and the maximum allows a burst when a node stops.
_HEDGE_COST = 10
_CREDITS_MAX = 200 * _HEDGE_COST


class NodePool:
    def __init__(self, addresses: Sequence[str], credentials: Credentials, discover: bool) -> None:
        for address in addresses or [""]:
            if not re.fullmatch(r"[^/\s]+:\d+", address):
                raise InvalidRequest(f"`{address}` is not an address; write HOST:PORT, for example 127.0.0.1:7450")
            if not credentials.allows(address):
                raise InvalidRequest(f"the token would reach {address} unencrypted; set `ca` to use TLS")
        self.seeds = list(dict.fromkeys(addresses))
        self._order = list(self.seeds)
        self._credentials = credentials
        self._credits = _CREDITS_MAX
        self._next_discovery = 0.0 if discover else float("inf")
        self._closed = False
        self._process: int | None = None
        self._lock = threading.RLock()
        self._channels: dict[str, grpc.Channel] = {}
        self._discovery: Any = None

    def addresses(self) -> list[str]:
        # Connections and locks of gRPC do not survive a fork reliably, and an error is better than a hang.
        self._process = self._process or os.getpid()
        if self._process != os.getpid():
            raise InvalidRequest("the client was used before this process forked; make the first call after the fork")
        with self._lock:
            if self._discovery is not None and self._discovery.done():
                if self._discovery.code() == grpc.StatusCode.OK:
                    self._set_members(self._discovery.result().members)
                self._discovery = None
            return list(self._order)

    def start(self, address: str, method: Method, request: Message, timeout: float) -> Any:
        """Starts a call without blocking, and returns its gRPC future."""
        metadata = self._credentials.metadata()
        with self._lock:
            if self._closed:
                raise InvalidRequest("the client is closed; create a new one")
            if address not in self._channels:
                self._channels[address] = self._credentials.open_channel(address)
            channel = self._channels[address]
            call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
            return call.future(request, timeout=timeout, metadata=metadata)

    def mark_responsive(self, address: str) -> None:
        with self._lock:
            self._order.sort(key=lambda other: other != address)
            if time.monotonic() >= self._next_discovery:
                self._next_discovery = time.monotonic() + _DISCOVERY_SECONDS
                # Discovery must not fail the call that has just succeeded.
                with suppress(InvalidRequest):
                    self._discovery = self.start(address, GET_MEMBERS, GET_MEMBERS.request(), _DISCOVERY_SECONDS)

    def mark_unresponsive(self, address: str) -> None:
        with self._lock:
            self._order.sort(key=lambda other: other == address)

    def earn_credit(self) -> None:
        with self._lock:
            self._credits = min(self._credits + 1, _CREDITS_MAX)

    def spend_hedge(self) -> bool:
        with self._lock:
            if self._credits < _HEDGE_COST:
                return False
            self._credits -= _HEDGE_COST
            return True

    def close(self) -> None:
        with self._lock:
            self._closed = True
            while self._channels:
                self._channels.popitem()[1].close()

    def _set_members(self, members: Sequence[Message]) -> None:
        # A single node is a seed already. Behind a tunnel, the address that it reports may belong to something else.
        found = [member.address for member in members if member.address and member.state != "down" and len(members) > 1]
        current = self.seeds + [address for address in found if self._credentials.allows(address)]
        self._order = [address for address in dict.fromkeys(self._order + current) if address in current]
        # Channels are dropped and not closed, so that their calls can finish.
        self._channels = {address: channel for address, channel in self._channels.items() if address in current}
