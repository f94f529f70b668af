"""Parquet files of other writers."""

import datetime
import json
import uuid
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq

from servers import ROOT, featuregrid

DEFINITIONS = ROOT / "tests/data/input/files/16-label-columns-refused/definitions.yaml"
NOON = datetime.datetime(2026, 3, 5, 12, tzinfo=datetime.UTC)
# Each column with its value in JSON output.
LABELS = {
    "day": (pa.array([NOON.date()]), "2026-03-05"),
    "nothing": (pa.nulls(1), None),
    "items": (pa.array([[1, None]]), [1, None]),
    "place": (pa.array([{"city": "Graz", "zip": 8010}]), {"city": "Graz", "zip": 8010}),
    "tags": (pa.array([[("a", 1)]], pa.map_(pa.string(), pa.int8())), {"a": 1}),
    "time": (pa.array([NOON.time()]), "12:00:00"),
    "local": (pa.array([NOON], pa.timestamp("ns", "Europe/Vienna")), "2026-03-05T12:00:00Z"),
    "uuid": (pa.array([uuid.UUID(int=7).bytes], pa.uuid()), str(uuid.UUID(int=7))),
    "bytes": (pa.array([b"\xff"]), "/w=="),
    "wait": (pa.array([datetime.timedelta(seconds=1.5)], pa.duration("ns")), "PT1.5S"),
    "price": (pa.array([Decimal("-0.05")], pa.decimal256(50, 2)), -0.05),
    "category": (pa.array(["a"]).dictionary_encode(), "a"),
    "grade": (pa.array([3]).dictionary_encode(), 3),
    "passed": (pa.array([True]).dictionary_encode(), True),
    "vector": (pa.array([[0.1, 2]], pa.list_(pa.float32(), 2)), [0.1, 2]),
}


def test_usual_column_types_and_codecs_are_read_and_labels_are_kept(servers):
    shared = {"user_id": pa.array([2**64 - 1], pa.uint64())} | {name: array for name, (array, _) in LABELS.items()}
    for codec, amount in (("gzip", 5), ("lz4", 7), ("brotli", None)):
        events = servers.path("events.parquet")
        spine = servers.path("spine.parquet")
        pq.write_table(pa.table(shared | {"event_timestamp": [NOON], "amount": [amount]}), events, compression=codec)
        pq.write_table(pa.table(shared | {"as_of": [NOON.replace(minute=1)]}), spine, compression=codec)
        inputs = [DEFINITIONS, "--events", events, "--spine", spine]
        featuregrid("training-set", *inputs, "--known=as-happened", "-o", output := servers.path("table.parquet"))
        table = pq.read_table(output)
        assert table.select(["spend_1h", "count_1h"]).to_pylist() == [{"spend_1h": amount or 0, "count_1h": 1}], table
        original = pq.read_table(spine)
        assert not (changed := [name for name in original.column_names if not table[name].equals(original[name])]), (
            changed
        )
        row = json.loads(featuregrid("eval", *inputs).stdout)
        assert all(row[name] == value for name, (_, value) in LABELS.items()), row
