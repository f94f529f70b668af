"""Translates one StreamFeatureView into the entity, source and view of definitions."""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from feast import Entity, KafkaSource, StreamFeatureView
from feast.aggregation import Aggregation
from feast.data_format import JsonFormat
from feast.feature_view import DUMMY_ENTITY_NAME

from ..errors import DefinitionsError
from ._stream_schema import FRACTION, column_types, field_type

_OPERATORS = {
    **{name: name for name in ("count", "sum", "min", "max", "mean")},
    "avg": "mean",
    "count_distinct": "distinct_count",
    "std": "stddev_sample",
    "stddev": "stddev_sample",
    "var": "variance_sample",
    "variance": "variance_sample",
}
_UNITS = {"d": "days", "h": "hours", "m": "minutes", "s": "seconds", "ms": "milliseconds", "us": "microseconds"}


class TranslatedView:
    """Raises `DefinitionsError` with the reason if the view has no equivalent."""

    def __init__(self, view: StreamFeatureView, entities: Mapping[str, Entity], decimals: Mapping[str, int]) -> None:
        stream = view.stream_source
        if view.udf_string is not None:
            raise DefinitionsError("it has a Python function; write that as `expr` of fields, or as `where`")
        if not isinstance(stream, KafkaSource):
            raise DefinitionsError("its source is not a KafkaSource; declare a topic for its events by hand")
        kafka = stream.kafka_options
        if not isinstance(kafka.message_format, JsonFormat):
            raise DefinitionsError("only sources with JsonFormat are translated; declare this one by hand")
        names = sorted(set(view.entities) - {DUMMY_ENTITY_NAME})
        if unknown := [name for name in names if name not in entities]:
            raise DefinitionsError(f"its entity `{unknown[0]}` is not in the registry; run `feast apply` first")
        self._decimals = decimals
        self._paths = {column: path for path, column in stream.field_mapping.items()}
        self._types = {self._path(field.name): str(field.dtype) for field in [*view.entity_columns, *view.features]}
        self._types |= column_types(kafka.message_format.schema_json)

        self.name = view.name
        self.entity = "_".join(names) or "everyone"
        self.join_keys = [entities[name].join_key for name in names]
        self.source_name = stream.name
        self.source: dict[str, Any] = {
            "kafka": {"topic": kafka.topic},
            "format": "json",
            "event_timestamp": self._path(view.timestamp_field),
        }
        if kafka.watermark_delay_threshold:
            self.source["allowed_lateness"] = _duration(kafka.watermark_delay_threshold)
        self.features: dict[str, dict[str, Any]] = {}
        for aggregation in view.aggregations:
            name = aggregation.resolved_name(aggregation.time_window)
            if name in self.features:
                raise DefinitionsError(f"two aggregations are called `{name}`; set `name` in one of them")
            self.features[name] = self._feature(name, aggregation)
        columns = [aggregation.column for aggregation in view.aggregations if aggregation.column]
        self.fields = {column: self._field(column) for column in [*self.join_keys, *columns]}

    def remove_hops(self) -> list[str]:
        """Returns the features that had one."""
        return [name for name, feature in self.features.items() if feature.pop("hop", None)]

    def _feature(self, name: str, aggregation: Aggregation) -> dict[str, Any]:
        column = aggregation.column
        operator = _OPERATORS.get(aggregation.function.lower())
        if operator is None:
            raise DefinitionsError(f"`{name}` has the function `{aggregation.function}`; see `featuregrid ops`")
        if not aggregation.time_window:
            raise DefinitionsError(f"`{name}` has no `time_window`; set one, or declare it with `window: lifetime`")
        feature: dict[str, Any]
        if operator == "count":
            feature = {"count": True, "where": f"!is_null({column})"} if column else {"count": True}
        else:
            feature = {operator: column}
        feature["window"] = _duration(aggregation.time_window)
        # Feast stores the window's length if no interval was set. As a hop, that would up to double the window.
        if aggregation.slide_interval and aggregation.slide_interval != aggregation.time_window:
            feature["hop"] = _duration(aggregation.slide_interval)
        return feature

    def _field(self, column: str) -> dict[str, str]:
        kind = self._type(column)
        if kind == FRACTION:
            raise DefinitionsError(f"`{column}` is a float, but numbers are exact; pass --decimals {column}=DIGITS")
        if kind is None:
            raise DefinitionsError(f"`{column}` is no text, number or boolean in the source's schema; declare it there")
        return {"path": self._path(column), "type": kind}

    def _path(self, column: str) -> str:
        return self._paths.get(column, column)

    def _type(self, column: str) -> str | None:
        if column in self._decimals:
            return f"decimal({self._decimals[column]})"
        return field_type(self._types.get(self._path(column), ""))


def _duration(length: timedelta) -> str:
    units = ((suffix, timedelta(**{name: 1})) for suffix, name in _UNITS.items())
    return next(f"{length // unit}{suffix}" for suffix, unit in units if not length % unit)
