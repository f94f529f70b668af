"""The views, services and sources of definitions, and the selection of features by name."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import yaml

from ._diagnostics import suggest
from ._schema import ResultType, view_results
from .errors import DefinitionsError, NotFound

Features: TypeAlias = str | Sequence[str]


@dataclass(frozen=True)
class Source:
    name: str
    number: int
    field_paths: dict[str, str]
    timestamp_path: str
    event_id_path: str | None


@dataclass(frozen=True, eq=False)
class View:
    name: str
    source: Source
    entity: str
    keys: list[str]
    request: dict[str, ResultType]
    results: dict[str, ResultType]


class Selection:
    """Results by column name. As in training sets, a name that several views have becomes `VIEW__RESULT`."""

    def __init__(self, results: Iterable[tuple[View, str]]) -> None:
        unique = dict.fromkeys(results)
        uses = Counter(name for _, name in unique)
        self.columns = {name if uses[name] == 1 else f"{view.name}__{name}": (view, name) for view, name in unique}
        self.views = list(dict.fromkeys(view for view, _ in unique))
        self.keys = list(dict.fromkeys(key for view in self.views for key in view.keys))
        self.request = list(dict.fromkeys(name for view in self.views for name in view.request))


class Catalog:
    def __init__(self, text: str, control_index: int = 0, earlier_versions: Sequence[str] = ()) -> None:
        self.text = text
        self.control_index = control_index
        try:
            document = _parse(text)
            # Sources are numbered by name, and those of later versions follow.
            versions = [*map(_parse, earlier_versions), document]
            names = dict.fromkeys(name for version in versions for name in sorted(version["sources"]))
            self.sources = {name: _source(name, at, document["sources"][name]) for at, name in enumerate(names)}
            self.views = {name: self._view(name, document) for name in document["feature_views"]}
            self.project: str = document["project"]
            self.services: dict[str, list[str]] = dict(document.get("feature_services", {}))
            for name in self.services:
                self.services[name] = [f"{view.name}:{result}" for view, result in self.select(name).columns.values()]
        except (yaml.YAMLError, LookupError, TypeError, ValueError, AttributeError) as error:
            raise DefinitionsError(
                f"cannot read the definitions ({type(error).__name__}: {error}); check them with `validate`, "
                "quote their expressions, and use the package of the node's release"
            ) from error

    def source(self, name: str) -> Source:
        if name not in self.sources:
            raise NotFound(f"there is no source `{name}`; {suggest(name, self.sources)}")
        return self.sources[name]

    def select(self, features: Features) -> Selection:
        """Resolves services, views and `VIEW:RESULT`. A service takes precedence over a view of the same name."""
        names = [features] if isinstance(features, str) else features
        entries = (entry for name in names for entry in self.services.get(name, [name]))
        return Selection(result for entry in entries for result in self._resolve(entry))

    def select_keyed_by(self, columns: Sequence[str]) -> Selection:
        views = (view for view in self.views.values() if all(key in columns for key in view.keys))
        return Selection((view, result) for view in views for result in view.results)

    def _resolve(self, entry: str) -> list[tuple[View, str]]:
        name, separator, result = entry.partition(":")
        view = self.views.get(name)
        if view is None:
            raise NotFound(f"there is no view or service `{name}`; {suggest(name, [*self.views, *self.services])}")
        if not separator:
            return [(view, result) for result in view.results]
        if result not in view.results:
            raise NotFound(f"view `{name}` has no feature `{result}`; {suggest(result, view.results)}")
        return [(view, result)]

    def _view(self, name: str, document: Mapping[str, Any]) -> View:
        view = document["feature_views"][name]
        keys = document["entities"][view["entity"]]["join_keys"]
        results = view_results(view, document["sources"][view["source"]]["fields"])
        request = {name: ResultType(kind.partition("(")[0]) for name, kind in view.get("request", {}).items()}
        return View(name, self.sources[view["source"]], view["entity"], keys, request, results)


def _parse(text: str) -> Any:
    # The base loaders return every scalar as text. Others would turn a field called `on` into True.
    return yaml.load(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))


def _source(name: str, number: int, source: Mapping[str, Any]) -> Source:
    fields = {name: {"path": field} if isinstance(field, str) else field for name, field in source["fields"].items()}
    paths = {name: field["path"] for name, field in fields.items() if "path" in field}
    return Source(name, number, paths, source["event_timestamp"], source.get("event_id"))
