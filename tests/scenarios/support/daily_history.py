"""One node behind the slow S3 proxy, whose event history has one file for each day and partition."""

import json
from collections.abc import Iterable
from typing import Any

from kafka_topics import DEFINITIONS, Topic, millis
from past_payments import iso, write_history
from python_package import import_package
from servers import Node, Servers, Service, featuregrid, json_lines, until
from slow_s3 import LoggedRequest

DAY_MS = 86_400_000
WRITTEN_EVENTS = "featuregrid_history_events_total"


class DailyHistory:
    """Each file has one payment of the user `all`, and one of the user with the number of its partition."""

    def __init__(self, servers: Servers, kafka: Service, partitions: int, window: str = "lifetime") -> None:
        self.servers = servers
        self.s3 = servers.slow_s3(in_memory=True, read_ms=0, write_ms=0)
        self.url = f"{self.s3.url}/cluster"
        self.now = millis(-60)
        self.topic = Topic(kafka, partitions, {"retention.ms": "-1"})
        self.file = self.definitions(window)
        flags = ["--definitions", self.file, "--brokers", kafka.address, "--store", self.url, "--ranges", 2]
        self.node = servers.node(*flags, "--garbage-age", "5s", "--snapshot-interval", "2s").ready()

    def definitions(self, windows: str) -> Any:
        text = DEFINITIONS.format(topic=self.topic.name, more="").replace("[lifetime]", f"[{windows}]")
        return self.servers.write("definitions.yaml", text)

    def add_days(self, days_ago: Iterable[int]) -> None:
        records = []
        for time in (self.now - days * DAY_MS for days in days_ago):
            for partition in range(self.topic.partitions):
                for user in ("all", f"u{partition}"):
                    value = json.dumps({"user_id": user, "amount": 1, "ts": time})
                    records.append({"value": value, "partition": partition, "timestamp": time})
        self.topic.produce(records)
        self._write_history()

    def _write_history(self) -> None:
        """Waits for as long as the node makes progress, because thousands of files take a slow machine minutes."""
        while True:
            before = self.node.metric(WRITTEN_EVENTS)
            try:
                write_history([self.node])
                return
            except import_package().errors.DeadlineExceeded:
                if self.node.metric(WRITTEN_EVENTS) == before:
                    raise

    def files(self, folder: str = "cluster") -> list[str]:
        return self.s3.keys(f"{folder}/history/")

    def reads(self, since: int) -> list[LoggedRequest]:
        """The successful reads of history files, in any store of the bucket."""
        return [request for request in self.s3.requests("GET", "/history/", since) if request.status in (200, 206)]

    def time(self, days_ago: int = 0) -> str:
        """A time just after the payments of that day."""
        return iso((self.now - days_ago * DAY_MS) // 1000 + 1)

    def train(self, *rows: dict[str, Any], store: str | None = None, known: str = "as-happened") -> list[Any]:
        spine = self.servers.write_lines("spine.jsonl", ({"as_of": self.time()} | row for row in rows))
        output = self.servers.path("training.jsonl")
        inputs = ["--events", store or self.url, "--spine", spine, "--known", known]
        featuregrid("training-set", self.file, *inputs, "-o", output)
        rows = json_lines(output.read_text())
        return [value for row in rows for value in row["features"].values()]


def await_sweeps(node: Node, *kinds: str) -> None:
    """Waits for a whole round of each of these sweeps that begins after this call."""

    def completed(kind: str) -> float:
        return node.metric(f'featuregrid_janitor_sweeps_total{{kind="{kind}",outcome="completed"}}')

    before = {kind: completed(kind) for kind in kinds}
    until("the janitor has run", lambda: all(completed(kind) >= count + 2 for kind, count in before.items()))
