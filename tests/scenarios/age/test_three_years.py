"""A store that is three years old serves the same values as one that is a month old, for about as many requests."""

import contextlib
from collections import Counter

import pytest

from aged_store import AgedStore
from clusters import Cluster, balanced
from past_payments import RECENT, PastPayments, iso, view, write_history
from servers import WAIT, featuregrid, json_lines, until
from slow_s3 import distinct, round_trips

WEEK = RECENT | {"spend": {"sum": "amount", "window": "7d"}}


class MeasuredCluster:
    """Two nodes with a month of event history and an import before it. `costs` has the requests of each operation."""

    def __init__(self, payments, kafka, store):
        self.payments = payments
        self.servers = payments.servers
        self.store = store
        self.costs = {}

        file = payments.file({"spending": view(RECENT)})
        flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 8, "--memory-limit", "1GiB"]
        self.cluster = Cluster(self.servers, "--definitions", file, *flags, size=2)
        self.node = self.cluster[0]
        balanced(self.cluster)
        write_history(self.cluster)
        self.import_days(40, 32)
        for change in (payments.file({"spending": view(RECENT), "sales": view(RECENT, "merchant")}), file):
            self.node.command("apply", change, "--from-now", "--yes", *WAIT)
        for node in self.cluster:
            node.stop()

    def import_days(self, first, end, *flags):
        start, until_time = self.payments.ago(first), self.payments.ago(end)
        file = self.servers.write_lines("export.jsonl", self.payments.between(start, until_time))
        self.node.command("import", "payments", file, "--until", iso(until_time), "--yes", *flags, *WAIT)

    def start(self):
        """Returns the round trips of the first node. Polls and lease renewals repeat with time, so they count once."""
        with self.store.s3.lockstep(longest_ms=5000, holds_repeats=False) as requests:
            start_slowly(self.node)
        start_slowly(self.cluster[1])
        self.cluster.complete()
        balanced(self.cluster)
        # A deletion that times out on a busy machine is repeated by the next collection, ten minutes later.
        until("the old leases are deleted", lambda: len(self.store.keys("lease/")) <= 4, seconds=1500)
        return round_trips(distinct(requests))

    @contextlib.contextmanager
    def measuring(self, operation, reads_control_log=False):
        since = self.store.s3.mark()
        yield
        requests = self.store.s3.requests(since=since)
        if reads_control_log:
            entries = [request for request in requests if "/control/" in request.key and request.status == 200]
            assert len(entries) < 1.5 * len(self.store.keys("control/"))
            requests = [request for request in requests if "/control/" not in request.key]
        self.costs[operation] = Counter((request.kind, request.key.split("/")[1]) for request in distinct(requests))

    def operate(self):
        """Returns the values that the operations have produced."""
        payments, node = self.payments, self.node
        with self.measuring("takeover"):
            self.cluster[1].kill()
            self.cluster.taken_over()

        week = payments.file({"spending": view(WEEK)})
        with self.measuring("apply"):
            node.command("apply", week, "--yes", *WAIT)

        rows = [{"user": f"k{key}", "as_of": iso(payments.ago(1 + key % 7))} for key in range(100)]
        spine, output = self.servers.write_lines("spine.jsonl", rows), self.servers.path("training.jsonl")
        with self.measuring("training-set", reads_control_log=True):
            featuregrid("training-set", week, "--events", self.store.url, "--spine", spine, "-o", output)

        with self.measuring("import"):
            self.import_days(32, 30, "--append")

        key = f"user={payments.events[-1]['user']}"
        with self.measuring("explain"):
            explained = node.json("explain", "spending:spend", key, "--as-of", iso(payments.as_of), "--events")[-1]

        with self.measuring("split"):
            node.command("ranges", "split", "--to", 16, *WAIT)

        assert payments.differing([node], week) == 0
        node.stop()
        return json_lines(output.read_text()), explained["events"]


def start_slowly(node):
    """An unoptimized build on a busy machine needs minutes for 25,000 requests."""
    node.start()
    until("the node is ready", lambda: not node.is_alive() or node.http("/readyz")[0] == 200, seconds=1200)
    node.ready()


@pytest.mark.timeout(3600, func_only=True)
def test_three_years_cost_at_most_twice_the_requests_of_a_month(servers, kafka, report):
    s3 = servers.slow_s3(in_memory=True)
    payments = PastPayments(servers, 2000, days=40)
    payments.topic(kafka, payments.between(payments.ago(30)), batch_days=1)

    young = MeasuredCluster(payments, kafka, AgedStore(s3, "young"))
    young.start()
    training_set, events = young.operate()
    assert events and any(row["features"]["spend"] for row in training_set)

    old = MeasuredCluster(payments, kafka, AgedStore(s3, "old"))
    old.store.add_control_entries(10_000, cycle=2)
    old.store.add_leases(5000)
    s3.add_history("old/history/source=payments", 30_000_000, days_ago=45, partitions=range(100, 196))
    start = old.start()
    assert old.operate() == (training_set, events)

    report(start=start, **{name: f"{young.costs[name].total()}/{cost.total()}" for name, cost in old.costs.items()})
    assert start <= 500
    for name, cost in old.costs.items():
        assert cost.total() <= 2 * young.costs[name].total(), f"{name}: {cost} against {young.costs[name]}"
