"""Feast's online store: all views of the grid in a request are read with one call."""

import asyncio
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from datetime import datetime, timezone
from typing import Any, Literal, TypeAlias

from feast import Entity, FeatureService, FeatureView, RepoConfig
from feast.infra.online_stores.online_store import OnlineStore
from feast.infra.registry.base_registry import BaseRegistry
from feast.infra.supported_async_methods import SupportedAsyncMethods
from feast.online_response import OnlineResponse
from feast.protos.feast.serving.ServingService_pb2 import FieldStatus, GetOnlineFeaturesResponse
from feast.protos.feast.types.EntityKey_pb2 import EntityKey
from feast.protos.feast.types.Value_pb2 import Value

from ..results import Rows
from ._connection import Connection
from ._flags import FlagLog
from ._other import OtherOnlineStore
from ._read import EntityRows, OnlineRead, check_key_types, rows_for_feast
from ._settings import OnlineSettings, online_settings
from ._views import RequestedView, computed_by_grid, has_grid_source, key_columns, split

_StoredRow: TypeAlias = tuple[datetime | None, dict[str, Value] | None]

# Feast passes only join keys to a store, but derived features need the request values too.
_ENTITY_ROWS: ContextVar[EntityRows] = ContextVar("entity_rows")


class FeatureGridOnlineStoreConfig(OnlineSettings):
    """Feast looks for the store in the module of this class."""

    type: Literal["featuregrid.feast.FeatureGridOnlineStore"] = "featuregrid.feast.FeatureGridOnlineStore"


