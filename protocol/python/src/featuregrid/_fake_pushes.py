"""What a node would do with the views of a push, as far as the description of the definitions tells."""

from collections.abc import Mapping
from typing import Any

from ._catalog import Catalog, Selection, Source, View
from .errors import InvalidRequest


def require_key_fields(catalog: Catalog, source: Source, selection: Selection) -> None:
    """A node refuses to return all features unless the source has a field for each of their keys."""
    # A description lacks computed fields, but shows those that are join keys of the source's views.
    fields = source.fields.keys() | catalog.keys_of(source)
    for view in selection.views:
        for key in view.keys:
            if key not in fields:
                raise InvalidRequest(f"`{view.name}` has the join key `{key}`, but `{source.name}` has no such field")


def omittable_views(source: Source, selection: Selection, keys: Mapping[str, Any]) -> list[str]:
    """The views that a node omits for an event with these keys, or may omit because of their `where`."""
    return [
        view.name
        for view in selection.views
        if view.has_filter or _has_other_events(view, source) or any(keys[key] is None for key in view.keys)
    ]


def _has_other_events(view: View, source: Source) -> bool:
    """False for tables and joined views, which need only their keys."""
    own = view.sources.get(view.name)
    return own is not None and not own.is_table and source.name not in (own.name, own.parent)
