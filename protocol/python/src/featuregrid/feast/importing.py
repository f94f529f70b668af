"""Translates the StreamFeatureViews of a Feast registry into definitions."""

import re
import sys
import warnings
from collections.abc import Mapping
from contextlib import redirect_stdout
from copy import deepcopy
from pathlib import Path
from typing import Any

import yaml
from feast import Entity, FeatureStore, StreamFeatureView

from .._diagnostics import suggest
from ..definitions import validate
from ..errors import DefinitionsError, InvalidRequest
from ._stream_view import TranslatedView

_NO_AGGREGATIONS = "it has no aggregations, and stays in the store `other`"
_BATCH = "its rows are computed elsewhere, so it stays in the store `other`; or declare its files under `tables`"
_ON_DEMAND = "its transformation is Python, so Feast keeps running it; or write it as `derived` features"


class Translation:
    """Valid definitions, and the views that are not in them. A view is translated whole or not at all."""

    def __init__(self, project: str) -> None:
        self.definitions: dict[str, Any] = {
            "project": _name(project),
            "entities": {},
            "sources": {},
            "feature_views": {},
        }
        self.refused: dict[str, str] = {}
        self.notes: list[tuple[str, str]] = []

    def to_yaml(self) -> str:
        if not self.definitions["feature_views"]:
            return ""
        return yaml.safe_dump(self.definitions, sort_keys=False, default_flow_style=None, width=160)

    def add(self, view: TranslatedView) -> None:
        try:
            self.definitions = self._with_view(view)
        except DefinitionsError as error:
            if not view.remove_hops():
                raise
            self.definitions = self._with_view(view)
            self.notes.append((view.name, f"default hops replace `slide_interval`: {_reason(error)}"))

    def _with_view(self, view: TranslatedView) -> dict[str, Any]:
        definitions = deepcopy(self.definitions)
        entity = _name(view.entity)
        _merge(definitions["entities"], {entity: {"join_keys": view.join_keys}}, "entity")
        sources = definitions["sources"]
        # A topic belongs to one source.
        same_topic = (name for name, source in sources.items() if source["kafka"] == view.source["kafka"])
        name = next(same_topic, _name(view.source_name))
        source = sources.setdefault(name, {})
        _merge(source, view.source, f"in source `{name}`,")
        _merge(source.setdefault("fields", {}), view.fields, "field")
        definitions["feature_views"][view.name] = {"entity": entity, "source": name, "features": view.features}
        validate(definitions)
        return definitions


def translate(repository: Path, decimals: Mapping[str, int]) -> Translation:
    """Reads the registry that the repository names. `decimals` has the digits after the point of float columns."""
    project, entities, views, others = _read_registry(repository)
    if not views and not others:
        raise InvalidRequest(f"project `{project}` has no feature views; run `feast apply` first")
    others |= {view.name: _NO_AGGREGATIONS for view in views if not view.aggregations and view.udf_string is None}
    views = [view for view in views if view.name not in others]
    if not views:
        reasons = "".join(f"\nview `{name}`: {reason}" for name, reason in sorted(others.items()))
        raise InvalidRequest(f"project `{project}` has no StreamFeatureView with aggregations to translate{reasons}")

    columns = {aggregation.column for view in views for aggregation in view.aggregations}
    for column in decimals:
        if column not in columns:
            raise InvalidRequest(f"--decimals: no aggregation has the column `{column}`; {suggest(column, columns)}")
    translation = Translation(project)
    translation.notes += sorted(others.items())
    for view in sorted(views, key=lambda view: view.name):
        try:
            translation.add(TranslatedView(view, entities, decimals))
        except DefinitionsError as error:
            translation.refused[view.name] = _reason(error)
    return translation


def _read_registry(repository: Path) -> tuple[str, dict[str, Entity], list[StreamFeatureView], dict[str, str]]:
    """The project, its entities, its stream views, and why each other view is not translated."""
    if not (repository / "feature_store.yaml").is_file():
        raise InvalidRequest(f"{repository} has no feature_store.yaml; name the folder of a Feast repository")
    try:
        # Stdout is for the definitions, and Feast warns about every stream view that it is experimental.
        with redirect_stdout(sys.stderr), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            store = FeatureStore(repo_path=str(repository))
            # Loading a function would need the modules of the repository, and the Python version that stored it.
            views = store.registry.list_stream_feature_views(store.project, skip_udf=True)
            others = {view.name: _BATCH for view in store.registry.list_feature_views(store.project, skip_udf=True)}
            on_demand = store.registry.list_on_demand_feature_views(store.project, skip_udf=True)
            others |= {view.name: _ON_DEMAND for view in on_demand}
            return store.project, {entity.name: entity for entity in store.list_entities()}, views, others
    except Exception as error:
        # Each kind of registry raises the errors of its own driver.
        raise InvalidRequest(f"Feast cannot read the registry of {repository}: {error}") from error


def _merge(existing: dict[str, Any], added: Mapping[str, Any], subject: str) -> None:
    for name, value in added.items():
        if existing.setdefault(name, value) != value:
            raise DefinitionsError(f"{subject} `{name}` is {value}, but {existing[name]} for another view; use one")


def _name(text: str) -> str:
    return re.sub(r"\W|^(?=\d)", "_", text, flags=re.ASCII)


def _reason(error: DefinitionsError) -> str:
    return "; ".join(dict.fromkeys(mistake.message for mistake in error.mistakes)) or str(error)