class FeatureGridOnlineStore(OnlineStore):
    """Feast resolves names and runs on-demand views. Like its Redis store, this one replaces the step between."""

    def __init__(self) -> None:
        self._connection: Connection | None = None
        self._other: OtherOnlineStore | None = None
        self._flags = FlagLog()

    @property
    def async_supported(self) -> SupportedAsyncMethods:
        return SupportedAsyncMethods(read=True)

    def get_online_features(
        self,
        config: RepoConfig,
        features: list[str] | FeatureService,
        entity_rows: EntityRows,
        registry: BaseRegistry,
        project: str,
        *args: Any,
        **kwargs: Any,
    ) -> OnlineResponse:
        rows = rows_for_feast(entity_rows, registry, project)
        previous = _ENTITY_ROWS.set(entity_rows)
        try:
            return super().get_online_features(config, features, rows, registry, project, *args, **kwargs)
        finally:
            _ENTITY_ROWS.reset(previous)

    async def get_online_features_async(
        self,
        config: RepoConfig,
        features: list[str] | FeatureService,
        entity_rows: EntityRows,
        registry: BaseRegistry,
        project: str,
        *args: Any,
        **kwargs: Any,
    ) -> OnlineResponse:
        rows = rows_for_feast(entity_rows, registry, project)
        previous = _ENTITY_ROWS.set(entity_rows)
        try:
            return await super().get_online_features_async(config, features, rows, registry, project, *args, **kwargs)
        finally:
            _ENTITY_ROWS.reset(previous)

    def _read_features_per_fv(
        self,
        config: RepoConfig,
        grouped_refs: list[RequestedView],
        join_key_values: dict[str, list[Value]],
        entity_name_to_join_key_map: dict[str, str],
        online_features_response: GetOnlineFeaturesResponse,
        full_feature_names: bool,
        include_feature_view_version_metadata: bool,
    ) -> None:
        other = self._other_store(config)
        own, others = split(grouped_refs, other is not None)
        output = (online_features_response, full_feature_names, include_feature_view_version_metadata)
        if own:
            read = OnlineRead(own, _ENTITY_ROWS.get(), entity_name_to_join_key_map)
            read.fill(self._get(config, read), *output)
        if other and others:
            check_key_types(own, others)
            arguments = (other.config, others, join_key_values, entity_name_to_join_key_map, *output)
            other.store._read_features_per_fv(*arguments)

    async def _read_features_per_fv_async(
        self,
        config: RepoConfig,
        grouped_refs: list[RequestedView],
        join_key_values: dict[str, list[Value]],
        entity_name_to_join_key_map: dict[str, str],
        online_features_response: GetOnlineFeaturesResponse,
        full_feature_names: bool,
        include_feature_view_version_metadata: bool,
    ) -> None:
        other = self._other_store(config)
        own, others = split(grouped_refs, other is not None)
        output = (online_features_response, full_feature_names, include_feature_view_version_metadata)
        if own:
            read = OnlineRead(own, _ENTITY_ROWS.get(), entity_name_to_join_key_map)
            read.fill(await self._get_async(config, read), *output)
        if other and others:
            check_key_types(own, others)
            arguments = (other.config, others, join_key_values, entity_name_to_join_key_map, *output)
            if other.store.async_supported.read:
                await other.store._read_features_per_fv_async(*arguments)
            else:
                await asyncio.to_thread(other.store._read_features_per_fv, *arguments)

    def online_read(
        self,
        config: RepoConfig,
        table: FeatureView,
        entity_keys: list[EntityKey],
        requested_features: list[str] | None = None,
    ) -> list[_StoredRow]:
        other = self._other_store(config)
        if other and not has_grid_source(table):
            return other.store.online_read(other.config, table, entity_keys, requested_features)
        if not entity_keys:
            return []
        rows = [dict(zip(key.join_keys, key.entity_values, strict=True)) for key in entity_keys]
        names = requested_features or [field.name for field in table.features]
        read = OnlineRead([(table, names)], rows, key_columns(table))
        response = GetOnlineFeaturesResponse()
        read.fill(self._get(config, read), response)
        return [_stored_row(response, row) for row in range(len(rows))]

    async def online_read_async(
        self,
        config: RepoConfig,
        table: FeatureView,
        entity_keys: list[EntityKey],
        requested_features: list[str] | None = None,
    ) -> list[_StoredRow]:
        return await asyncio.to_thread(self.online_read, config, table, entity_keys, requested_features)

    def online_write_batch(
        self, config: RepoConfig, table: FeatureView, data: list[Any], progress: Callable[[int], Any] | None
    ) -> None:
        other = self._writable_store(config, table)
        other.store.online_write_batch(other.config, table, data, progress)

    async def online_write_batch_async(
        self, config: RepoConfig, table: FeatureView, data: list[Any], progress: Callable[[int], Any] | None
    ) -> None:
        await asyncio.to_thread(self.online_write_batch, config, table, data, progress)

    def online_append(
        self, config: RepoConfig, table: FeatureView, data: list[Any], progress: Callable[[int], Any] | None = None
    ) -> None:
        other = self._writable_store(config, table)
        other.store.online_append(other.config, table, data, progress)

    async def online_append_async(
        self, config: RepoConfig, table: FeatureView, data: list[Any], progress: Callable[[int], Any] | None = None
    ) -> None:
        await asyncio.to_thread(self.online_append, config, table, data, progress)

    def update(
        self,
        config: RepoConfig,
        tables_to_delete: Sequence[FeatureView],
        tables_to_keep: Sequence[FeatureView],
        entities_to_delete: Sequence[Entity],
        entities_to_keep: Sequence[Entity],
        partial: bool,
    ) -> None:
        """`feast apply` never changes the grid."""
        if other := self._other_store(config):
            tables = (_other_views(tables_to_delete), _other_views(tables_to_keep))
            other.store.update(other.config, *tables, entities_to_delete, entities_to_keep, partial)

    def teardown(self, config: RepoConfig, tables: Sequence[FeatureView], entities: Sequence[Entity]) -> None:
        if other := self._other_store(config):
            other.store.teardown(other.config, _other_views(tables), entities)

    async def initialize(self, config: RepoConfig) -> None:
        if other := self._other_store(config):
            await other.store.initialize(other.config)

    async def close(self) -> None:
        if connection := self._connection:
            self._connection = None
            await connection.close()
        if self._other:
            await self._other.store.close()

    def _get(self, config: RepoConfig, read: OnlineRead) -> Rows:
        rows = self._connect(config).client().get(read.features, read.rows)
        self._flags.log_new(rows)
        return rows

    async def _get_async(self, config: RepoConfig, read: OnlineRead) -> Rows:
        client = await self._connect(config).async_client()
        rows = await client.get(read.features, read.rows)
        self._flags.log_new(rows)
        return rows

    def _connect(self, config: RepoConfig) -> Connection:
        if self._connection is None:
            self._connection = Connection(config)
        return self._connection

    def _writable_store(self, config: RepoConfig, table: FeatureView) -> OtherOnlineStore:
        other = self._other_store(config)
        if other is None or has_grid_source(table):
            raise computed_by_grid(f"view `{table.name}`")
        return other

    def _other_store(self, config: RepoConfig) -> OtherOnlineStore | None:
        if self._other is None and online_settings(config).other:
            self._other = OtherOnlineStore(config)
        return self._other


def _other_views(views: Sequence[FeatureView]) -> list[FeatureView]:
    return [view for view in views if not has_grid_source(view)]


def _stored_row(response: GetOnlineFeaturesResponse, row: int) -> _StoredRow:
    vectors = zip(response.metadata.feature_names.val, response.results, strict=True)
    values = {name: vector.values[row] for name, vector in vectors if vector.statuses[row] != FieldStatus.NOT_FOUND}
    return (response.results[0].event_timestamps[row].ToDatetime(timezone.utc), values) if values else (None, None)
