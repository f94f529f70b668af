"""Checks the arguments of reads and pushes against the definitions, and builds their messages."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias

from ._batch import Batch, Token
from ._catalog import Catalog, Features, Selection
from ._diagnostics import suggest
from ._encoding import event_json, key_texts, plain, request_texts
from ._streams import library_of
from ._tables import InputTable
from ._times import Duration, Time, to_micros, to_seconds
from ._wire import GET_FEATURES, PUSH, Message
from .errors import InvalidRequest


class NamedValues(Protocol):
    """A dict, or a row of pandas."""

    def items(self) -> Iterable[tuple[Any, Any]]: ...


Event: TypeAlias = NamedValues | str | bytes

# A node of an earlier release ignores `nulls`, and does not find this key.
_NULL_KEY = "\0null"
_ENTITIES_MAX = 4096
_REQUEST_VALUES_MAX = 262_144
_VECTOR_NUMBERS_MAX = 8 << 20


@dataclass(frozen=True)
class ReadRequest:
    features: Features
    entities: InputTable
    request: Mapping[str, Any] | None = None
    as_of: Time | None = None
    at_least: Token | None = None
    max_staleness: Duration | None = None
    full_names: bool = False

    def empty_batch(self, catalog: Catalog, exact: bool) -> Batch:
        selection = catalog.select(self.features, self.full_names)
        if not selection.columns:
            raise InvalidRequest("`features` is empty; name a service, views or `VIEW:FEATURE`")
        table = self.entities
        inputs = _request_values(self.request, selection, len(table))
        remaining = [name for name in selection.request if name not in inputs]
        for name in table.optional_columns(remaining, known=[*selection.keys, *inputs]):
            inputs[name] = request_texts(name, table.values(name))
        for key in selection.keys:
            inputs[key] = key_texts(key, table.values(key))
        return Batch(selection, len(table), inputs, catalog.control_index, exact)

    def messages(self, batch: Batch) -> Iterator[Message]:
        """A call has a limited number of rows."""
        options = self._options() | {"packed": True, "known_layout": batch.selection.known_layout}
        step = min(_ENTITIES_MAX, _REQUEST_VALUES_MAX // len(batch.inputs))
        if numbers := batch.selection.vector_numbers:
            options["packed_vectors"] = True
            step = min(step, _VECTOR_NUMBERS_MAX // numbers)
        for start in range(0, batch.size, step):
            inputs = {name: values[start : start + step] for name, values in batch.inputs.items()}
            keys = [_key_column(key, inputs[key]) for key in batch.selection.keys]
            request = _request_columns(batch.selection, inputs)
            yield GET_FEATURES.request(keys=keys, features=batch.selection.references, request=request, **options)

    def _options(self) -> dict[str, Any]:
        options: dict[str, Any] = {}
        if self.as_of is not None:
            options["as_of_micros"] = to_micros(plain(self.as_of), "as_of")
        if self.max_staleness is not None:
            options["max_staleness_micros"] = round(to_seconds(self.max_staleness, "max_staleness") * 1e6)
        if self.at_least is not None:
            if not isinstance(self.at_least, Mapping):
                raise InvalidRequest("`at_least` is not a token; pass the `token` of a push or a read")
            # The partitions are text if the token was stored as JSON.
            options["at_least"] = {"offsets": {int(partition): at for partition, at in self.at_least.items()}}
        return options


@dataclass(frozen=True)
class PushRequest:
    source: str
    event: Event
    features: Features = ()
    request: Mapping[str, Any] | None = None
    key: str | bytes | None = None
    headers: Mapping[str, str | bytes] | None = None
    deletes: bool = False

    def empty_batch(self, catalog: Catalog, exact: bool) -> Batch:
        selection = catalog.select(self.features)
        return Batch(selection, 1, _request_values(self.request, selection, 1), catalog.control_index, exact)

    def message(self, catalog: Catalog) -> Message:
        batch = self.empty_batch(catalog, exact=False)
        return PUSH.request(
            source=catalog.source(self.source).name,
            payload=self.payload(),
            key=_bytes(self.key),
            delete=self.deletes,
            headers=[{"name": name, "value": _bytes(value)} for name, value in (self.headers or {}).items()],
            views=[view.name for view in batch.selection.views],
            request=_request_columns(batch.selection, batch.inputs),
        )

    def payload(self) -> bytes:
        if isinstance(self.event, bytes):
            return self.event
        if isinstance(self.event, str):
            return self.event.encode()
        if library_of(self.event) is None:
            return event_json(self.event).encode()
        if getattr(self.event, "ndim", None) != 1:
            advice = "use `push_many`, or add past events with `import_events`"
            raise InvalidRequest(f"a push takes one event, and this is a {type(self.event).__name__}; {advice}")
        return event_json(dict(self.event.items())).encode()

    def has_event_id(self, catalog: Catalog) -> bool:
        field = catalog.source(self.source).event_id
        event_id = self.value_at(field.path) if field and field.path else None
        return type(event_id) in (str, int) and event_id != ""

    def value_at(self, path: Sequence[str]) -> Any:
        try:
            value = json.loads(self.payload())
            for name in path:
                value = value[int(name) if isinstance(value, list) else name]
        except (ValueError, LookupError, TypeError):
            return None
        return value


def _key_column(name: str, keys: list[str | None]) -> dict[str, Any]:
    if None not in keys:
        return {"name": name, "values": keys}
    nulls = [row for row, key in enumerate(keys) if key is None]
    return {"name": name, "values": [_NULL_KEY if key is None else key for key in keys], "nulls": nulls}


def _bytes(value: str | bytes | None) -> bytes | None:
    return value.encode() if isinstance(value, str) else value


def _request_values(request: Mapping[str, Any] | None, selection: Selection, rows: int) -> dict[str, list[Any]]:
    columns = {}
    for name, value in (request or {}).items():
        if name not in selection.request:
            raise InvalidRequest(f"no requested view has a request value `{name}`; {suggest(name, selection.request)}")
        value = plain(value)
        if isinstance(value, list | tuple) or (library_of(value) and hasattr(value, "__len__")):
            raise InvalidRequest(f"`request` has several values of `{name}`; make them a column of the entities")
        columns[name] = request_texts(name, [value]) * rows
    return columns


def _request_columns(selection: Selection, inputs: Mapping[str, list[Any]]) -> list[dict[str, Any]]:
    return [
        {
            "name": name,
            "texts": {"values": [text or "" for text in texts]},
            "nulls": [row for row, text in enumerate(texts) if text is None],
        }
        for name, texts in inputs.items()
        if name in selection.request
    ]
