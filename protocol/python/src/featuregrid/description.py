"""What definitions say about their objects: descriptions, owners, tags, protection and deprecation."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from ._wire import Message

__all__ = ["DerivedSource", "Description", "Metadata"]


@dataclass(frozen=True)
class Metadata:
    """The texts are empty where the definitions say nothing."""

    description: str = ""
    owner: str = ""
    """A feature without an owner of its own has that of its view."""
    tags: dict[str, str] = field(default_factory=dict)
    """A tag from a list has an empty value."""
    is_protected: bool = False
    deprecated: str = ""
    """What to use instead."""


@dataclass(frozen=True)
class DerivedSource:
    parent: str
    """The source whose events it has."""
    lookups: dict[str, str]
    """The view or the table of each."""


@dataclass(frozen=True)
class Description:
    """The objects that the caller may see, by name."""

    project: str
    entities: dict[str, Metadata]
    """Those with a view or with metadata."""
    sources: dict[str, Metadata]
    views: dict[str, Metadata]
    """Feature views, tables and joined views."""
    features: dict[str, Metadata]
    """By `VIEW:FEATURE`."""
    services: dict[str, Metadata]
    sinks: dict[str, Metadata]
    """Those with metadata."""
    derived_sources: dict[str, DerivedSource] = field(default_factory=dict)
    """They are among `sources` too."""


def description_of(message: Message) -> Description:
    views = [*message.views, *message.joined_views]
    return Description(
        project=message.project,
        entities={view.entity: Metadata() for view in message.views} | _by_name(message.entities),
        sources=_by_name(source for source in message.sources if not source.is_table),
        views=_by_name(views),
        features={f"{view.name}:{it.name}": _metadata(it.metadata) for view in views for it in view.features},
        services=_by_name(message.services),
        sinks=_by_name(message.sinks),
        derived_sources={
            source.name: DerivedSource(source.parent, {it.name: it.view for it in source.lookups})
            for source in message.sources
            if source.parent
        },
    )


def _by_name(objects: Iterable[Message]) -> dict[str, Metadata]:
    return {it.name: _metadata(it.metadata) for it in objects}


def _metadata(message: Message) -> Metadata:
    tags = dict(sorted(message.tags.items()))
    return Metadata(message.description, message.owner, tags, message.is_protected, message.deprecated)
