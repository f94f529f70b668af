"""What a user does to whole sources. All of it needs Kafka."""

import json
from dataclasses import replace

from kafka_topics import Topic
from servers import WAIT

from ..clicks.definitions import CLICKS, VISITOR, ClickSource
from ..clicks.model import Click
from ..definitions import SOURCE
from ..deployment import iso
from ..world import require, said
from .action import ViewAction, choice
from .changes import apply, finish, require_success
from .events import OnTime

PARTITIONS = 2


def new_topic(world):
    return Topic(world.deployment.kafka, PARTITIONS, {"retention.ms": "-1"})


def click_topic(world):
    world.click_topic = world.click_topic or new_topic(world)
    return world.click_topic


def partition_of(click):
    return sum(click.visitor.encode()) % PARTITIONS


def produce(world, clicks):
    def record(click):
        value = {"number": click.number, VISITOR: click.visitor, "sent": iso(click.sent), "seen": iso(click.seen)}
        place = {"partition": partition_of(click), "timestamp": click.sent * 1000}
        return {"key": click.visitor, "value": json.dumps(value)} | place

    world.deployment.note("#", "clicks of", *(it.visitor for it in clicks))
    click_topic(world).produce(map(record, clicks))


def send_clicks(world, count):
    visitors, model = world.clicks.visitors, world.model
    clicks = [Click(model.next_number(), visitors[it % len(visitors)], model.now - 1) for it in range(count)]
    produce(world, clicks)
    world.clicks.in_topic += clicks
    return clicks


def apply_clicks(world, source, *flags):
    apply(world, replace(world.model.definitions, clicks=source), *flags)


def declared(world):
    """The source of clicks, which is added first if the definitions lack it."""
    if not world.model.definitions.clicks:
        apply_clicks(world, ClickSource(click_topic(world).name))
        world.clicks.declare()
    return world.model.definitions.clicks


def succeed(world, *arguments):
    """Unlike `World.command`, it does not wait for the end of the topics, which a stopped source never reaches."""
    require_success(world.deployment.command(*arguments), " ".join(arguments[:2]))


class SendClicks(ViewAction):
    """The producers continue whether or not the source is declared."""

    weight = 3
    count: int = choice(3, 1, 4)

    def run(self, world):
        world.clicks.counted += send_clicks(world, self.count)


class AddClicks(ViewAction):
    def run(self, world):
        declared(world)


class RemoveClicks(ViewAction):
    purge: bool = choice(False, True)

    def run(self, world):
        declared(world)
        file = world.deployment.write("without.yaml", world.text(replace(world.model.definitions, clicks=None)))
        if not world.await_recovery:
            done = world.command("apply", file)
            require(done.returncode == 1 and "--remove-source" in done.stderr, "remove: refusal is missing", said(done))
        apply_clicks(world, None, "--remove-source", CLICKS)
        if self.purge:
            require_success(world.command("sources", "purge", CLICKS, "--yes"), "sources purge")


class ReplaceClicks(ViewAction):
    """The source takes the other time of its clicks."""

    weight = 3

    def run(self, world):
        clicks, source = world.clicks, declared(world)
        corrected = replace(source, timestamp="seen" if source.timestamp == "sent" else "sent")
        definitions = replace(world.model.definitions, clicks=corrected)
        file = world.deployment.write("corrected.yaml", world.text(definitions))
        arguments = ["apply", file, "--replace", CLICKS, "-o", "json"]
        done = world.command(*arguments)
        may_lose = clicks.has_topic_deleted or clicks.lost or clicks.beyond_topic()
        if done.returncode == 1 and "--allow-gap" in done.stderr and may_lose:
            world.counts["replacement with a gap"] += 1
            done = world.command(*arguments, "--allow-gap")
        require_success(done, "replace")
        finish(world, done, lambda: world.activate(definitions))
        clicks.replace()


class MoveClicks(ViewAction):
    """The source stops, more clicks arrive, and it resumes.

    Meanwhile its topic stays the `same`, is copied to a `mirror` with other offsets, gives way to a `successor` with
    only the new clicks, or has `expired` with them.
    """

    weight = 4
    to: str = choice("same", "mirror", "mirror", "successor", "expired")
    count: int = choice(2, 0, 3)
    restart: bool = choice(False, False, True)

    def run(self, world):
        clicks, source = world.clicks, declared(world)
        world.catch_up()
        succeed(world, "sources", "stop", CLICKS)
        if self.to in ("mirror", "successor"):
            self.change_topic(world, source)
        sent = send_clicks(world, self.count)
        if self.restart:
            world.restart(kill=True)
        world.counts[f"resume on the {self.to} topic"] += 1
        if self.to == "expired":
            self.resume_after_retention(world, sent)
            return
        flags = {"successor": ["--complete"], "mirror": ["--trust-mirror"]}.get(self.to, [])
        done = world.deployment.command("sources", "resume", CLICKS, *flags)
        # Band: a mirror cannot be recognized in a partition whose last record the old topic lacked.
        read = {partition_of(it) for it in clicks.in_topic if it in clicks.counted}
        if done.returncode == 1 and self.to == "mirror" and len(read) < PARTITIONS:
            done = world.deployment.command("sources", "resume", CLICKS, "--allow-gap")
            clicks.may_be_flagged = True
        require_success(done, "sources resume")
        clicks.counted += sent

    def change_topic(self, world, source):
        clicks = world.clicks
        world.click_topic = topic = new_topic(world)
        clicks.has_topic_deleted = self.to == "mirror"
        if self.to == "mirror":
            topic.produce({"value": "{}", "partition": it % PARTITIONS} for it in range(7))
            topic.delete_records(1)
            produce(world, clicks.in_topic)
            clicks.passed = list(clicks.in_topic)
        else:
            clicks.in_topic = []
        definitions = replace(world.model.definitions, clicks=replace(source, topic=topic.name))
        succeed(world, "apply", str(world.deployment.write("moved.yaml", world.text(definitions))), *WAIT)
        world.activate(definitions)

    def resume_after_retention(self, world, sent):
        clicks = world.clicks
        world.click_topic.delete_records(1)
        clicks.has_topic_deleted, clicks.in_topic = True, []
        if sent:
            done = world.deployment.command("sources", "resume", CLICKS)
            require(done.returncode == 1 and "--allow-gap" in done.stderr, "resume: refusal is missing", said(done))
            clicks.lost += sent
            clicks.may_be_flagged = True
        succeed(world, "sources", "resume", CLICKS, *["--allow-gap"] * bool(sent))


class StopPayments(ViewAction):
    """Events arrive while their source is stopped. All other checks then compare what it has made of them."""

    restart: bool = choice(False, True)

    def run(self, world):
        world.catch_up()
        succeed(world, "sources", "stop", SOURCE)
        OnTime(count=2).run(world)
        if self.restart:
            world.restart(kill=True)
        succeed(world, "sources", "resume", SOURCE)


class EraseVisitor(ViewAction):
    weight = 2
    which: int = choice(0, 1, 2)
    waits: bool = choice(False, True)

    def prepare(self, world):
        world.deployment.settings["--garbage-age"] = "5s"
        world.file.sink_files_every = "1s"

    def run(self, world):
        declared(world)
        require_success(world.command("erase", f"{VISITOR}={world.clicks.visitors[self.which]}"), "erase")
        world.clicks.erase(self.which)
        if self.waits:
            succeed(world, "erase", "status", *WAIT)
