"""Payments and visits of users, some of whom ask to be erased, and the checks that nothing of these is left."""

import json
import random
import secrets
from decimal import Decimal

from clusters import Cluster, balanced, running
from derived_shop import HOUR, client_of, now, text_of, with_flags
from kafka_topics import Topic
from list_shop import merged
from servers import WAIT, featuregrid, json_lines, until
from stored_texts import files_with

VIEWS = """project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
  pair: { join_keys: [user_id, merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, merchant_id: merchant_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
  visits:
    kafka: { topic: visits }
    format: json
    reading: 2
    fields: { user_id: user_id, merchant_id: merchant_id }
    event_timestamp: ts
feature_views:
  spend: { entity: user, source: payments, features: { total: { sum: amount, window: lifetime } } }
  pairs: { entity: pair, source: payments, features: { n: { count: true, window: lifetime } } }
  sales: { entity: merchant, source: payments, features: { sold: { sum: amount, window: lifetime } } }
  traffic: { entity: merchant, source: visits, features: { seen: { count: true, window: lifetime } } }
"""
EXAMPLE = VIEWS + "sinks:\n  log: { trigger: event, features: [spend], parquet: { every: 5s } }\n"
INTERVALS = ["--history-every", "1s", "--snapshot-interval", "2s", "--garbage-age", "5s"]
COMPLETION = ["--wait", "3m"]
SOURCES = ("payments", "visits")
MERCHANTS = ("m0", "m1", "m2")
NOT_FOUND = "NOT_FOUND"
TRAINED_USERS = 500
# Parts of the paths of the files that have a person.
PLACES = ("/part/", "/history/source=payments/", "/history/source=visits/", "/dead_letters.redb")
SINK_FILES = "/sinks/log/"


def new_key():
    return secrets.token_hex(16)


def event(user, amount=1, age=0, merchant="m0"):
    return {"user_id": user, "merchant_id": merchant, "amount": amount, "ts": now() - age}


def arguments(*users):
    return [f"user_id={it}" for it in users]


def values(node, view, keys):
    """For each entity, the value of the only feature of a view, or else its status."""
    with client_of(node) as client:
        rows = client.get(view, keys)
    return [
        str(row.status[name]) if value is None else with_flags(value, row.flags[name])
        for row in rows
        for name, value in row.items()
    ]


