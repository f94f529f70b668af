"""Decides which requested views are the grid's, and which columns hold their keys."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import TypeAlias

from feast import FeatureView, Field
from feast.feature_view import DUMMY_ENTITY_ID

from .._diagnostics import suggest
from ..errors import InvalidRequest
from ._source import FeatureGridSource

RequestedView: TypeAlias = tuple[FeatureView, list[str]]


def has_grid_source(view: FeatureView) -> bool:
    return isinstance(getattr(view, "batch_source", None), FeatureGridSource)


def split(views: list[RequestedView], has_other: bool) -> tuple[list[RequestedView], list[RequestedView]]:
    """The views of the grid, and those of the store `other`."""
    if not has_other:
        return views, []
    return [it for it in views if has_grid_source(it[0])], [it for it in views if not has_grid_source(it[0])]


def key_columns(view: FeatureView) -> dict[str, str]:
    """Without the key that Feast gives to a view that has no entity."""
    return {key: view.projection.join_key_map.get(key, key) for key in view.join_keys if key != DUMMY_ENTITY_ID}


def requested_fields(view: FeatureView, names: Collection[str]) -> list[Field]:
    """In the declared order; Feast passes names in the order of a set."""
    return [field for field in view.features if field.name in names]


def output_name(view: FeatureView, feature: str, full_feature_names: bool) -> str:
    return f"{view.projection.name_to_use()}__{feature}" if full_feature_names else feature


def references(views: Iterable[RequestedView]) -> list[str]:
    return [f"{view.name}:{name}" for view, names in views for name in names]


@dataclass
class KeyGroup:
    """Views that take each join key from the same column. Only `join_key_map` leads to several groups."""

    columns: dict[str, str] = field(default_factory=dict)
    views: list[RequestedView] = field(default_factory=list)

    def accepts(self, columns: dict[str, str]) -> bool:
        return all(self.columns.get(key, column) == column for key, column in columns.items())


def group_by_keys(views: Iterable[RequestedView], available: Collection[str]) -> list[KeyGroup]:
    groups: list[KeyGroup] = []
    for view, names in views:
        columns = key_columns(view)
        for column in columns.values():
            if column not in available:
                raise InvalidRequest(f"view `{view.name}` needs the column `{column}`; {suggest(column, available)}")
        group = next((group for group in groups if group.accepts(columns)), None)
        if group is None:
            groups.append(group := KeyGroup())
        group.columns |= columns
        group.views.append((view, names))
    return groups


def computed_by_grid(subject: str) -> InvalidRequest:
    return InvalidRequest(
        f"{subject} is computed by featuregrid, so Feast cannot write or materialize it; send events to Kafka or "
        "`Client.push`. Other views need `other` in feature_store.yaml, and `feast materialize --views NAME`"
    )
