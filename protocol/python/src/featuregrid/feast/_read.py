"""Turns a request of Feast into one read, and its result into Feast's columns."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np
from feast import FeatureView
from feast.feature_view import DUMMY_ENTITY_ID, DUMMY_ENTITY_VAL
from feast.infra.registry.base_registry import BaseRegistry
from feast.protos.feast.serving.ServingService_pb2 import FieldStatus, GetOnlineFeaturesResponse
from feast.protos.feast.types.Value_pb2 import RepeatedValue, Value
from feast.type_map import feast_value_type_to_python_type

from .._values import Status
from ..errors import InvalidRequest
from ..results import Rows
from ._types import DeclaredType
from ._views import RequestedView, group_by_keys, key_columns, output_name, references, requested_fields

EntityRows: TypeAlias = list[dict[str, Any]] | Mapping[str, Sequence[Any] | Sequence[Value] | RepeatedValue]

_LIST_TYPES = {list, tuple, np.ndarray}
_NO_EVENT = -(2**63)
# Feast has no other statuses, so the rest become PRESENT or NULL_VALUE, as in the HTTP API.
_STATUSES = {Status.NOT_FOUND: FieldStatus.NOT_FOUND, Status.OUTSIDE_MAX_AGE: FieldStatus.OUTSIDE_MAX_AGE}


class OnlineRead:
    """The rows are repeated for each key group, so that a view that is read by two columns needs no second call."""

    def __init__(self, views: list[RequestedView], entity_rows: EntityRows, join_keys: Mapping[str, str]) -> None:
        columns = {name: list(map(_python_value, values)) for name, values in _columns(entity_rows)}
        # Feast also accepts the name of an entity for its join key.
        columns = {key: columns[entity] for entity, key in join_keys.items() if entity in columns} | columns
        self._size = len(next(iter(columns.values()), ()))
        self._groups = group_by_keys(views, columns)
        self.features = references(views)
        self.rows: list[dict[str, Any]] = []
        all_keys = {key: column for group in self._groups for key, column in group.columns.items()}
        for group in self._groups:
            inputs = columns | {key: columns[column] for key, column in (all_keys | group.columns).items()}
            self.rows += (dict(zip(inputs, row, strict=True)) for row in zip(*inputs.values(), strict=True))

    def fill(
        self, rows: Rows, response: GetOnlineFeaturesResponse, full_names: bool = False, with_versions: bool = False
    ) -> None:
        batch = rows._batch
        served = {(view.name, result): batch.columns[name] for name, (view, result) in batch.selection.columns.items()}
        for number, group in enumerate(self._groups):
            part = slice(number * self._size, (number + 1) * self._size)
            for view, names in group.views:
                if with_versions:
                    _add_version(response, view)
                times = _event_times(batch.views[view.name].newest_events[part])
                for field in requested_fields(view, names):
                    column = served[view.name, field.name]
                    response.metadata.feature_names.val.append(output_name(view, field.name, full_names))
                    vector = response.results.add()
                    vector.CopyFrom(times)
                    declared = DeclaredType(view.name, field, column.type)
                    _add_values(vector, declared, column.values[part], column.statuses[part])


def check_key_types(own: list[RequestedView], others: list[RequestedView]) -> None:
    """Feast converts a key column to one type for all views. With the wrong one, `other` would find no entity."""
    types = {key_columns(view).get(key.name): key.dtype for view, _ in own for key in view.entity_columns}
    for view, _ in others:
        for key in view.entity_columns:
            found = types.get(view.projection.join_key_map.get(key.name, key.name), key.dtype)
            if found != key.dtype:
                raise InvalidRequest(
                    f"the join key `{key.name}` is {key.dtype} in view `{view.name}`, but {found} in the grid's views; "
                    "pass its entity to `objects(..., entities=[...])`"
                )


def rows_for_feast(rows: EntityRows, registry: BaseRegistry, project: str) -> EntityRows:
    """Without the lists that only the grid reads. Feast fails to infer a type if one is empty or has a null item."""
    if isinstance(rows, list) and (not rows or any(row.keys() != rows[0].keys() for row in rows)):
        # Feast reports this mistake.
        return rows
    columns = dict(_columns(rows))
    lists = {name for name, values in columns.items() if not _LIST_TYPES.isdisjoint(map(type, values))}
    if lists:
        for view in registry.list_on_demand_feature_views(project, allow_cache=True):
            lists -= view.get_request_data_schema().keys()
    kept = {name: values for name, values in columns.items() if name not in lists}
    return kept or {DUMMY_ENTITY_ID: [DUMMY_ENTITY_VAL] * max(map(len, columns.values()))}


def _columns(rows: EntityRows) -> Iterator[tuple[str, Sequence[Any]]]:
    """At least one, which tells the number of rows if no view has an entity."""
    if isinstance(rows, list):
        rows = rows if rows[0] else [{DUMMY_ENTITY_ID: DUMMY_ENTITY_VAL}] * len(rows)
        return ((name, [row[name] for row in rows]) for name in rows[0])
    if not rows:
        return _columns([{}])
    return ((name, list(values.val) if isinstance(values, RepeatedValue) else values) for name, values in rows.items())


def _python_value(value: Any) -> Any:
    return feast_value_type_to_python_type(value) if isinstance(value, Value) else value


def _add_version(response: GetOnlineFeaturesResponse, view: FeatureView) -> None:
    name = view.projection.name_alias or view.name
    response.metadata.feature_view_metadata.add(name=name, version=view.current_version_number or 0)


def _event_times(newest_events: list[int]) -> GetOnlineFeaturesResponse.FeatureVector:
    vector = GetOnlineFeaturesResponse.FeatureVector()
    add = vector.event_timestamps.add
    for micros in newest_events:
        time = add()
        if micros != _NO_EVENT:
            time.seconds, time.nanos = divmod(micros * 1000, 1_000_000_000)
    return vector


def _add_values(
    vector: GetOnlineFeaturesResponse.FeatureVector, declared: DeclaredType, values: list[Any], statuses: list[Status]
) -> None:
    add = vector.values.add
    field = declared.proto_field
    for value in declared.to_proto(values):
        if value is None:
            add()
        elif declared.is_list:
            add(**{field: {"val": value}})
        else:
            setattr(add(), field, value)
    # Attributes of a protobuf enum are slow to look up.
    by_presence = (FieldStatus.NULL_VALUE, FieldStatus.PRESENT)
    pairs = zip(values, statuses, strict=True)
    vector.statuses.extend([_STATUSES.get(status) or by_presence[value is not None] for value, status in pairs])
