"""The settings of both stores in feature_store.yaml."""

from typing import Annotated, Any, Literal, cast

from feast import RepoConfig
from feast.repo_config import FeastConfigBaseModel
from pydantic import AfterValidator


def _require_type(settings: dict[str, Any] | None) -> dict[str, Any] | None:
    if settings is not None and "type" not in settings:
        raise ValueError("`other` has no `type`; write the settings of a Feast store, as without featuregrid")
    return settings


class OnlineSettings(FeastConfigBaseModel):
    """The arguments of `Client`, with its defaults, and the store for views that are not the grid's."""

    address: str | list[str] | None = None
    ca: str | None = None
    certificate: str | None = None
    key: str | None = None
    tls_name: str | None = None
    token: str | None = None
    timeout: float | None = None
    discover: bool | None = None
    other: Annotated[dict[str, Any] | None, AfterValidator(_require_type)] = None


class OfflineSettings(FeastConfigBaseModel):
    """The arguments of `training_set`, with its defaults, and the store for views that are not the grid's."""

    events: str | dict[str, str]
    definitions: str | None = None
    """A file or a folder. Default: the definitions of the online store's cluster."""
    variables: dict[str, str | int] | None = None
    known: Literal["as-known", "as-happened"] | None = None
    wait: float | None = None
    incomplete: Literal["refuse", "allow"] | None = None
    memory: str | None = None
    other: Annotated[dict[str, Any] | None, AfterValidator(_require_type)] = None


def online_settings(config: RepoConfig) -> OnlineSettings:
    return cast(OnlineSettings, config.online_store)


def offline_settings(config: RepoConfig) -> OfflineSettings:
    return cast(OfflineSettings, config.offline_store)
