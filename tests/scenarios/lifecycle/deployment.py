"""The running program: one node with a folder as its store, with or without Kafka, or three nodes with Kafka and S3."""

import base64
import contextlib
import functools
import itertools
import json
import secrets
import shlex
import shutil
import time
from dataclasses import dataclass
from datetime import UTC, datetime

import grpc
from confluent_kafka import Producer

import servers
from client_drivers import Driver, driver_command
from kafka_topics import Topic
from python_package import import_package
from servers import PROGRAM, Node, free_address, run
from shifted_clock import ShiftedClock

from .definitions import DAY, HOUR, SOURCE
from .deliveries.definitions import CACHE
from .tables.definitions import CONNECTION

FIRST_RANGES = 2
REPAIR = "--backfill-repair"
# Only ends hangs. It is shorter than elsewhere, because shrinking repeats them.
PATIENCE_SECONDS = 90


def until(what, condition):
    return servers.until(what, condition, PATIENCE_SECONDS)


@functools.cache
def program_has(command, word):
    """An earlier release lacks some commands and flags."""
    return word in run(PROGRAM, *command.split(), "--help", check=False).stdout.split()


def iso(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z")


def payload(event):
    return json.dumps({"id": event.id, "user": event.user, "amount": event.amount, "at": iso(event.time)})


@dataclass(frozen=True)
class Receipt:
    """Where a record was appended. A producer of Kafka is not told whether it counts."""

    partition: int
    offset: int
    is_late: bool | None = None
    warning: str = ""


class Deployment(contextlib.ExitStack):
    """Runs until its `with` block ends. `transcript` has what a user would have typed.

    Commands go to the first node, and the last one is stopped and killed. The time of the model is always behind the
    clock of the nodes, on `first_day` or later, and every read names it.
    """

    kafka = None
    spawn = servers.Servers.spawn

    def __init__(self, folder, program):
        super().__init__()
        folder.mkdir()
        self.callback(shutil.rmtree, folder)
        self.folder = folder
        self.program = program
        self.numbers = itertools.count(1)
        self.transcript = []
        self.nodes = []
        self.drivers = {}
        self.seconds_ahead = 0
        self.exports = folder / CONNECTION
        self.exports.mkdir()
        self.panics = folder / "panics"
        self.panics.mkdir()
        self.env = {"FEATUREGRID_CONSOLE__LISTEN": "off", "FEATUREGRID_PANIC_FOLDER": str(self.panics)}
        self.env[f"FEATUREGRID_CONNECTIONS__{CONNECTION.upper()}__URL"] = f"file://{self.exports}"
        self.env["FEATUREGRID_BACKFILL__REPAIRS_PER_DAY"] = "1000000"
        # The flags that actions add or change, by name.
        self.settings = {REPAIR: "off"} if program_has("serve", REPAIR) else {}
        self.file = folder / "node.yaml"
        self.connections = self.enter_context(contextlib.ExitStack())

    def now(self):
        """The clock of the nodes."""
        return time.time() + self.seconds_ahead

    def path(self, name):
        return self.folder / f"{next(self.numbers)}-{name}"

    def new_store(self):
        return f"file://{self.path('store')}"

    def objects(self):
        return self.folder / self.store.rsplit("/", 1)[1]

    def write(self, name, text):
        path = self.path(name)
        path.write_text(text)
        return path

    def note(self, *words):
        line = " ".join(map(str, words)) if words[0] == "#" else shlex.join(map(str, words))
        self.transcript.append(line.replace(f"{self.folder}/", ""))

    # --- processes

    def flags(self, number):
        flags = {"--definitions": self.file, "--store": self.store, "--ranges": FIRST_RANGES, "--shards": 2}
        return list(itertools.chain(*(flags | {"--history-every": "1h"} | self.settings).items()))

    def launch(self):
        """Starts the nodes that do not run, without waiting for them."""
        if len(self.nodes) == self.size and all(node.is_alive() for node in self.nodes):
            return
        for number in range(self.size):
            if number == len(self.nodes):
                self.nodes.append(Node(self.path("node"), self.flags(number), self.env, self.program))
                self.callback(self.nodes[-1].kill)
            elif not (node := self.nodes[number]).is_alive():
                node.flags = self.flags(number)
                node.start()
        self.note("featuregrid", "serve", "--store", self.store, *itertools.chain(*self.settings.items()))

    def start(self):
        self.launch()
        for node in self.nodes:
            node.ready()
        self.connect()

    def connect(self):
        """Makes new connections, because the former ones wait before they try again."""
        self.connections.close()
        address = self.nodes[0].address
        self.client = self.connections.enter_context(import_package().Client(address, timeout=PATIENCE_SECONDS))
        channel = grpc.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)])
        self.channel = self.connections.enter_context(channel)

    def driver(self, language):
        """The Go or Java client. It is never replaced."""
        if language not in self.drivers:
            self.drivers[language] = self.enter_context(Driver(driver_command(language)))
            self.drivers[language].connect(*self.nodes)
        return self.drivers[language]

    def stop(self, kill=False, everywhere=False):
        self.note("kill", *(["-9"] if kill else []), "ALL" if everywhere and self.size > 1 else "NODE")
        for node in self.nodes if everywhere else self.nodes[-1:]:
            node.kill() if kill else node.stop()

    def replace_data_folders(self, *staying):
        """Leaves the stopped nodes nothing but the log, and the files with these names."""
        self.note("rm", "-r", "DATA")
        for node in self.nodes:
            for path in node.data.iterdir():
                if path.name not in ("log.redb", *staying):
                    shutil.rmtree(path) if path.is_dir() else path.unlink()

    def new_cluster(self, definitions):
        """One node that has nothing but the same sources and clock."""
        return NewCluster(self, definitions)

    # --- commands and calls

    def offline(self, *arguments, is_noted=True):
        if is_noted:
            self.note("featuregrid", *arguments)
        return run(self.program, *arguments, check=False, env=self.env, input="", timeout=PATIENCE_SECONDS)

    def command(self, *arguments):
        self.note("featuregrid", *arguments)
        return self.offline(*arguments, "--address", self.nodes[0].address, is_noted=False)

    def call(self, name, timeout=PATIENCE_SECONDS, **fields):
        """A call of the service Admin or Tables, which is much cheaper than a process."""
        method = import_package()._wire._method("Tables" if "Table" in name else "Admin", name)
        stub = self.channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        return stub(method.request(**fields), timeout=timeout)

    def write_history(self):
        self.call("WaitDurable", history=True)

    def await_backfill(self, index=None):
        """Returns how it has ended."""

        def end():
            state = self.call("GetBackfill", control_index=index).state
            return state != "running" and state

        return until("the backfill has ended", end)


