"""Debezium's connector in Kafka Connect, with the table and the settings of the guide to rows that change."""

import itertools
import json
import re

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions

from kafka_topics import Topic
from postgres_server import Postgres
from servers import ROOT, free_address, until

GUIDE = ROOT / "docs/use/changing-rows.md"
WORKER = """bootstrap.servers={brokers}
listeners=http://{address}
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
plugin.discovery=service_load
offset.storage.file.filename={folder}/offsets
# Only a stop stores the offsets, so a kill repeats all changes since the start.
offset.flush.interval.ms=86400000
task.shutdown.graceful.timeout.ms=300000
"""


def block_of_guide(language):
    return re.search(rf"^```{language}\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)[1]


class DebeziumConnector:
    """Publishes the table `orders` of `database`. `records` has its topic, as of the last `catch_up`."""

    def __init__(self, servers, kafka):
        self.servers = servers
        self.brokers = kafka.address
        self.folder = servers.path("connect")
        self.folder.mkdir()
        self.log_file = self.folder / "connect.log"
        self.log_file.touch()
        self.database = Postgres(servers, "--wal_level=logical", "--fsync=off")
        self.database(block_of_guide("sql"))
        self.topic = topic = Topic(kafka, name="shop.public.orders")
        self.consumer = Consumer(topic.client | {"group.id": "scenario", "enable.auto.commit": False})
        self.consumer.incremental_assign([TopicPartition(topic.name, 0, OFFSET_BEGINNING)])
        servers.callback(self.consumer.close)
        self.records = []
        self.marker_ids = itertools.count(-1, -1)

    def start(self, *properties):
        worker = WORKER.format(brokers=self.brokers, address=free_address(), folder=self.folder)
        (self.folder / "worker.properties").write_text(worker)
        address = [f"database.hostname={self.database.host}", f"database.port={self.database.port}"]
        lines = [block_of_guide("properties"), *address, *properties]
        (self.folder / "connector.properties").write_text("\n".join(lines))
        self.process = self.servers.spawn(ROOT / "tests/servers/debezium/connect", "run", self.folder)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def add_partitions(self, total):
        name, admin = self.topic.name, self.topic.admin()
        admin.create_partitions([NewPartitions(name, total)])[name].result()
        until("they exist", lambda: len(self.consumer.list_topics(name, 60).topics[name].partitions) == total)
        added = range(self.topic.partitions, total)
        self.consumer.incremental_assign([TopicPartition(name, it, OFFSET_BEGINNING) for it in added])
        self.topic.partitions = total

    def catch_up(self):
        """Waits until the topic has all changes. Each partition has its own order, so each needs a marker."""
        marked = set()
        while len(marked) < self.topic.partitions:
            marked.add(self.publish_marker())

    def publish_marker(self):
        """Returns its partition. A marker's insert may be part of a snapshot, but its delete is not."""
        marker = next(self.marker_ids)
        self.database(f"INSERT INTO orders VALUES ({marker}, 'marker', 'open', 0, now())")
        until("the marker is published", lambda: self.poll_for(marker))
        self.database(f"DELETE FROM orders WHERE id = {marker}")
        until("its tombstone is published", lambda: None in self.poll_for(marker))
        return next(it.partition() for it in reversed(self.records) if json.loads(it.key())["payload"]["id"] == marker)

    def poll_for(self, order_id):
        """Reads further records, and returns the payloads of this order among them, with None for a tombstone."""
        log = self.log_file.read_text()
        assert self.process.poll() is None and "Task is being killed" not in log, log[-4000:]
        records = [it for it in self.consumer.consume(10_000, 0.2) if not it.error()]
        self.records += records
        values = [it.value() for it in records if json.loads(it.key())["payload"]["id"] == order_id]
        return [it and json.loads(it)["payload"] for it in values]