class ErasureShop:
    """With `kafka` and `s3` it has three nodes, and otherwise one with a log of its own."""

    def __init__(self, servers, definitions=VIEWS, *flags, kafka=None, s3=None, users=5, **options):
        self.servers = servers
        self.random = random.Random(1)
        self.users = [f"u{number}" for number in range(users)]
        # Those that were sent by `fill` and were not late.
        self.payments = []
        self.file = servers.write("definitions.yaml", definitions)
        self.objects = s3.files / "shop" if s3 else servers.path("store")
        self.store = f"{s3.url}/shop" if s3 else f"file://{self.objects}"
        flags = ["--definitions", self.file, "--store", self.store, *INTERVALS, *flags]
        self.topics = {}
        if kafka:
            document = json.loads(merged(definitions))
            inputs = document["sources"] | document.get("tables", {})
            self.topics = {name: Topic(kafka, 2, name=name) for name, it in inputs.items() if "kafka" in it}
            self.nodes = Cluster(servers, *flags, "--brokers", kafka.address, "--ranges", 8, **options)
            balanced(self.nodes)
        else:
            self.nodes = [servers.node(*flags, "--ranges", 2, **options).ready()]

    @property
    def node(self):
        return running(self.nodes)[0]

    def apply(self, definitions, *flags):
        self.file.write_text(definitions)
        self.node.command("apply", self.file, *flags, *WAIT)

    def rebuild(self, views):
        self.node.command("apply", self.file, "--rebuild", views, *WAIT)

    # --- events

    def send(self, source, events):
        if self.topics:
            self.topics[source].produce({"key": it["user_id"], "value": json.dumps(it)} for it in events)
        else:
            self.node.command("push", source, "--events", self.servers.write_lines("events.jsonl", events))

    def catch_up(self):
        for node in running(self.nodes):
            node.digest()

    def pay(self, *payments):
        self.send("payments", payments)
        self.catch_up()

    def fill(self, count=40):
        """Sends so many payments and visits. Returns a new person, who has some of both, and late ones too."""
        person, draw = new_key(), self.random
        for source in SOURCES:
            late = [event(it, 1000, HOUR) for it in (person, *self.users[: 1 + count // 1000])]
            others = (self.users[number % len(self.users)] for number in range(count // 2 - len(late) - len(MERCHANTS)))
            pairs = [(person, it) for it in MERCHANTS] + [(it, draw.choice(MERCHANTS)) for it in others]
            draw.shuffle(pairs)
            events = [event(user, draw.randint(1, 999), merchant=merchant) for user, merchant in pairs]
            self.send(source, events + late)
            self.payments += events if source == "payments" else []
        self.catch_up()
        return person

    # --- values

    def of_users(self, view, *users):
        return values(self.node, view, [{"user_id": it} for it in users])

    def of_merchants(self, view):
        return values(self.node, view, [{"merchant_id": it} for it in MERCHANTS])

    def of_others(self):
        pairs = [{"user_id": user, "merchant_id": it} for user in self.users for it in MERCHANTS]
        of_users = {"spend": self.of_users("spend", *self.users), "pairs": values(self.node, "pairs", pairs)}
        return of_users | {view: self.of_merchants(view) for view in ("sales", "traffic")}

    def sales_to(self, *users):
        payments = [it for it in self.payments if it["user_id"] in users]
        return [sum(it["amount"] for it in payments if it["merchant_id"] == merchant) for merchant in MERCHANTS]

    def trained(self, view, *users):
        """Like `of_users`, from a training set."""
        spine = self.servers.write_lines("spine.jsonl", ({"user_id": it, "as_of": text_of(now())} for it in users))
        output = self.servers.path("set.jsonl")
        flags = ["--events", self.store, "--spine", spine, "--views", view, "-o", output]
        featuregrid("training-set", self.file, *flags, *WAIT)
        rows = (json.loads(line, parse_float=Decimal) for line in output.read_text().splitlines())
        return [row["status"][name] if it is None else it for row in rows for name, it in row["features"].items()]

    # --- erasures

    def search(self, text):
        return files_with(text, self.objects, *(node.data for node in self.nodes))

    def await_stored(self, text, *places):
        def is_stored():
            found = "\n".join(self.search(text))
            return all(place in found for place in places)

        self.node.command("snapshot", "wait", *WAIT)
        until(f"the search finds the text in each of {places}", is_stored)

    def erase(self, *users):
        return self.node.json("erase", *arguments(*users), "--timeout", WAIT[1])[0]

    def status(self, *flags):
        done = self.node.command("erase", "status", *flags, "-o", "json", check=False)
        assert done.stdout, done.stderr
        [status] = json_lines(done.stdout)
        assert done.returncode == (0 if status["complete"] else 3), done.stderr
        return status

    def await_completion(self):
        status = self.status(*COMPLETION)
        assert status["complete"], str(status)
        assert all(it["complete"] and not it["pending"] for it in status["erasures"])

    def verify(self, *users):
        done = self.node.command("erase", "verify", *arguments(*users), "-o", "json", check=False)
        assert done.stdout, done.stderr
        [findings] = json_lines(done.stdout)
        assert done.returncode == (1 if findings["found"] or findings["problems"] else 0), done.stderr
        return findings

    def assert_not_found(self, person, views=("spend", "pairs")):
        keys = [{"user_id": person, "merchant_id": it} for it in MERCHANTS]
        for node in running(self.nodes):
            for view in views:
                assert values(node, view, keys) == [NOT_FOUND] * len(keys), view

    def assert_nothing_stored(self, person):
        self.await_completion()
        findings = self.verify(person)
        left = findings["found"] + findings["mentions"] + findings["problems"] + self.search(person)
        assert not left, str(left)
        for node in self.nodes:
            assert not [line for line in (node.log() + node.http("/metrics")[1]).splitlines() if person in line]

    def assert_erased(self, person, others):
        """`others` is the result of `of_others` before the erasure."""
        self.assert_nothing_stored(person)
        self.assert_not_found(person)
        assert self.of_others() == others
        expected = [NOT_FOUND, *others["spend"][:TRAINED_USERS]]
        assert self.trained("spend", person, *self.users[:TRAINED_USERS]) == expected
        featuregrid("snapshot", "verify", "--store", self.store)
