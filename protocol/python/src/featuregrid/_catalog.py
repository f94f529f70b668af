"""The views, services and sources of definitions, and the selection of features by name."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import TypeAlias

from ._diagnostics import suggest
from ._schema import ResultType, sequences_of, types_by_name
from ._wire import Message
from .errors import InvalidRequest, NotFound

Features: TypeAlias = str | Sequence[str]

_REFERENCES_MAX = 4096


@dataclass(frozen=True)
class ServiceName:
    """A name that cannot mean a view."""

    name: str


Requested: TypeAlias = Features | ServiceName


def requested(features: Features | None, service: str | None) -> Requested:
    if service is None:
        return () if features is None else features
    if features:
        raise InvalidRequest("both `features` and `service` are set; pass one, and the entities as `entities=`")
    return ServiceName(service)


@dataclass(frozen=True)
class Field:
    name: str
    path: list[str]
    has_format: bool


@dataclass(frozen=True)
class Source:
    name: str
    number: int
    fields: dict[str, Field]
    event_timestamp: Field
    event_id: Field | None
    is_table: bool
    parent: str
    """Empty unless it is derived."""
    looked_up: list[str]
    """The names of views and tables."""
    row_key: list[str]
    """Empty unless its rows change."""
    push_returns_all: bool = False

    def require_events(self) -> None:
        if self.row_key:
            raise InvalidRequest(
                f"`{self.name}` has `row_key`, and gets its rows from its topic; `push` and `delete_row` change one row"
            )


@dataclass(frozen=True, eq=False)
class View:
    name: str
    sources: dict[str, Source]
    """By the name of their reads in a reply: the view itself, or the joins of a joined view."""
    keys: list[str]
    request: dict[str, ResultType]
    results: dict[str, ResultType]
    hidden_joins: Sequence[str] = ()
    """The views that it joins and that the caller may not see. `sources` lacks them."""
    has_filter: bool = False


def full_name(view: View, result: str) -> str:
    return f"{view.name}__{result}"


class Selection:
    """Results by column name. As in training sets, a name that several views have becomes `VIEW__RESULT`."""

    def __init__(
        self,
        results: Iterable[tuple[View, str]],
        full_names: bool = False,
        service: str = "",
        named: Sequence[str] = (),
    ) -> None:
        self.service = service
        unique = dict.fromkeys(results)
        uses = Counter(name for _, name in unique)
        self.columns = {
            full_name(view, name) if full_names or uses[name] > 1 else name: (view, name) for view, name in unique
        }
        self.views = list(dict.fromkeys(view for view, _ in unique))
        self.keys = list(dict.fromkeys(key for view in self.views for key in view.keys))
        self.request = {name: of for view in self.views for name, of in view.request.items()}
        self.names = {(view.name, result): name for name, (view, result) in self.columns.items()}
        self.types = {name: view.results[result] for name, (view, result) in self.columns.items()}
        self.has_vectors = any(of.dimension for of in self.types.values())
        self.reply_bytes = sum(of.reply_bytes() for of in self.types.values())
        # By the layout of a packed reply, the index of each column among its features.
        self.layouts: dict[int, list[int]] = {}
        self.known_layout = 0
        # A grant may have only some features of a view, so a request names a view only if it is `named`, or to fit.
        if len(unique) > _REFERENCES_MAX:
            counts = Counter(view for view, _ in unique)
            named = [view.name for view, count in counts.items() if count == len(view.results)]
        entries = (view.name if view.name in named else f"{view.name}:{name}" for view, name in unique)
        self.references = list(dict.fromkeys(entries))


class Catalog:
    def __init__(self, description: Message, control_index: int = 0) -> None:
        self.description = description
        self.control_index = control_index
        self.project: str = description.project
        self.sources: dict[str, Source] = {source.name: _source(source) for source in description.sources}
        self.views: dict[str, View] = {view.name: self._view(view) for view in description.views}
        self.views |= {view.name: self._joined_view(view) for view in description.joined_views}
        self.services: dict[str, list[str]] = {it.name: list(it.features) for it in description.services}
        self._select_cached = lru_cache(self._select)

    def source(self, name: str) -> Source:
        if name not in self.sources:
            raise NotFound(f"there is no source `{name}`; {suggest(name, self.sources)}")
        return self.sources[name]

    def input_source(self, name: str) -> Source:
        """A source to which events are given."""
        source = self.source(name)
        if parent := source.parent:
            raise InvalidRequest(
                f"`{name}` is derived from `{parent}`, and gets all its events from there; use `{parent}`"
            )
        return source

    def inputs_of(self, views: Iterable[View]) -> set[str]:
        """The sources whose events the views need. A derived one stands for its parent and for what it looks up."""
        sources = [source for view in views for source in view.sources.values()]
        return {name for it in sources for name in (it.parent or it.name, *self.inputs_of(self._looked_up(it)))}

    def keys_of(self, source: Source) -> set[str]:
        """The join keys of its views, and of the views and the lookups of the sources that are derived from it."""
        family = [it for it in self.sources.values() if source.name in (it.name, it.parent)]
        views = [view for view in self.views.values() if view.sources.get(view.name) in family]
        views += [view for it in family for view in self._looked_up(it)]
        return {key for view in views for key in view.keys}

    def _looked_up(self, source: Source) -> list[View]:
        """Those that the caller may see."""
        return [self.views[name] for name in source.looked_up if name in self.views]

    def view(self, name: str) -> View:
        if name not in self.views:
            raise NotFound(f"there is no view `{name}`; {suggest(name, self.views)}")
        return self.views[name]

    def select(self, features: Requested, full_names: bool = False) -> Selection:
        """Resolves services, views and `VIEW:RESULT`. A service takes precedence over a view of the same name."""
        if isinstance(features, ServiceName):
            if features.name not in self.services:
                raise NotFound(f"there is no service `{features.name}`; {suggest(features.name, self.services)}")
            features = features.name
        return self._select_cached((features,) if isinstance(features, str) else tuple(features), full_names)

    def _select(self, names: tuple[str, ...], full_names: bool) -> Selection:
        entries = [entry for name in names for entry in self.services.get(name, [name])]
        # A node must get the name of a service to count its reads, and to report its deprecation.
        service = names[0] if len(names) == 1 and names[0] in self.services else ""
        return Selection((result for entry in entries for result in self._resolve(entry)), full_names, service, entries)

    def select_keyed_by(self, columns: Sequence[str], full_names: bool) -> Selection:
        views = (view for view in self.views.values() if all(key in columns for key in view.keys))
        return Selection(
            ((view, result) for view in views for result in view.results), full_names, named=list(self.views)
        )

    def _resolve(self, entry: str) -> list[tuple[View, str]]:
        name, separator, result = entry.partition(":")
        view = self.views.get(name)
        if view is None:
            raise NotFound(f"there is no view or service `{name}`; {suggest(name, [*self.views, *self.services])}")
        if not separator:
            return [(view, result) for result in view.results]
        found = [(view, it) for it, of in view.results.items() if result in (it, of.sequence or it)]
        if not found:
            known = [*view.results, *sequences_of(view.results)]
            raise NotFound(f"view `{name}` has no feature `{result}`; {suggest(result, known)}")
        return found

    def _view(self, view: Message) -> View:
        return replace(_view(view, {view.name: self.sources[view.source]}), has_filter=view.has_filter)

    def _joined_view(self, view: Message) -> View:
        sources = {
            join.read: self.views[join.view].sources[join.view] for join in view.joins if join.view in self.views
        }
        return replace(
            _view(view, sources), hidden_joins=[join.view for join in view.joins if join.read not in sources]
        )


def _view(view: Message, sources: dict[str, Source]) -> View:
    return View(view.name, sources, list(view.join_keys), types_by_name(view.request), types_by_name(view.features))


def _source(source: Message) -> Source:
    fields = {field.name: _field(field.name, field) for field in source.fields}
    event_id = _field("event_id", source.event_id) if source.HasField("event_id") else None
    timestamp = _field("event_timestamp", source.event_timestamp)
    looked_up = [lookup.view for lookup in source.lookups]
    return Source(
        source.name,
        source.id,
        fields,
        timestamp,
        event_id,
        source.is_table,
        source.parent,
        looked_up,
        list(source.row_key),
        source.push_returns_all,
    )


def _field(name: str, field: Message) -> Field:
    return Field(name, list(field.path), field.has_format)
