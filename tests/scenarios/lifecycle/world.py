"""A deployment beside its model, and the faults that tell them apart."""

import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import grpc

from python_package import import_package

from .checkouts.definitions import PRICED
from .checkouts.model import Checkouts
from .clicks.model import Clicks
from .definitions import HOUR, USER
from .deployment import FIRST_RANGES, REPAIR, until
from .lookups.definitions import DERIVED
from .lookups.model import Lookups
from .model import Model
from .orders.model import Orders
from .tables.definitions import KEY
from .tables.sources import TableSources


class Fault(AssertionError):
    """The program has broken the rule with this short name."""

    def __init__(self, rule, details):
        super().__init__(f"{rule}: {details}")
        self.rule = rule
        self.details = details


def require(condition, rule, details):
    if not condition:
        raise Fault(rule, details)


def said(done):
    return f"exit code {done.returncode}: {done.stdout[-1500:]}{done.stderr[-1500:]}".strip()


@dataclass(frozen=True)
class Backfill:
    """One that was begun with --detach. `commit` tells the model of its switch."""

    index: int
    commit: Callable
    is_import: bool


class World:
    def __init__(self, deployment, ignored):
        self.ignored = ignored
        self.deployment = deployment
        self.model = Model(now=deployment.first_day + HOUR)
        self.tables = TableSources(deployment)
        self.lookups = Lookups()
        self.orders = Orders()
        self.checkouts = Checkouts()
        self.clicks = Clicks()
        self.click_topic = None
        self.backups = []
        self.counts = Counter()
        self.replies = []
        # The objects that the janitor may delete by their age.
        self.aged_objects = set()
        self.backfill = None
        # While a node is being killed, a command may fail, and the user repeats it when this function has returned.
        self.await_recovery = None
        # All definitions that have been in force, and how many of them had ended before the last start.
        self.versions = [self.model.definitions]
        self.versions_before_start = 0
        self.file = self.started_with = self.model.definitions
        # Band: a start may or may not apply these, because it is unknown when the last one was.
        self.doubtful_files = []
        self.history_ends = {}
        self.ranges = FIRST_RANGES
        # The events that a sink may have sent again, once for each restore that has lost a split.
        self.repeatable = []

    def expect(self, condition, rule, details):
        """Like `require`, for a fault after which the sequence can continue if its rule is ignored."""
        require(condition or self.ignores(rule), rule, details)

    def ignores(self, rule):
        return rule.startswith(tuple(self.ignored))

    def text(self, definitions=None):
        return (definitions or self.model.definitions).text(self.deployment.topic)

    def write_file(self, definitions):
        """Replaces the file with which the nodes start."""
        self.file = definitions
        self.deployment.file.write_text(self.text(definitions))

    def activate(self, definitions, filled=0, is_refill=False, **options):
        self.model.apply(definitions, **options)
        self.tables.apply(definitions.tables)
        self.orders.apply(definitions.order_views, self.deployment.now())
        self.checkouts.apply(definitions)
        if is_refill:
            self.lookups.refill()
        self.lookups.follow(self.model, self.tables, filled)
        self.versions.append(definitions)

    def add_import(self, export, arrival):
        self.model.add_import(export, arrival)
        self.lookups.may_fill()
        self.lookups.may_rebuild()

    def erase(self, join_key, value, time):
        with self.lookups.erasing(self.model, (join_key, value)):
            self.model.erase(join_key, value, time)
        if join_key == KEY:
            self.tables.erase(value)
        elif join_key != USER:
            self.orders.erase(join_key, value)

    def has_started(self):
        """All nodes have. They apply a file that was edited since their last start, and not in force meanwhile."""
        is_applied = self.file != self.started_with and self.file not in self.versions[self.versions_before_start :]
        if (backfill := self.deployment.call("GetStatus").backfill).state == "running":
            self.deployment.await_backfill(backfill.control_index)
        if self.file in self.doubtful_files and self.file != self.model.definitions:
            is_applied = self.deployment.call("GetDefinitions").versions[-1].text == self.text(self.file)
        if is_applied:
            self.counts["start that applies its file"] += 1
            self.activate(self.file)
        self.started_with, self.versions_before_start, self.doubtful_files = self.file, len(self.versions) - 1, []

    def has_started_during_a_change(self, versions):
        """A node has, at some time since there were this many versions. Its file had been in force before."""
        self.settle()
        if self.deployment.size > 1:
            self.doubtful_files += [self.started_with, self.file, *self.versions[self.versions_before_start : -1]]
        else:
            self.doubtful_files = self.versions[versions - 1 : -1]
            self.started_with, self.versions_before_start = self.file, len(self.versions) - 1

    def restart(self, kill=False):
        self.deployment.stop(kill, everywhere=True)
        self.deployment.start()
        self.has_started()

    def command(self, *arguments):
        self.catch_up()
        done = self.deployment.command(*arguments)
        if done.returncode and self.await_recovery:
            self.await_recovery()
            done = self.deployment.command(*arguments)
        require("panicked" not in done.stderr, "panic", said(done))
        return done

    def despite_crash(self, call):
        """For a call that is safe to repeat."""
        try:
            return call()
        except (grpc.RpcError, import_package().Error):
            if not self.await_recovery:
                raise
        self.await_recovery()
        return call()

    def push_row(self, source, key, text):
        """Without a text, it is a tombstone."""

        def push():
            client = self.deployment.client
            client.push(source, text.encode(), key=key) if text else client.delete_row(source, key)

        self.deployment.note("featuregrid", "push", source, text or "--delete", *(["--key", key] if key else []))
        self.despite_crash(push)

    def catch_up(self):
        """Waits until the node has read what was produced to Kafka. A push has waited by itself."""
        if self.deployment.kafka:
            self.despite_crash(lambda: self.deployment.call("GetDigest", at_log_end=True))

    def settle(self):
        """Waits for the end of the detached backfill, and returns that end."""
        backfill, self.backfill = self.backfill, None
        if not backfill:
            return None
        if self.await_recovery:
            self.await_recovery()
        end = self.deployment.await_backfill(backfill.index)
        require(end != "failed", "backfill fails", self.deployment.call("GetBackfill").failure)
        self.model.importing = None
        if end == "switched":
            backfill.commit()
        return end

    def derived_summary(self, name=DERIVED):
        """When the derived log has all records of its parent."""
        self.deployment.call("GetDigest", at_log_end=True)
        return next(it.derived for it in self.deployment.call("ListTables").tables if it.name == name)

    def derived_sources(self):
        return [DERIVED] * bool(self.lookups) + [PRICED] * bool(self.checkouts.lookups)

    def derived_summaries(self):
        return map(self.derived_summary, self.derived_sources())

    def await_completion(self):
        """The events that have arrived during a change are repaired after it, also while repairs are off."""
        until(
            "a repair has completed the change", lambda: not any(it.completes_change for it in self.derived_summaries())
        )

    @contextlib.contextmanager
    def repairing(self):
        """The nodes that start in the block repair lookups. It ends when none needs that."""
        self.deployment.settings[REPAIR] = "1s"
        yield
        until("the lookups are repaired", lambda: not any(it.needs_repair for it in self.derived_summaries()))
        self.lookups.may_rebuild()
        self.deployment.settings[REPAIR] = "off"

    def write_history(self):
        if self.history_ends != (ends := self.model.ends()) or not self.replies:
            self.catch_up()
            self.deployment.write_history()
            self.history_ends = ends
