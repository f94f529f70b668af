"""Measures featuregrid beside its peers in one run. The program is FEATUREGRID_PROGRAM, which should be a release build.

--flink   CPU seconds from Kafka to windowed aggregates, without those of a start; needs a JDK and Maven
--feast   median milliseconds of a read of 50 users x 60 features from Python
"""

import argparse
import json
import resource
import time
from datetime import datetime, timezone
from random import Random

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from servers import PROGRAM, ROOT, Servers, featuregrid, json_lines, run

WINDOWS = {
    "flink_10_features_tumbling_5m": "TUMBLE(TABLE payments, DESCRIPTOR(ts), INTERVAL '5' MINUTE)",
    "flink_10_features_sliding_1h": "HOP(TABLE payments, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '1' HOUR)",
}
USERS = 100_000
EVENTS_PER_SECOND = 6  # of event time; a million events are two days


def cpu_seconds(*command):
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    run(*command)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def fill(brokers, topic, events):
    """Valid payments in order of time, since Flink has no dead letters."""
    admin = AdminClient({"bootstrap.servers": brokers})
    admin.create_topics([NewTopic(topic, 4)])[topic].result()
    producer = Producer({"bootstrap.servers": brokers, "queue.buffering.max.messages": 0, "enable.idempotence": True})
    random = Random(1)
    first = time.time() - events / EVENTS_PER_SECOND
    for number in range(events):
        user = f"u{int(USERS * random.random() ** 5)}"  # close to Zipf's law with the exponent 0.8
        at = datetime.fromtimestamp(first + number / EVENTS_PER_SECOND, timezone.utc).isoformat(timespec="milliseconds")
        event = {
            "metadata": {"event_id": f"evt-{random.getrandbits(64):016x}", "timestamp": at.replace("+00:00", "Z"), "source": "web", "version": "1.2"},
            "payload": {
                "user_id": user, "session_id": f"s-{random.getrandbits(64):016x}", "event_type": random.choice(["purchase", "view", "refund"]),
                "properties": {"amount": random.randrange(1, 100_000) / 100, "currency": "EUR", "product_id": f"p-{random.randrange(10_000)}"},
            },
            "context": {"device": "android", "location": "Lisbon"},
        }
        producer.produce(topic, json.dumps(event, separators=(",", ":")), user)
        producer.poll(0)
    producer.flush()


def flink(events):
    with Servers() as servers:
        jars = servers.path("jars")
        run("mvn", "-B", "-q", "-f", ROOT / "tests/peers/flink/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={jars}")
        brokers = servers.kafka().address
        fill(brokers, "all", events)
        fill(brokers, "few", 100)
        own = json_lines(featuregrid("bench", "ingest", "--brokers", brokers, "--topic", "all", "--stage", "node").stdout)[-1]
        assert own["events"] == events, own
        report = {"events": events, "featuregrid_30_features": round(own["cpu_us_per_event"] * events / 1e6, 2)}
        job = ["java", "--add-opens=java.base/java.util=ALL-UNNAMED", "-cp", f"{jars}/*", ROOT / "tests/peers/flink/Payments.java", brokers]
        start = cpu_seconds(*job, "few", next(iter(WINDOWS.values())))
        return report | {name: round(cpu_seconds(*job, "all", window) - start, 1) for name, window in WINDOWS.items()}


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--flink", action="store_true")
parser.add_argument("--feast", action="store_true")
parser.add_argument("--events", type=int, default=1_000_000, help="for --flink")
arguments = parser.parse_args()
if not (arguments.flink or arguments.feast):
    parser.error("choose --flink, --feast or both")
results = {}
if arguments.flink:
    results["cpu_seconds"] = flink(arguments.events)
if arguments.feast:
    results["read_ms"] = json_lines(run(ROOT / "tests/peers/run", "python", "latency", "--program", PROGRAM).stdout)[-1]
print(json.dumps(results))
