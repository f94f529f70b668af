"""Clients with the settings and the credential of a Feast repository."""

import asyncio
import math
import os
import time
import warnings
from pathlib import Path
from typing import Any

from feast import RepoConfig
from feast.permissions.auth_model import AuthConfig, KubernetesAuthConfig, OidcClientAuthConfig
from feast.permissions.client.client_auth_token import get_auth_token

from ..aio import AsyncClient
from ..client import Client
from ._settings import online_settings

# Feast 0.64 asks the identity provider each time, which would take longer than the read.
_TOKEN_REUSE_SECONDS = 10


class FeastClient(Client):
    _client_name = "feast"


class AsyncFeastClient(AsyncClient):
    _client_name = "feast"


class Connection:
    def __init__(self, config: RepoConfig) -> None:
        options: dict[str, Any] = online_settings(config).model_dump(exclude={"type", "other"}, exclude_none=True)
        for name in options.keys() & {"ca", "certificate", "key"}:
            options[name] = in_repository(config, options[name])
        self._auth: AuthConfig | None = None
        self._token: str | None = None
        self._token_expiry = -math.inf
        if "token" not in options and isinstance(config.auth_config, OidcClientAuthConfig | KubernetesAuthConfig):
            self._auth = config.auth_config
            options["token"] = lambda: self._token
        self._client = FeastClient(**options)
        self._async_client = AsyncFeastClient(**options)

    def client(self) -> Client:
        if self._auth and time.monotonic() >= self._token_expiry:
            self._renew_token(self._auth)
        return self._client

    async def async_client(self) -> AsyncClient:
        if self._auth and time.monotonic() >= self._token_expiry:
            await asyncio.to_thread(self._renew_token, self._auth)
        return self._async_client

    async def close(self) -> None:
        self._client.close()
        await self._async_client.close()

    def _renew_token(self, auth: AuthConfig) -> None:
        self._token = _configured_token(auth)
        self._token_expiry = time.monotonic() + _TOKEN_REUSE_SECONDS


def _configured_token(auth: AuthConfig) -> str | None:
    """Feast may also supply its internal token or that of the pod, with which a node could act as Feast or the pod."""
    if isinstance(auth, KubernetesAuthConfig) and auth.user_token:
        return auth.user_token
    instead = "the token of the pod"
    if isinstance(auth, OidcClientAuthConfig):
        variable = auth.token_env_var or (None if auth.client_secret else "FEAST_OIDC_TOKEN")
        if token := auth.token or os.environ.get(variable or ""):
            return token
        if os.environ.get("INTRA_COMMUNICATION_BASE64"):
            instead = "its internal token, because INTRA_COMMUNICATION_BASE64 is set"
        elif auth.token_env_var or auth.client_secret:
            return get_auth_token(auth)
    advice = 'set `token` of the online store, such as file:PATH, or "" if the nodes need none'
    warnings.warn(f"featuregrid gets no token: Feast's `auth` would supply {instead}; {advice}", stacklevel=1)
    return None


def in_repository(config: RepoConfig, location: str) -> str:
    """As elsewhere in feature_store.yaml, a relative path begins at the repository."""
    return location if "://" in location else str(Path(config.repo_path or "", location))
