"""TLS and bearer tokens, and the channels that use them."""

import ipaddress
import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

import grpc

from .errors import InvalidRequest

FilePath: TypeAlias = str | os.PathLike[str]
BearerToken: TypeAlias = str | Callable[[], str | None] | None

_CHANNEL_OPTIONS = [
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", 64 << 20),
    # By default, a restarted node would stay unused for up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # With the global pool, a new client would inherit the reconnect backoff of others.
    ("grpc.use_local_subchannel_pool", 1),
]


class Credentials:
    def __init__(
        self, ca: FilePath | None, certificate: FilePath | None, key: FilePath | None, tls_name: str, token: BearerToken
    ) -> None:
        if bool(certificate) != bool(key) or (certificate and not ca):
            raise InvalidRequest("a client certificate needs all of `ca`, `certificate` and `key`; set the others")
        self._tls = None
        if ca:
            identity = [_read("key", key), _read("certificate", certificate)] if key and certificate else []
            self._tls = grpc.ssl_channel_credentials(_read("ca", ca), *identity)
        self._tls_name = tls_name
        self._token = token
        settings = {"CA": ca, "CERTIFICATE": certificate, "KEY": key, "NAME": ca and tls_name}
        self._tls_variables = {f"FEATUREGRID_TLS__{name}": os.fspath(it) for name, it in settings.items() if it}

    def environment(self) -> dict[str, str]:
        """The whole environment with which the program connects in the same way."""
        token = self._current_token()
        return os.environ | self._tls_variables | ({"FEATUREGRID_ACCESS__TOKEN": token} if token else {})

    def allows(self, address: str) -> bool:
        """A token is sent only over TLS or to this machine."""
        return not self._token or self._tls is not None or _is_loopback(address)

    def open_channel(self, address: str, client_name: str) -> grpc.Channel:
        options: list[tuple[str, int | str]] = [
            *_CHANNEL_OPTIONS,
            ("grpc.enable_http_proxy", int(not _is_loopback(address))),
        ]
        options.append(("grpc.primary_user_agent", f"featuregrid-{client_name}/v1"))
        if self._tls is None:
            return grpc.insecure_channel(address, options)
        return grpc.secure_channel(address, self._tls, [*options, ("grpc.ssl_target_name_override", self._tls_name)])

    def metadata(self) -> tuple[tuple[str, str], ...]:
        token = self._current_token()
        if not token:
            return ()
        if token.startswith("file:"):
            token = _read("token", token.removeprefix("file:")).decode(errors="replace").strip()
        if not (token.isascii() and token.isprintable()):
            raise InvalidRequest("`token` has characters that a header cannot contain; use one line of ASCII")
        return (("authorization", f"Bearer {token}"),)

    def _current_token(self) -> str | None:
        return self._token() if callable(self._token) else self._token


def _read(setting: str, path: FilePath) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise InvalidRequest(f"`{setting}`: cannot read {path}: {error.strerror}") from error


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
