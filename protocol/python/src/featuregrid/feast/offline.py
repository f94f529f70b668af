"""Feast's offline store: historical features are training sets."""

from collections.abc import Iterable
from typing import Any, Literal

import pandas as pd
from feast import FeatureView, RepoConfig
from feast.data_source import DataSource
from feast.infra.offline_stores.offline_store import OfflineStore, RetrievalJob
from feast.infra.registry.base_registry import BaseRegistry

from ..errors import InvalidRequest
from ._other import OtherOfflineStore
from ._retrieval import TrainingSetJob
from ._settings import OfflineSettings, offline_settings
from ._source import FeatureGridSource
from ._views import computed_by_grid, has_grid_source


class FeatureGridOfflineStoreConfig(OfflineSettings):
    """Feast looks for the store in the module of this class."""

    type: Literal["featuregrid.feast.FeatureGridOfflineStore"] = "featuregrid.feast.FeatureGridOfflineStore"


class FeatureGridOfflineStore(OfflineStore):
    @staticmethod
    def get_historical_features(
        config: RepoConfig,
        feature_views: list[FeatureView],
        feature_refs: list[str],
        entity_df: Any,
        registry: BaseRegistry,
        project: str,
        full_feature_names: bool = False,
        **kwargs: Any,
    ) -> RetrievalJob:
        arguments = (feature_views, feature_refs, entity_df, registry, project, full_feature_names)
        if offline_settings(config).other and not any(map(has_grid_source, feature_views)):
            other = OtherOfflineStore(config)
            return other.store.get_historical_features(other.config, *arguments, **kwargs)
        if not isinstance(entity_df, pd.DataFrame):
            raise InvalidRequest(
                "featuregrid computes features for given keys and times, not for SQL or a time range; "
                "pass a pandas frame with join keys and `event_timestamp` as `entity_df`"
            )
        return TrainingSetJob(config, *arguments)

    @staticmethod
    def pull_latest_from_table_or_query(
        config: RepoConfig, data_source: DataSource, *args: Any, **kwargs: Any
    ) -> RetrievalJob:
        other = _store_of(config, data_source)
        return other.store.pull_latest_from_table_or_query(other.config, data_source, *args, **kwargs)

    @staticmethod
    def pull_all_from_table_or_query(
        config: RepoConfig, data_source: DataSource, *args: Any, **kwargs: Any
    ) -> RetrievalJob:
        other = _store_of(config, data_source)
        return other.store.pull_all_from_table_or_query(other.config, data_source, *args, **kwargs)

    @staticmethod
    def offline_write_batch(config: RepoConfig, feature_view: FeatureView, *args: Any, **kwargs: Any) -> None:
        other = _store_of(config, feature_view.batch_source)
        other.store.offline_write_batch(other.config, feature_view, *args, **kwargs)

    @staticmethod
    def write_logged_features(config: RepoConfig, *args: Any, **kwargs: Any) -> None:
        other = _store_of(config, None)
        other.store.write_logged_features(other.config, *args, **kwargs)

    def validate_data_source(self, config: RepoConfig, data_source: DataSource) -> None:
        if offline_settings(config).other and not isinstance(data_source, FeatureGridSource):
            other = OtherOfflineStore(config)
            other.store.validate_data_source(other.config, data_source)

    def get_table_column_names_and_types_from_data_source(
        self, config: RepoConfig, data_source: DataSource
    ) -> Iterable[tuple[str, str]]:
        if offline_settings(config).other and not isinstance(data_source, FeatureGridSource):
            other = OtherOfflineStore(config)
            return other.store.get_table_column_names_and_types_from_data_source(other.config, data_source)
        return data_source.get_table_column_names_and_types(config)


def _store_of(config: RepoConfig, source: DataSource | None) -> OtherOfflineStore:
    if isinstance(source, FeatureGridSource):
        raise computed_by_grid(f"a view of the source `{source.name}`")
    if not offline_settings(config).other:
        raise InvalidRequest("featuregrid stores no tables; set `offline_store.other`, for example to {type: dask}")
    return OtherOfflineStore(config)
