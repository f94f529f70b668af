"""What the operator does during the run. Node 0 is never restarted after its upgrade, so a leak shows there."""

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from random import Random

import yaml

from clusters import Cluster
from model import DAY, SECOND, Change, Event, Model, now
from servers import PROGRAM, featuregrid
from traffic import FORMER_USERS, MERCHANTS, Traffic

DEFINITIONS = Path(__file__).with_name("definitions.yaml")
IMPORTED_EVENTS = 20_000
USERS_PER_ERASURE = FORMER_USERS // 4


class Operator:
    def __init__(self, cluster: Cluster, store: str, model: Model) -> None:
        self.cluster = cluster
        self.store = store
        self.model = model
        self.definitions = yaml.safe_load(DEFINITIONS.read_text())

    def schedule(self) -> list[Callable[[], None]]:
        """The actions that raise the use of resources for good come first, so that the second half can level off."""
        first_half = [self.upgrade, self.apply, self.split, self.import_events, self.replace_source, self.erase]
        return [*first_half, self.back_up, self.restart, self.kill, self.erase, self.back_up, self.kill]

    def upgrade(self) -> None:
        for node in self.cluster:
            self.cluster.restart(node, PROGRAM)
        self.command("upgrade")

    def apply(self) -> None:
        self.definitions["feature_views"]["spend"]["features"]["max_7d"] = {"max": "amount", "window": "7d"}
        self.apply_definitions()

    def split(self) -> None:
        self.command("ranges", "split", "--to", 2 * len(self.cluster[0].json("ranges")))

    def import_events(self) -> None:
        random, rows, events = Random(3), [], defaultdict(list)
        until_time = now() // DAY * DAY - DAY
        for number in range(IMPORTED_EVENTS):
            user, amount = Traffic.any_user(random), random.randrange(1, 5000)
            time = until_time - random.randrange(1, 10 * DAY // SECOND) * SECOND
            events[user].append(Event(time, amount, 0, 0))
            row = {"user_id": user, "merchant_id": f"merchant-{number % MERCHANTS}", "amount": amount}
            rows.append(row | {"id": -1 - number, "ts": time // 1000})

        file = self.cluster.servers.write_lines("past.jsonl", rows)
        with self.change() as changes:
            cut_over = datetime.fromtimestamp(until_time // SECOND, UTC).isoformat()
            self.command("import", "payments", file, "--until", cut_over, "--complete")
        self.model.imports.append((changes[0], events))

    def replace_source(self) -> None:
        self.definitions["sources"]["clicks"]["allowed_lateness"] = "1m"
        self.apply_definitions("--replace", "clicks")

    def erase(self) -> None:
        first = len(self.model.erasures)
        users = [f"former-{number}" for number in range(first, first + USERS_PER_ERASURE)]
        file = self.cluster.servers.write("people.csv", "\n".join(["user_id", *users]))
        with self.change() as changes:
            self.command("erase", "--file", file, "--yes")
        self.model.erasures |= dict.fromkeys(users, changes[0])

    def back_up(self) -> None:
        featuregrid("store", "copy", self.store, f"{self.store}-backup")

    def restart(self) -> None:
        self.cluster.restart(self.cluster[1])

    def kill(self) -> None:
        node = self.cluster[2]
        node.kill()
        self.cluster.taken_over()
        node.start()
        self.cluster.complete()

    def command(self, *arguments) -> None:
        self.cluster[0].command(*arguments, input="")

    def apply_definitions(self, *flags: str) -> None:
        file = self.cluster.servers.write("definitions.yaml", yaml.safe_dump(self.definitions, sort_keys=False))
        self.command("apply", file, *flags)

    @contextlib.contextmanager
    def change(self) -> Iterator[list[Change]]:
        """Yields a list that contains the change after the block."""
        changes: list[Change] = []
        before = self.control_index()
        yield changes
        changes.append(Change(before, self.control_index()))

    def control_index(self) -> int:
        return self.cluster[0].status()["control_index"]
