"""Declares the entities, views and services of a grid for `feast apply`."""

from collections.abc import Iterable, Mapping
from typing import Any

from feast import Entity, FeatureService, FeatureView, Field, ValueType
from feast.types import String, from_value_type

from .._catalog import Catalog, View
from ..definitions import Definitions, catalog_of
from ._connection import FeastClient
from ._source import FeatureGridSource
from ._types import feast_type


def objects(grid: Definitions | None = None, *, entities: Iterable[Entity] = ()) -> dict[str, Any]:
    """Returns Feast's objects, for `globals().update(...)` in a file of a Feast repository.

    The keys are the names of views, `service:NAME` and `entity:JOIN_KEY`. An entity of Feast has one join key, so a
    view with a composite key has several entities.

    Args:
        grid: HOST:PORT, a `Client`, or definitions as for `validate`. Default: as for `Client`.
        entities: Entities that the repository has already. Other join keys get an entity of their name, of type text.
    """
    catalog = _load_catalog(grid)
    by_key = {entity.join_key: entity for entity in entities}
    for key in sorted({key for view in catalog.views.values() for key in view.keys} - by_key.keys()):
        by_key[key] = Entity(name=key, join_keys=[key], value_type=ValueType.STRING)
    source = FeatureGridSource()
    views = {name: _view(view, by_key, source) for name, view in catalog.views.items()}
    return {
        **{f"entity:{key}": entity for key, entity in by_key.items()},
        **views,
        **{f"service:{name}": _service(name, catalog, views) for name in catalog.services},
    }


def _load_catalog(grid: Definitions | None) -> Catalog:
    if grid is None or (isinstance(grid, str) and grid.rpartition(":")[2].isdigit()):
        with FeastClient(grid, timeout=10) as client:
            return catalog_of(client)
    return catalog_of(grid)


def _view(view: View, entities: Mapping[str, Entity], source: FeatureGridSource) -> FeatureView:
    own = [entities[key] for key in view.keys]
    results = [Field(name=name, dtype=feast_type(result)) for name, result in view.results.items()]
    return FeatureView(name=view.name, entities=own, schema=[*map(_key_field, own), *results], source=source)


def _key_field(entity: Entity) -> Field:
    dtype = String if entity.value_type == ValueType.UNKNOWN else from_value_type(entity.value_type)
    return Field(name=entity.join_key, dtype=dtype)


def _service(name: str, catalog: Catalog, views: Mapping[str, FeatureView]) -> FeatureService:
    results: dict[str, list[str]] = {}
    for view, result in catalog.select(name).columns.values():
        results.setdefault(view.name, []).append(result)
    projections: list[Any] = [views[view][names] for view, names in results.items()]
    return FeatureService(name=name, features=projections)
