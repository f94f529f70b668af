"""Adds historical features of the grid and of the store `other` to an entity frame."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from feast import FeatureView, FileSource, OnDemandFeatureView, RepoConfig
from feast.errors import SavedDatasetLocationAlreadyExists
from feast.infra.offline_stores.file_source import SavedDatasetFileStorage
from feast.infra.offline_stores.offline_store import RetrievalJob, RetrievalMetadata
from feast.infra.offline_stores.offline_utils import infer_event_timestamp_from_entity_df
from feast.infra.registry.base_registry import BaseRegistry
from feast.saved_dataset import SavedDatasetStorage
from pyarrow.fs import FileType, LocalFileSystem

from ..definitions import Definitions, catalog_of
from ..errors import InvalidRequest
from ..training import training_set
from ._connection import Connection, in_repository
from ._other import OtherOfflineStore
from ._settings import OnlineSettings, offline_settings
from ._types import DeclaredType
from ._views import group_by_keys, key_columns, output_name, references, requested_fields, split

_PREFIX = "featuregrid__"
_ROW_NUMBER = "featuregrid_row"
_TIME = "event_timestamp"


class TrainingSetJob(RetrievalJob):
    def __init__(
        self,
        config: RepoConfig,
        views: list[FeatureView],
        feature_refs: list[str],
        entities: Any,
        registry: BaseRegistry,
        project: str,
        full_feature_names: bool,
    ) -> None:
        self._config = config
        self._references = feature_refs
        self._entities = entities.reset_index(drop=True)
        self._time_column = _time_column(entities)
        self._registry = registry
        self._project = project
        self._full_names = full_feature_names
        requested = [(view, _requested_names(view, feature_refs)) for view in views]
        own, self._others = split(requested, bool(offline_settings(config).other))
        self._groups = group_by_keys(own, list(map(str, entities.columns)))
        if "tokens" in entities and len({view.name for view, _ in own}) < len(own):
            raise InvalidRequest("`tokens` describes one entity for each view; retrieve each alias with its own spine")
        for view, names in requested:
            for name in names:
                if (column := output_name(view, name, full_feature_names)) in entities:
                    raise InvalidRequest(f"entity_df: column `{column}` has the name of a feature; rename it")

    @property
    def full_feature_names(self) -> bool:
        return self._full_names

    @property
    def on_demand_feature_views(self) -> list[OnDemandFeatureView]:
        return OnDemandFeatureView.get_requested_odfvs(self._references, self._project, self._registry)

    @property
    def metadata(self) -> RetrievalMetadata:
        keys = [name for name in self._entities.columns if name != self._time_column]
        times = self._times()
        return RetrievalMetadata(self._references, keys, times.min().to_pydatetime(), times.max().to_pydatetime())

    def persist(self, storage: SavedDatasetStorage, allow_overwrite: bool = False, timeout: int | None = None) -> None:
        if not isinstance(storage, SavedDatasetFileStorage):
            raise InvalidRequest("featuregrid saves datasets as Parquet files; use `SavedDatasetFileStorage`")
        location = in_repository(self._config, storage.file_options.uri)
        files, path = FileSource.create_filesystem_and_path(location, storage.file_options.s3_endpoint_override)
        if not allow_overwrite and (files or LocalFileSystem()).get_file_info(path).type != FileType.NotFound:
            raise SavedDatasetLocationAlreadyExists(location)
        pq.write_table(self.to_arrow(), path, filesystem=files)

    def _to_df_internal(self, timeout: int | None = None) -> Any:
        return self._to_arrow_internal(timeout).to_pandas()

    def _to_arrow_internal(self, timeout: int | None = None) -> Any:
        table = pa.Table.from_pandas(self._entities, preserve_index=False)
        for name, array in [*self._grid_columns(table), *self._other_columns(timeout)]:
            table = table.append_column(name, array)
        return table

    def _times(self) -> Any:
        times = self._entities[self._time_column]
        # As in `training_set`, numbers are milliseconds.
        form: dict[str, Any] = {"unit": "ms"} if pd.api.types.is_numeric_dtype(times) else {"format": "ISO8601"}
        return pd.to_datetime(times, utc=True, **form)

    def _grid_columns(self, table: Any) -> Iterator[tuple[str, Any]]:
        settings = offline_settings(self._config)
        options = settings.model_dump(include={"variables", "known", "wait", "incomplete", "memory"}, exclude_none=True)
        inputs = {name: table[name] for name in table.column_names} | {"as_of": table[self._time_column]}
        events = _events(self._config)
        with _definitions(self._config) as definitions:
            catalog = catalog_of(definitions, settings.variables)
            for group in self._groups:
                features = references(group.views)
                spine = pa.table(inputs | {key: table[column] for key, column in group.columns.items()})
                output = training_set(definitions, events, spine, features=features, prefix=_PREFIX, **options)
                selected = catalog.select(features).columns.items()
                arrays = {(view.name, result): output[_PREFIX + name] for name, (view, result) in selected}
                for view, names in group.views:
                    for field in requested_fields(view, names):
                        declared = DeclaredType(view.name, field, catalog.views[view.name].results[field.name])
                        array = declared.to_arrow(arrays[view.name, field.name].to_pylist())
                        yield output_name(view, field.name, self._full_names), array

    def _other_columns(self, timeout: int | None) -> Iterator[tuple[str, Any]]:
        """Stores reorder rows, merge equal ones, and drop those for which one view has no value.

        So each view is retrieved alone, for distinct rows, and joined by their numbers.
        """
        for view, names in self._others:
            keys = [column for column in key_columns(view).values() if column in self._entities]
            rows = self._entities[keys].assign(**{_TIME: self._times()})
            rows[_ROW_NUMBER] = rows.groupby([*keys, _TIME], dropna=False, observed=True).ngroup()
            distinct = rows.drop_duplicates(_ROW_NUMBER, ignore_index=True)
            features = [f"{view.projection.name_to_use()}:{name}" for name in names]
            other = OtherOfflineStore(self._config)
            found = other.store.get_historical_features(
                other.config, [view], features, distinct, self._registry, self._project, self._full_names
            ).to_arrow(timeout=timeout)
            numbers = pc.SetLookupOptions(found[_ROW_NUMBER].cast(pa.int64()))
            positions = pc.call_function("index_in", [pa.array(rows[_ROW_NUMBER])], numbers)
            for name in names:
                column = output_name(view, name, self._full_names)
                yield column, found[column].take(positions)


def _requested_names(view: FeatureView, feature_refs: list[str]) -> list[str]:
    pairs = (reference.split(":", 1) for reference in feature_refs)
    names = (name for owner, name in pairs if owner.removesuffix("@latest") == view.projection.name_to_use())
    return list(dict.fromkeys(names))


def _time_column(entities: Any) -> str:
    if "as_of" in entities and _TIME not in entities:
        return "as_of"
    return infer_event_timestamp_from_entity_df(entities.dtypes.to_dict())


def _events(config: RepoConfig) -> str | dict[str, str]:
    events = offline_settings(config).events
    if isinstance(events, str):
        return in_repository(config, events)
    return {source: in_repository(config, path) for source, path in events.items()}


def _definitions(config: RepoConfig) -> AbstractContextManager[Definitions]:
    if path := offline_settings(config).definitions:
        return nullcontext(in_repository(config, path))
    if not isinstance(config.online_store, OnlineSettings):
        raise InvalidRequest("the online store is not featuregrid; set `offline_store.definitions` to a file")
    return Connection(config).client()
