"""Reads at a steady rate, and compares each reply with the model."""

import json
import queue
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from random import Random

from model import JOIN_KEYS, SECOND, STALENESS_MAX, Model, Reply, now
from python_package import import_package
from traffic import CATEGORIES, CUSTOMERS, FORMER_USERS, LIVE_SESSIONS, Traffic

READS_PER_SECOND = 50
# The default of the Python client.
TIMEOUT_SECONDS = 1
EXAMPLES_MAX = 20


def micros(time: datetime) -> int:
    return (time - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1)


def reply_of(view: str, key: str, row) -> Reply:
    (spine,) = row.spine()
    offsets = next(iter(json.loads(spine["tokens"])[view]["offsets"].values()))
    flagged = {name for name, flags in row.flags.items() if flags}
    offsets = {int(partition): offset for partition, offset in offsets.items()}
    return Reply(view, key, dict(row), flagged, micros(row.as_of), offsets, spine["control_index"])


class Comparison:
    """The counts of compared values, with examples of those that differ."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.equal: Counter[str] = Counter()
        self.flagged: Counter[str] = Counter()
        self.wrong = 0
        self.examples: list[str] = []

    def add(self, reply: Reply, origin: str = "", candidates: list[dict] | None = None) -> None:
        origin = origin or reply.view
        candidates = candidates or self.model.candidates(reply)
        unflagged = reply.values.keys() - reply.flagged
        self.flagged[origin] += len(reply.flagged)
        if any(all(values[name] == reply.values[name] for name in unflagged) for values in candidates):
            self.equal[origin] += len(unflagged)
            return

        self.wrong += 1
        if len(self.examples) < EXAMPLES_MAX:
            self.examples.append(f"{origin}: {reply}, instead of {candidates}")
            print(f"wrong value in {self.examples[-1]}", flush=True)


class SteadyReads:
    """Reads start on schedule even while earlier ones wait, so an outage fails as many reads as were due."""

    def __init__(self, addresses: list[str], traffic: Traffic, comparison: Comparison) -> None:
        self.client = import_package().Client(addresses, timeout=TIMEOUT_SECONDS)
        self.traffic = traffic
        self.comparison = comparison
        self.outcomes: queue.SimpleQueue[Reply | Exception] = queue.SimpleQueue()
        self.total = 0
        self.failures: Counter[str] = Counter()
        self.staleness_max = 0

    def run(self, stopped: threading.Event) -> None:
        random, due = Random(2), now()
        with ThreadPoolExecutor(2 * READS_PER_SECOND * TIMEOUT_SECONDS) as pool:
            while not stopped.wait(max(0, due - now()) / SECOND):
                due += SECOND // READS_PER_SECOND
                pool.submit(self.read, *self.any_entity(random))

    def any_entity(self, random: Random) -> tuple[str, str]:
        # Some of these sessions have ended, and some have expired.
        session = self.traffic.session_count - random.randrange(15 * LIVE_SESSIONS)
        entities = [
            *[("spend", self.traffic.any_user(random))] * 4,
            ("spend", f"former-{random.randrange(FORMER_USERS)}"),
            *[("sessions", f"session-{session}")] * 2,
            ("categories", f"category-{random.randrange(CATEGORIES)}"),
            *[("bought", f"customer-{random.randrange(CUSTOMERS)}")] * 2,
        ]
        return random.choice(entities)

    def read(self, view: str, key: str) -> None:
        try:
            self.outcomes.put(reply_of(view, key, self.client.get(view, {JOIN_KEYS[view]: key})))
        except Exception as error:
            error.add_note(view)
            self.outcomes.put(error)

    def compare(self) -> None:
        """Call this only between the operator's actions, when the model knows all changes."""
        for _ in range(self.outcomes.qsize()):
            outcome = self.outcomes.get()
            self.total += 1
            if isinstance(outcome, Exception):
                self.failures[f"{outcome.__notes__[-1]}: {type(outcome).__name__}: {str(outcome)[:160]}"] += 1
                continue

            staleness = self.comparison.model.staleness(outcome)
            self.staleness_max = max(self.staleness_max, staleness)
            if staleness > STALENESS_MAX:
                self.failures[f"{outcome.view}: the state is too old"] += 1
            self.comparison.add(outcome)
