"""Produces payments, clicks, order changes and merchant updates, and records them in the model."""

import collections
import itertools
import json
import threading
import zlib
from random import Random

from confluent_kafka import Producer

from kafka_topics import Topic
from model import HOUR, SECOND, Event, Model, now

PARTITIONS = 6
USERS, FORMER_USERS, CUSTOMERS, MERCHANTS, CATEGORIES = 30_000, 200, 2_000, 200, 20
LIVE_ORDERS, LIVE_SESSIONS = 5_000, 300
TICKS_PER_SECOND = 10
# For each tick.
PAYMENTS, CLICKS, NEW_SESSIONS, ORDER_CHANGES = 10, 10, 1, 2


def category_of(merchant: int) -> str:
    return f"category-{merchant % CATEGORIES}"


class Traffic:
    def __init__(self, kafka, model: Model) -> None:
        self.model = model
        self.random = Random(1)
        topics = [Topic(kafka, PARTITIONS, name=name) for name in ("payments", "clicks", "orders", "merchants")]
        self.producer = Producer(topics[0].client | {"enable.idempotence": True})
        self.problems: list[str] = []
        self.counts: collections.Counter[str] = collections.Counter()
        # The numbers of the payments of former users, which an erasure may remove from a sink's files.
        self.former_payments: dict[str, int] = {}
        self.session_count = LIVE_SESSIONS
        self.order_ids = itertools.count(1)
        self.live_orders: list[tuple[int, str, int]] = []
        self.totals: dict[str, dict[int, int]] = collections.defaultdict(dict)

    def prefill(self) -> None:
        """Gives every long-lived key its state, so that the number of entities is constant from the start."""
        for merchant in range(MERCHANTS):
            self.update_merchant(merchant)
        self.flush()
        for _ in range(LIVE_ORDERS):
            self.create_order()

        users = [f"former-{number}" for number in range(FORMER_USERS)] + [f"user-{number}" for number in range(USERS)]
        start = now() - 2 * HOUR
        for number, user in enumerate(users):
            if number < FORMER_USERS:
                self.former_payments[user] = self.counts["payments"]
            self.pay(user, start + number * 1000)
        self.flush()

    def run(self, stopped: threading.Event) -> None:
        due = now()
        while not stopped.wait(max(0, due - now()) / SECOND):
            due += SECOND // TICKS_PER_SECOND
            for _ in range(PAYMENTS):
                self.pay(self.any_user(self.random), now())
            self.session_count += NEW_SESSIONS
            for _ in range(CLICKS):
                self.click(self.session_count - self.random.randrange(LIVE_SESSIONS))
            for _ in range(ORDER_CHANGES):
                self.change_order()
            if self.random.randrange(TICKS_PER_SECOND) == 0:
                self.update_merchant(self.random.randrange(MERCHANTS))
            self.producer.poll(0)
        self.flush()

    @staticmethod
    def any_user(random: Random) -> str:
        """A few users are busy, and most are quiet enough to be evicted."""
        return f"user-{int(USERS * random.random() ** 2)}"

    def pay(self, user: str, time: int) -> None:
        merchant = self.random.randrange(MERCHANTS)
        fields = {"user_id": user, "merchant_id": f"merchant-{merchant}"}
        self.send_event("payments", user, fields, time, [("spend", user), ("categories", category_of(merchant))])

    def click(self, number: int) -> None:
        session = f"session-{number}"
        self.send_event("clicks", session, {"session_id": session}, now(), [("sessions", session)])

    def send_event(self, topic: str, key: str, fields: dict, time: int, entities: list[tuple[str, str]]) -> None:
        """This is the topic's only producer, so the offset is known before a node can read the record."""
        partition = zlib.crc32(key.encode()) % PARTITIONS
        produced = self.model.produced[topic, partition]
        event = Event(time // 1000 * 1000, self.random.randrange(1, 1000), partition, len(produced))
        produced.append(now())
        for entity in entities:
            self.model.events[entity].append(event)

        payload = fields | {"id": self.counts[topic], "amount": event.amount, "ts": event.time // 1000}
        self.send(topic, key, payload, event.offset, partition=partition)

    def update_merchant(self, merchant: int) -> None:
        """Its category never changes, so that a lookup does not depend on the arrival of its event."""
        row = {"category": category_of(merchant), "rating": self.random.randrange(100)}
        self.send("merchants", f"merchant-{merchant}", row)

    def create_order(self) -> None:
        order = (next(self.order_ids), f"customer-{self.random.randrange(CUSTOMERS)}", now() // 1000)
        self.live_orders.append(order)
        self.write_order("c", order)

    def change_order(self) -> None:
        index = self.random.randrange(len(self.live_orders))
        if self.random.random() < 0.7:
            self.write_order("u", self.live_orders[index])
        else:
            self.write_order("d", self.live_orders.pop(index))
            self.create_order()

    def write_order(self, operation: str, order: tuple[int, str, int]) -> None:
        """Sends a change in Debezium's envelope."""
        order_id, customer, created = order
        totals, after = self.totals[customer], None
        if operation == "d":
            del totals[order_id]
        else:
            totals[order_id] = self.random.randrange(1, 1000)
            after = {"customer_id": customer, "total": totals[order_id], "created_at": created}
        self.model.orders[customer].append((now(), list(totals.values())))
        self.send("orders", json.dumps({"id": order_id}), {"op": operation, "after": after})

    def send(self, topic: str, key: str, payload: dict, offset: int | None = None, **options) -> None:
        def check(error, record) -> None:
            if error or offset not in (None, record.offset()):
                self.problems.append(f"a record for {topic} at offset {offset} got {error or record.offset()}")

        self.counts[topic] += 1
        self.producer.produce(topic, json.dumps(payload), key, on_delivery=check, **options)

    def flush(self) -> None:
        assert self.producer.flush(300) == 0 and not self.problems, self.problems[:3]
