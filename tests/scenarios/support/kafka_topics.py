"""Topics of payments on a real broker, and what a node has made of them."""

import json
import struct
import time
import uuid

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from servers import PATIENCE_SECONDS, until

DEFINITIONS = """project: {topic}
entities:
  user: {{ join_keys: [user_id] }}
sources:
  payments:
    kafka: {{ topic: {topic} }}
    format: json
    fields: {{ user_id: user_id, amount: {{ path: amount, type: int }} }}
    event_timestamp: ts
    allowed_lateness: 1h
    {more}
feature_views:
  spend:
    entity: user
    source: payments
    features:
      spend: {{ sum: amount, windows: [lifetime] }}
"""
BAD = "not JSON"
# The setting of a topic that takes any timestamp.
UNBOUNDED = {"message.timestamp.after.max.ms": str(2**63 - 1)}


def millis(seconds_ahead=0):
    return int((time.time() + seconds_ahead) * 1000)


def payment(user, amount=1, seconds_ahead=-1):
    return json.dumps({"user_id": user, "amount": amount, "ts": millis(seconds_ahead)})


def crc32c(data):
    state = 0xFFFFFFFF
    for bit in (byte >> at & 1 for byte in data for at in range(8)):
        state = state >> 1 ^ (0x82F63B78 if state & 1 != bit else 0)
    return state ^ 0xFFFFFFFF


class Topic:
    def __init__(self, kafka, partitions=1, config=None, name=None):
        self.kafka = kafka
        self.name = name or f"t{uuid.uuid4().hex[:8]}"
        self.partitions = partitions
        self.client = {"bootstrap.servers": kafka.address, "allow.auto.create.topics": False, "log_level": 0}
        admin = self.admin()
        admin.create_topics([NewTopic(self.name, partitions, config=config or {})])[self.name].result()
        until("the topic exists", self.exists)

    def admin(self):
        return AdminClient(self.client)

    def exists(self):
        return self.name in self.admin().list_topics(timeout=60).topics

    def configure(self, name, value):
        admin = self.admin()
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        change = ConfigResource("topic", self.name, incremental_configs=[entry])
        admin.incremental_alter_configs([change])[change].result()
        topic = ConfigResource("topic", self.name)
        until("the setting is changed", lambda: admin.describe_configs([topic])[topic].result()[name].value == value)

    def delete(self):
        admin = self.admin()
        admin.delete_topics([self.name])[self.name].result()
        until("the topic is deleted", lambda: not self.exists())

    def produce(self, records, **common):
        """Each record is a payload, or a dict of the arguments of `Producer.produce`."""
        errors = []
        settings = {"max.in.flight": 1, "queue.buffering.max.messages": 0, "delivery.report.only.error": True}
        producer = Producer(self.client | settings | {"on_delivery": lambda error, _: errors.append(error)})
        producer.list_topics(self.name, timeout=60)
        for record in records:
            producer.produce(self.name, **common, **(record if isinstance(record, dict) else {"value": record}))
        assert producer.flush(300) == 0 and not any(errors), errors[:3]

    def records(self):
        consumer = Consumer(
            self.client | {"group.id": "scenario", "enable.auto.commit": False, "enable.partition.eof": True}
        )
        consumer.assign([TopicPartition(self.name, number, OFFSET_BEGINNING) for number in range(self.partitions)])
        records, ended = [], set()
        while len(ended) < self.partitions:
            message = consumer.poll(120)
            assert message is not None, "the broker does not answer"
            if not message.error():
                records.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        consumer.close()
        return records

    def ends(self):
        consumer = Consumer(self.client | {"group.id": "scenario"})
        ends = [consumer.get_watermark_offsets(TopicPartition(self.name, it), 60)[1] for it in range(self.partitions)]
        consumer.close()
        return ends

    def delete_records(self, share):
        """Deletes the oldest records of each partition, as retention does."""
        admin = self.admin()
        firsts = [TopicPartition(self.name, number, int(end * share)) for number, end in enumerate(self.ends())]
        for deleted in admin.delete_records(firsts).values():
            deleted.result()

    def segment(self):
        """The first file of partition 0."""
        return self.kafka.folder / f"data/{self.name}-0/{0:020}.log"

    def cut(self, offset):
        """Crashes the broker, which loses partition 0 from `offset` on. A batch must start there."""
        self.kafka("kill")
        data = self.segment().read_bytes()
        at = 0
        while (batch := struct.unpack_from(">qi", data, at))[0] != offset:
            at += 12 + batch[1]
        self.segment().write_bytes(data[:at])
        for derived in self.segment().parent.iterdir():
            if derived.suffix in (".index", ".timeindex", ".snapshot"):
                derived.unlink()
        self.kafka("restart")

    def shift_timestamps(self, by_millis):
        """Moves the times of all batches of partition 0, as the compaction of Redpanda may."""
        data, at = bytearray(self.segment().read_bytes()), 0
        while at < len(data):
            end = at + 12 + struct.unpack_from(">i", data, at + 8)[0]
            struct.pack_into(">qq", data, at + 27, *(it + by_millis for it in struct.unpack_from(">qq", data, at + 27)))
            struct.pack_into(">I", data, at + 17, crc32c(data[at + 21 : end]))
            at = end
        with open(self.segment(), "r+b") as segment:
            segment.write(data)

    def flags(self, servers, brokers=None, source=""):
        """The flags of a node that reads this topic. `source` is one more line of its source."""
        definitions = servers.write("definitions.yaml", DEFINITIONS.format(topic=self.name, more=source))
        return ["--definitions", definitions, "--brokers", brokers or self.kafka.address, "--ranges", 16]

    def node(self, servers, *flags, env=None, **options):
        return servers.node(*self.flags(servers, **options), *flags, env=env)


def kafka_settings(*pairs):
    return [word for pair in pairs for word in ("--kafka-setting", pair)]


def wait_for_records(node, count, seconds=PATIENCE_SECONDS):
    until(f"{count} records are read", lambda: node.total("records") == count, seconds)


def halted(node):
    return "".join(partition["halted"] for partition in node.status()["partitions"])


def obstacles(node, cause):
    return " ".join(f"{it['waiting_for']}; {it['help']}" for it in node.status()["obstacles"] if it["cause"] == cause)


def spend(node, *users):
    return node.online_features(["spend:spend_lifetime"], {"user_id": users})[0]


def origins(dead_letter_topic):
    """Partition and offset of the records whose dead letters are in the topic."""
    headers = [dict(record.headers()) for record in dead_letter_topic.records()]
    return {(int(it["__connect.errors.partition"]), int(it["__connect.errors.offset"])) for it in headers}
