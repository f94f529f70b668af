"""Declares the entities, views and services of a grid for `feast apply`."""

from collections.abc import Iterable, Mapping
from typing import Any

from feast import Entity, FeatureService, FeatureView, Field, ValueType
from feast.types import String, from_value_type

from .._catalog import Catalog, View
from .._definition_set import Variables
from .._diagnostics import log
from ..definitions import Definitions, catalog_of
from ..description import Description, Metadata, description_of
from ._connection import FeastClient
from ._source import FeatureGridSource
from ._types import feast_type
from ._views import requested_fields


def objects(
    grid: Definitions | None = None, *, entities: Iterable[Entity] = (), variables: Variables | None = None
) -> dict[str, Any]:
    """Returns Feast's objects, for `globals().update(...)` in a file of a Feast repository.

    The keys are the names of views, `service:NAME` and `entity:JOIN_KEY`. An entity of Feast has one join key, so a
    view with a composite key has several entities. All objects have the descriptions, owners and tags of the grid.

    Args:
        grid: HOST:PORT, a `Client`, or definitions as for `validate`. Default: as for `Client`.
        entities: Entities that the repository has already. Other join keys get an entity of their name, of type text.
        variables: The values of the variables that the definitions declare.
    """
    catalog = _load_catalog(grid, variables)
    about = description_of(catalog.description)
    of_key = {it.join_keys[0]: about.entities[it.entity] for it in catalog.description.views if len(it.join_keys) == 1}
    by_key = {entity.join_key: entity for entity in entities}
    for key in sorted({key for view in catalog.views.values() for key in view.keys} - by_key.keys()):
        metadata = _arguments(of_key.get(key, Metadata()))
        by_key[key] = Entity(name=key, join_keys=[key], value_type=ValueType.STRING, **metadata)
    source = FeatureGridSource()
    views = {name: _view(view, by_key, source, about) for name, view in catalog.views.items()}
    return {
        **{f"entity:{key}": entity for key, entity in by_key.items()},
        **views,
        **{f"service:{name}": _service(name, catalog, views, it) for name, it in about.services.items()},
    }


def _load_catalog(grid: Definitions | None, variables: Variables | None) -> Catalog:
    if grid is None or (isinstance(grid, str) and grid.rpartition(":")[2].isdigit()):
        with FeastClient(grid, timeout=10) as client:
            return catalog_of(client, variables)
    return catalog_of(grid, variables)


def _view(view: View, entities: Mapping[str, Entity], source: FeatureGridSource, about: Description) -> FeatureView:
    own = [entities[key] for key in view.keys]
    schema = list(map(_key_field, own))
    for name, result in view.results.items():
        metadata = about.features[f"{view.name}:{name}"]
        # A field of Feast has no owner.
        tags = _tags(metadata, owner=metadata.owner)
        schema.append(Field(name=name, dtype=feast_type(result), description=metadata.description, tags=tags))
    return FeatureView(name=view.name, entities=own, schema=schema, source=source, **_arguments(about.views[view.name]))


def _key_field(entity: Entity) -> Field:
    dtype = String if entity.value_type == ValueType.UNKNOWN else from_value_type(entity.value_type)
    return Field(name=entity.join_key, dtype=dtype)


def _service(name: str, catalog: Catalog, views: Mapping[str, FeatureView], metadata: Metadata) -> FeatureService:
    results: dict[str, list[str]] = {}
    columns = [(view.name, result) for view, result in catalog.select(name).columns.values()]
    for view, result in columns:
        results.setdefault(view, []).append(result)
    in_feast = [(view, it.name) for view, names in results.items() for it in requested_fields(views[view], names)]
    if in_feast != columns:
        log.warning(
            "Feast returns the features of the service `%s` in another order than featuregrid's clients and training "
            "sets: grouped by view, and in each view's own order; select the columns by name",
            name,
        )
    projections: list[Any] = [views[view][names] for view, names in results.items()]
    return FeatureService(name=name, features=projections, **_arguments(metadata))


def _arguments(metadata: Metadata) -> dict[str, Any]:
    return {"description": metadata.description, "owner": metadata.owner, "tags": _tags(metadata)}


def _tags(metadata: Metadata, owner: str = "") -> dict[str, str]:
    """Includes what Feast has no other place for."""
    others = {"owner": owner, "deprecated": metadata.deprecated, "protected": "true" if metadata.is_protected else ""}
    return metadata.tags | {f"featuregrid.{name}": value for name, value in others.items() if value}
