"""A cluster with the definitions of tests/accept/fraud.yaml and some sinks, its payments, and its output topics."""

import contextlib
import json
import os
import random
import subprocess
import threading
import time
from datetime import datetime, timezone

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from servers import ROOT, Servers, free_address, run, until

PARTITIONS = 4
FRAUD = (ROOT / "tests/accept/fraud.yaml").read_text()
SCORES = "trigger: event, where: event.type == 'purchase', fields: [amount], features: [user_spend]"


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


class Grid(Servers):
    def __init__(self, *topics):
        super().__init__()
        self.brokers = self.kafka().address
        self.create("payments", timestamps="CreateTime")
        self.create(*topics)
        self.producer = Producer({"bootstrap.servers": self.brokers, "linger.ms": 2, "partitioner": "murmur2", "enable.idempotence": True, "log_level": 2})
        self.random = random.Random(1)
        self.nodes = []
        self.events = 0

    def __exit__(self, kind, *rest):
        if kind or os.environ.get("SHOW_LOGS"):
            for node in self.nodes:
                print(f"--- {node.address}", *node.log().splitlines()[-int(os.environ.get("SHOW_LOGS", 8)) :], sep="\n")
        return super().__exit__(kind, *rest)

    def create(self, *topics, timestamps="LogAppendTime"):
        admin = AdminClient({"bootstrap.servers": self.brokers})
        for topic in topics:
            admin.create_topics([NewTopic(topic, PARTITIONS, config={"message.timestamp.type": timestamps})])[topic].result()

    def definitions(self, sinks, base=FRAUD):
        lines = "".join(f"  {name}: {{ {sink} }}\n" for name, sink in sinks.items())
        return self.write("definitions.yaml", base + (lines and f"sinks:\n{lines}"))

    def start(self, sinks, base=FRAUD, store=None, settings=None, **options):
        flags = ["--definitions", self.definitions(sinks, base), "--brokers", self.brokers, "--store", store or self.s3().url, "--ranges", 64]
        flags += ["--config", self.write("node.yaml", json.dumps(settings))] if settings else []
        self.nodes = self.cluster(*flags, **options)
        self.balanced()

    def balanced(self):
        until("each range is at its place", lambda: all([it["owner"]] == it["placed"][:1] for it in self.nodes[0].json("ranges")))

    def redis(self, *flags):
        """Returns its address, and a function that runs a command in it."""
        address = free_address()
        port = address.split(":")[1]
        server = subprocess.Popen(["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", *flags], cwd=self.folder, stdout=subprocess.DEVNULL)
        self.callback(server.kill)

        def command(*words):
            return run("redis-cli", "-p", port, *words, check=False, errors="replace").stdout.strip()

        until("Redis answers", lambda: command("PING"))
        return address, command

    def pay(self, user=None, at=None, headers=None, **payload):
        user = user or f"u{self.random.randrange(5000)}"
        at = at or time.time()
        payload = {"user_id": user, "event_type": self.random.choice(["purchase"] * 3 + ["view"]), "properties": {"amount": self.random.randrange(1, 50000) / 100}} | payload
        event = {"metadata": {"timestamp": datetime.fromtimestamp(at, timezone.utc).isoformat()}, "payload": payload}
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

    def sink(self, name):
        node = next(node for node in self.nodes if node.process.poll() is None)
        return next((sink for sink in node.json("sinks", check=False) if sink["name"] == name), {"offsets": {}, "state": "unknown"})

    def delivered(self, *names):
        """Waits until all ranges of these sinks have passed the payments so far."""
        events = self.events
        self.producer.flush()
        for name in names:
            try:
                until(f"{name} has passed {events} events", lambda: (offsets := self.sink(name)["offsets"]) and sum(offsets.values()) >= events)
            except AssertionError as error:
                raise AssertionError(self.sink(name)) from error

    def verify(self, name):
        self.balanced()
        self.delivered(name)
        done = self.nodes[0].command("sinks", "verify", name, "--brokers", self.brokers, "-o", "json", check=False)
        print(done.stderr, end="")
        return json.loads(done.stdout)

    def read(self, topic):
        """All committed messages, each with its headers."""
        consumer = Consumer({"bootstrap.servers": self.brokers, "group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False})
        with contextlib.closing(consumer):
            consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
            ended = set()
            while len(ended) < PARTITIONS:
                for message in consumer.consume(1000, 0.1):
                    if message.error():
                        ended.add(message.partition())
                    else:
                        yield message, {name.removeprefix("featuregrid-"): value.decode() for name, value in message.headers() or []}

    def records(self, topic):
        return [(json.loads(message.value()), headers) for message, headers in self.read(topic)]