class NewCluster(Deployment):
    size = 1

    def __init__(self, other, definitions):
        super().__init__(other.path("cluster"), other.program)
        self.env = other.env
        self.log_flags = other.log_flags()
        self.store = f"file://{self.path('store')}"
        self.file.write_text(definitions)

    def flags(self, number):
        return ["--definitions", self.file, "--ranges", 1, "--shards", 1, *self.log_flags]


class OneNode(Deployment):
    """Its clock is at noon of the model's day, or a little later."""

    size = 1
    topic = SOURCE

    def __init__(self, folder, program):
        super().__init__(folder, program)
        self.store = self.new_store()
        self.clock = ShiftedClock(self.path("shift"))
        self.env |= self.clock.env
        self.first_day = (int(time.time()) // DAY + 1) * DAY
        self.begin_day(self.first_day)

    def begin_day(self, midnight):
        self.today = midnight
        self.seconds_ahead = midnight + 12 * HOUR - int(time.time())
        self.clock.set_ahead(self.seconds_ahead)

    def log_flags(self):
        return []

    def create_topic(self, name):
        pass

    def append(self, text, user, now):
        self.note("featuregrid", "push", SOURCE, text)
        done = self.client.push(SOURCE, text.encode(), key=user)
        return Receipt(done.partition, done.offset, done.late, done.warning)


class WithKafka(Deployment):
    """The servers refuse a shifted clock. So the model's days are in the past, and are the timestamps of records."""

    def __init__(self, folder, program, kafka):
        super().__init__(folder, program)
        self.kafka = kafka
        topic = Topic(kafka, 2, {"retention.ms": "-1"})
        self.topic = topic.name
        self.table_topics = {}
        self.producer = Producer(topic.client)
        self.store = self.new_store()
        self.today = int(time.time()) // DAY * DAY
        self.first_day = self.today - 90 * DAY

    def flags(self, number):
        return [*super().flags(number), *self.log_flags(), "--dead-letters", f"{self.topic}-dead"]

    def log_flags(self):
        return ["--brokers", self.kafka.address]

    def create_topic(self, name):
        if name not in self.table_topics:
            self.table_topics[name] = Topic(self.kafka, 2, {"retention.ms": "-1"}, f"{self.topic}-{name}")

    def start_destinations(self):
        """Must precede the start of the nodes."""
        self.redis = servers.Redis(self, [], "redis-server")
        self.feed = Topic(self.kafka, 2, {"retention.ms": "-1"}, f"{self.topic}-feed")
        self.env[f"FEATUREGRID_CONNECTIONS__{CACHE.upper()}__URL"] = f"redis://{self.redis.address}"

    def begin_day(self, midnight):
        pass

    def append(self, text, user, now):
        partition, reports = sum(user.encode()) % 2, []
        self.note("produce", f"partition={partition}", f"timestamp={iso(now)}", text)
        options = {"partition": partition, "timestamp": now * 1000, "on_delivery": lambda *it: reports.append(it)}
        self.producer.produce(self.topic, text, user, **options)
        self.producer.flush(PATIENCE_SECONDS)
        [(error, record)] = reports
        assert not error, error
        return Receipt(partition, record.offset())


class OneNodeWithKafka(WithKafka):
    size = 1


class ThreeNodes(WithKafka):
    size = 3

    def __init__(self, folder, program, kafka, s3):
        self.s3 = s3
        super().__init__(folder, program, kafka)
        self.seeds = [free_address() for _ in range(self.size)]
        self.env["FEATUREGRID_GOSSIP__KEYS"] = base64.b64encode(secrets.token_bytes(32)).decode()

    def flags(self, number):
        gossip = ["--name", f"node-{number}", "--gossip", self.seeds[number], "--seeds", ",".join(self.seeds)]
        return [*super().flags(number), *gossip, "--gossip-profile", "mid"]

    def start(self):
        super().start()

        def is_settled():
            members, ranges = self.call("GetMembers").members, self.call("GetRanges").ranges
            are_alive = sum(member.state == "alive" and bool(member.address) for member in members) == self.size
            return are_alive and all([it.owner] == it.placed[:1] for it in ranges)

        until("the nodes know each other, and each range is at its place", is_settled)

    def new_store(self):
        return f"{self.s3.url}/{self.topic}-{next(self.numbers)}"

    def objects(self):
        return self.s3.files / self.store.rsplit("/", 1)[1]
