"""`local: true` reads the numbers that Debezium writes for times without a zone."""

from datetime import datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from changing_orders import EXAMPLE
from servers import featuregrid, json_lines

NOON = datetime.fromisoformat("2026-01-15T12:00:00")


def definitions(servers, settings):
    return servers.write("file.yaml", EXAMPLE.replace("after.created_at", f"{{ path: after.created_at, {settings} }}"))


@pytest.mark.parametrize("zone, hours", [("America/New_York", -5), ("Asia/Tokyo", 9)])
def test_order_of_five_minutes_ago_is_in_the_last_hour(servers, zone, hours):
    file = definitions(servers, f"type: timestamp(ms), zone: {zone}, local: true")
    assert featuregrid("validate", file).stderr == ""
    millis = (1_768_478_400 + hours * 3600) * 1000
    row = {"customer_id": "c1", "status": "open", "total": 1}
    records = [
        {"offset": id, "key": f'{{"id": {id}}}', "payload": {"op": "c", "after": row | {"created_at": time}}}
        for id, time in enumerate([millis, str(millis), "2026-01-15T12:00:00Z"])
    ]
    after = row | {"created_at": NOON + timedelta(hours=hours)}
    export = servers.path("orders.parquet")
    pq.write_table(pa.Table.from_pylist([{"order_id": id, "op": "c", "after": after} for id in range(3)]), export)

    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c1", "as_of": "2026-01-15T12:05:00Z"}])
    for events in (servers.write_lines("orders.jsonl", records), export):
        [found] = json_lines(featuregrid("eval", file, "--events", events, "--spine", spine).stdout)
        assert found["features"]["orders_1h"] == 3


@pytest.mark.parametrize(
    "settings, code, message",
    [
        ("type: timestamp(ms), zone: Asia/Tokyo", 0, "add `local: true`"),
        ("type: timestamp(ms), local: true", 1, "zone: Asia/Tokyo"),
        ("type: timestamp(excel), zone: Asia/Tokyo, local: true", 1, "not needed"),
    ],
)
def test_setting_without_effect_is_reported(servers, settings, code, message):
    done = featuregrid("validate", definitions(servers, settings), check=False)
    assert done.returncode == code and message in done.stderr


@pytest.mark.parametrize("zone", [None, "UTC", "Asia/Tokyo"])
def test_parquet_times_with_a_zone_get_a_warning(servers, zone):
    file = definitions(servers, "type: timestamp(ms), zone: Asia/Tokyo, local: true")
    times = pa.array([NOON], pa.timestamp("ms", zone))
    after = pa.StructArray.from_arrays([["c1"], ["open"], [1], times], ["customer_id", "status", "total", "created_at"])
    pq.write_table(pa.table({"order_id": [1], "op": ["c"], "after": after}), export := servers.path("orders.parquet"))
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c1", "as_of": "2026-01-15T12:05:00Z"}])
    done = featuregrid("eval", file, "--events", export, "--spine", spine)
    assert ("has `local: true`" in done.stderr) == (zone is not None)
