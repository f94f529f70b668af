"""Intervals with the default `wait` of a lateness of 10 minutes, and with 5 s and a late event."""

import collections
import time

from one_view import definitions, pay, start_node
from one_view import sink as sink_status
from servers import until
from sink_grid import seconds

SENSORS = """project: sensors
entities: { sensor: { join_keys: [sensor_id] } }
sources:
  readings:
    kafka: { topic: payments }
    format: json
    fields: { sensor_id: payload.user_id }
    event_timestamp: metadata.timestamp
    allowed_lateness: 10m
feature_views:
  readings: { entity: sensor, source: readings, features: { readings: { count: true, window: 1m } } }
"""


def test_each_active_entity_has_one_record_per_interval_and_a_late_event_one_correction(grid):
    grid.create("sensor_features", "quick")
    end = time.time() // 60 * 60 + 60
    counts = collections.Counter()

    def reading(sensor, at):
        grid.pay(sensor, at)
        counts[sensor, at // 60 * 60 + 60] += 1

    # Sensors fall silent, and return.
    for at in range(int(end) - 1800, int(end) - 90):
        reading(f"s{(at // 120 * 7 + grid.random.randrange(20)) % 50}", at)
    reading("s0", end - 20)
    grid.producer.flush()
    sink = "every: 1m, features: [readings], kafka: { delivery: exactly_once, topic: %s }"
    grid.start({"sensor_features": sink % "sensor_features", "quick": sink % "quick" + ", wait: 5s"}, SENSORS)
    until(
        "the interval is sent",
        lambda: any(
            it["sensor_id"] == "s0" and seconds(it["event_timestamp"]) == end for it, _ in grid.records("quick")
        ),
    )
    for node in grid.nodes:
        node.kill()
        node.start()
    grid.nodes.complete()
    grid.pay("s0", end - 1)
    for name, last in [("sensor_features", end - 300), ("quick", end)]:
        assert grid.verify(name)["differing"] == 0
        expected = {(sensor, at + later) for sensor, at in counts for later in (0, 60) if at + later <= last}
        expected = collections.Counter((*place, counts[place], False) for place in expected)
        expected["s0", end, 2, True] = name == "quick"
        found = (
            (it["sensor_id"], seconds(it["event_timestamp"]), it["readings"] or 0, "revision" in headers)
            for it, headers in grid.records(name)
        )
        assert collections.Counter(record for record in found if record[1] <= last) == expected


def test_first_sink_of_a_quiet_source_closes_its_intervals(servers):
    node = start_node(servers, definitions(), "--store", f"file://{servers.path('store')}").ready()
    pay(node)
    every = {"every": "5s", "wait": "1s", "features": ["v"], "parquet": {"every": "1s"}}
    node.command("apply", servers.write("more.yaml", definitions(sinks={"log": every})))
    until("an interval is sent", lambda: sink_status(node, "log")["sent"])
