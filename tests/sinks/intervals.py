"""One record per active sensor and minute, with the default `wait` of a lateness of 10 minutes, and with 5 s and a late event."""

import collections
import time

from grid import Grid, seconds
from servers import until

SENSORS = """project: sensors
entities: { sensor: { join_keys: [sensor_id] } }
sources:
  readings: { kafka: { topic: payments }, format: json, fields: { sensor_id: payload.user_id }, event_timestamp: metadata.timestamp, allowed_lateness: 10m }
feature_views:
  readings: { entity: sensor, source: readings, features: { readings: { count: true, window: 1m } } }
"""


def main():
    with Grid("sensor_features", "quick") as grid:
        end = (time.time() + 30) // 60 * 60 + 60
        counts = collections.Counter()

        def reading(sensor, at):
            grid.pay(sensor, at)
            counts[sensor, at // 60 * 60 + 60] += 1

        # Sensors fall silent, and return.
        for at in range(int(end) - 1800, int(end) - 90):
            reading(f"s{(at // 120 * 7 + grid.random.randrange(20)) % 50}", at)
        grid.producer.flush()
        sink = "every: 1m, features: [readings], kafka: { delivery: exactly_once, topic: %s }"
        grid.start({"sensor_features": sink % "sensor_features", "quick": sink % "quick" + ", wait: 5s"}, SENSORS)
        time.sleep(max(0, end - 20 - time.time()))
        reading("s0", end - 20)
        grid.producer.flush()
        time.sleep(max(0, end + 5 - time.time()))
        until("the interval is sent", lambda: any(it["sensor_id"] == "s0" and seconds(it["event_timestamp"]) == end for it, _ in grid.records("quick")))
        for node in grid.nodes:
            node.kill()
            node.start()
        time.sleep(max(0, end + 29 - time.time()))
        grid.pay("s0", end - 1)
        report = collections.Counter(missing=0, unexpected=0)
        for name, last in [("sensor_features", end - 300), ("quick", end)]:
            report["differing"] += grid.verify(name)["differing"]
            expected = {(sensor, at + later) for sensor, at in counts for later in (0, 60) if at + later <= last}
            expected = collections.Counter((*place, counts[place], False) for place in expected)
            expected["s0", end, 2, True] = name == "quick"
            found = ((it["sensor_id"], seconds(it["event_timestamp"]), it["readings"] or 0, "revision" in headers) for it, headers in grid.records(name))
            found = collections.Counter(record for record in found if record[1] <= last)
            report.update(records=found.total(), missing=(expected - found).total(), unexpected=(found - expected).total(), corrections=sum(it[3] for it in found.elements()))
        return report
