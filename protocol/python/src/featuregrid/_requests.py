"""Checks the arguments of reads and pushes against the definitions, and builds their messages."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias
from uuid import UUID

from ._batch import Batch, Token
from ._catalog import Catalog, Requested, Selection
from ._column_dict import dict_table
from ._encoding import event_json, key_text, key_texts, plain
from ._read_parts import is_shared, split_rows
from ._request_values import convert_request, request_columns, shared_values
from ._schema import ResultType
from ._streams import library_of
from ._tables import InputTable
from ._times import Duration, Time, to_micros, to_seconds
from ._wire import GET_FEATURES, PUSH, Message
from .errors import InvalidRequest


class NamedValues(Protocol):
    """A dict, or a row of pandas."""

    def items(self) -> Iterable[tuple[Any, Any]]: ...


Event: TypeAlias = NamedValues | str | bytes
DecisionId: TypeAlias = str | int | UUID

# A node of an earlier release ignores `nulls`, and does not find this key.
_NULL_KEY = "\0null"


@dataclass(frozen=True)
class ReadRequest:
    features: Requested
    entities: InputTable | Mapping[str, Any]
    request: Mapping[str, Any] | None = None
    as_of: Time | None = None
    at_least: Token | None = None
    max_staleness: Duration | None = None
    full_names: bool = False
    decision_id: DecisionId | None = None

    def empty_batch(self, catalog: Catalog, exact: bool) -> Batch:
        selection = catalog.select(self.features, self.full_names)
        if not selection.columns:
            raise InvalidRequest("`features` is empty; name a service, views or `VIEW:FEATURE`")
        _check_decision_id(self.decision_id, selection)
        table = self.entities if isinstance(self.entities, InputTable) else dict_table(self.entities, selection)
        inputs = _request_values(self.request, selection, len(table))
        overrides = {key: inputs[key] for key in selection.keys if key in inputs}
        for name, column in request_columns(table, selection, known=[*selection.keys, *inputs]).items():
            inputs[name] = convert_request(name, column, table.values(column), selection.request)
        for key in selection.keys:
            inputs[key] = key_texts(key, table.values(key))
        batch = Batch(selection, len(table), inputs, catalog.control_index, exact)
        batch.overrides = overrides
        return batch

    def messages(self, batch: Batch) -> Iterator[tuple[Message, int]]:
        """The message of each call, and the number of its rows."""
        selection = batch.selection
        options = self._options() | {"packed": True, "known_layout": selection.known_layout}
        options |= {"service": selection.service} if selection.service else {"features": selection.references}
        if selection.has_vectors:
            options["packed_vectors"] = True
        if self.decision_id is not None:
            options["decision_id"] = key_text(plain(self.decision_id))
        request_values = batch.request_values()
        for rows in split_rows(batch):
            part = slice(rows.start, rows.stop)
            if selection.keys:
                options["keys"] = [_key_column(key, batch.inputs[key][part]) for key in selection.keys]
            else:
                options["entities"] = [{}] * len(rows)
            request = _wire_columns(selection, {name: values[part] for name, values in request_values.items()})
            yield GET_FEATURES.request(request=request, first_row=rows.start, **options), len(rows)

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
    features: Requested = ()
    request: Mapping[str, Any] | None = None
    key: str | bytes | None = None
    headers: Mapping[str, str | bytes] | None = None
    deletes: bool = False
    all_features: bool = False
    decision_id: DecisionId | None = None

    def empty_batch(self, catalog: Catalog, exact: bool) -> Batch:
        selection = catalog.select(self.features)
        _check_decision_id(self.decision_id, selection)
        return Batch(selection, 1, _request_values(self.request, selection, 1), catalog.control_index, exact)

    def message(self, catalog: Catalog) -> Message:
        batch = self.empty_batch(catalog, exact=False)
        return PUSH.request(
            source=catalog.input_source(self.source).name,
            payload=self.payload(),
            key=_bytes(self.key),
            delete=self.deletes,
            headers=[{"name": name, "value": _bytes(value)} for name, value in (self.headers or {}).items()],
            service=batch.selection.service,
            views=[] if batch.selection.service else [view.name for view in batch.selection.views],
            request=_wire_columns(batch.selection, batch.inputs),
            all_features=self.all_features and bool(batch.selection.views),
            decision_id="" if self.decision_id is None else key_text(plain(self.decision_id)),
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


def _check_decision_id(decision_id: DecisionId | None, selection: Selection) -> None:
    if decision_id is not None and not selection.service:
        raise InvalidRequest("`decision_id` is only logged for a feature service; pass `service`, or no id")


def _key_column(name: str, keys: list[str | None]) -> dict[str, Any]:
    if None not in keys:
        return {"name": name, "values": keys}
    nulls = _null_places(keys)
    return {"name": name, "values": [_NULL_KEY if key is None else key for key in keys], "nulls": nulls}


def _bytes(value: str | bytes | None) -> bytes | None:
    return value.encode() if isinstance(value, str) else value


def _request_values(request: Mapping[str, Any] | None, selection: Selection, rows: int) -> dict[str, list[Any]]:
    return {name: [value] * rows for name, value in shared_values(request, selection).items()}


def _wire_columns(selection: Selection, inputs: Mapping[str, list[Any]]) -> list[dict[str, Any]]:
    return [_wire_column(name, of, inputs[name]) for name, of in selection.request.items() if name in inputs]


def _wire_column(name: str, of: ResultType, values: list[Any]) -> dict[str, Any]:
    column = {"name": name, "nulls": _null_places(values)}
    if of.shape == "list":
        lists = values[:1] if is_shared(values) else [items or () for items in values]
        values = [item for items in lists for item in items]
        column |= {"lengths": list(map(len, lists)), "null_items": _null_places(values)}
    field, filler = ("floats", 0.0) if (of.shape, of.item) == ("list", "float") else ("texts", "")
    return {**column, field: {"values": [filler if value is None else value for value in values]}}


def _null_places(values: list[Any]) -> list[int]:
    return [place for place, value in enumerate(values) if value is None]
