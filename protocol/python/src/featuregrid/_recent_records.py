"""The newest records of a source, beside what a node decodes from them."""

import json
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any

from ._times import from_micros
from ._wire import Message


@dataclass(frozen=True)
class RecentRecord:
    partition: int | None
    """None for a row of an import."""
    offset: int
    timestamp: datetime | None
    """That of the record in the log."""
    payload: bytes | None
    """The first 4,096 of `payload_bytes`. None for a tombstone, and for an imported row of columns."""
    payload_bytes: int
    outcome: str
    """decoded, unmatched, tombstone, or the reason of a dead letter."""
    explanation: str
    events: list[dict[str, Any]]
    """The fields of the first five of `event_count`, before their conversion. A text is cut after 200 characters."""
    event_count: int


def recent_record(record: Message) -> RecentRecord:
    return RecentRecord(
        partition=record.partition if record.HasField("partition") else None,
        offset=record.offset,
        timestamp=from_micros(record.timestamp_micros) if record.HasField("timestamp_micros") else None,
        payload=record.payload if record.HasField("payload") else None,
        payload_bytes=record.payload_bytes,
        outcome=record.outcome,
        explanation=record.explanation,
        events=list(map(_fields, record.events)),
        event_count=record.event_count,
    )


def _fields(event: Message) -> dict[str, Any]:
    return {it.name: json.loads(it.value, parse_float=Decimal) for it in event.fields if it.HasField("value")}
