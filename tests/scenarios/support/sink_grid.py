"""A cluster with the definitions of simulations/src/workload/w1.yaml and some sinks, its payments, and its output topics."""

import contextlib
import json
import random
import threading
import time
from datetime import UTC, datetime

from confluent_kafka import Producer

from clusters import Cluster, balanced, running
from kafka_topics import Topic
from servers import FRAUD, until

PARTITIONS = 4
BASE = FRAUD.read_text()
SCORES = "trigger: event, where: event.type == 'purchase', fields: [amount], features: [user_spend]"


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


class SinkGrid:
    def __init__(self, servers, kafka):
        self.servers = servers
        self.kafka = kafka
        self.brokers = kafka.address
        self.topics = {}
        self.create("payments", timestamps="CreateTime")
        self.producer = Producer(
            {
                "bootstrap.servers": self.brokers,
                "linger.ms": 2,
                "partitioner": "murmur2",
                "enable.idempotence": True,
                "log_level": 2,
            }
        )
        self.random = random.Random(1)
        self.nodes = []
        self.events = 0

    def create(self, *names, timestamps="LogAppendTime"):
        for name in names:
            self.topics[name] = Topic(self.kafka, PARTITIONS, {"message.timestamp.type": timestamps}, name)

    def definitions(self, sinks, base=BASE):
        lines = "".join(f"  {name}: {{ {sink} }}\n" for name, sink in sinks.items())
        return self.servers.write("definitions.yaml", base + (lines and f"sinks:\n{lines}"))

    def start(self, sinks, base=BASE, settings=None, ranges=64, **options):
        flags = ["--definitions", self.definitions(sinks, base), "--brokers", self.brokers]
        flags += ["--store", self.servers.s3().url, "--ranges", ranges]
        flags += ["--config", self.servers.write("node.yaml", json.dumps(settings))] if settings else []
        self.nodes = Cluster(self.servers, *flags, **options)
        balanced(self.nodes)

    def pay(self, user=None, at=None, headers=None, **payload):
        user = user or f"u{self.random.randrange(5000)}"
        at = at or time.time()
        payload = {
            "user_id": user,
            "event_type": self.random.choice(["purchase"] * 3 + ["view"]),
            "properties": {"amount": self.random.randrange(1, 50000) / 100},
        } | payload
        event = {"metadata": {"timestamp": datetime.fromtimestamp(at, UTC).isoformat()}, "payload": payload}
        self.producer.produce("payments", json.dumps(event), user, headers=headers)
        self.producer.poll(0)
        self.events += 1

    def pay_at(self, rate, continues):
        began = time.monotonic() - self.events / rate
        while continues():
            if self.events > (time.monotonic() - began) * rate:
                time.sleep(0.004)
            else:
                self.pay()

    @contextlib.contextmanager
    def load(self, rate):
        ended = threading.Event()
        thread = threading.Thread(target=self.pay_at, args=(rate, lambda: not ended.is_set()))
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()

    def await_payments(self, count):
        """Waits until `load` has made this many more."""
        goal = self.events + count
        until("payments are made", lambda: self.events >= goal)

    def sink(self, name):
        node = running(self.nodes)[0]
        return next(
            (sink for sink in node.json("sinks", check=False) if sink["name"] == name),
            {"offsets": {}, "state": "unknown"},
        )

    def delivered(self, *names):
        """Waits until all ranges of these sinks have passed the payments so far."""
        events = self.events
        self.producer.flush()
        for name in names:
            try:
                until(
                    f"{name} has passed {events} events",
                    lambda: (offsets := self.sink(name)["offsets"]) and sum(offsets.values()) >= events,
                )
            except AssertionError as error:
                raise AssertionError(self.sink(name)) from error

    def verify(self, name):
        balanced(self.nodes)
        self.delivered(name)
        done = self.nodes[0].command("sinks", "verify", name, "--brokers", self.brokers, "-o", "json", check=False)
        print(done.stderr, end="")
        return json.loads(done.stdout)

    def read(self, topic):
        """All committed messages, each with its headers."""
        for message in self.topics[topic].records():
            yield (
                message,
                {name.removeprefix("featuregrid-"): value.decode() for name, value in message.headers() or []},
            )

    def records(self, topic):
        return [(json.loads(message.value()), headers) for message, headers in self.read(topic)]
