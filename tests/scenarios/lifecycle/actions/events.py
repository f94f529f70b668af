"""Events of all kinds, and the passing of time."""

import json
from dataclasses import replace
from time import sleep

import pandas as pd

from python_package import import_package
from servers import json_lines

from ..definitions import DAY, HOUR, MINUTE, SOURCE
from ..deployment import iso, payload, until
from ..model import USERS
from ..world import Fault, require, said
from .action import Action, ViewAction, choice, has_any


def send(world, event):
    """After a failure it sends the event again, which its id makes safe."""
    deployment, model = world.deployment, world.model
    try:
        receipt = deployment.append(payload(event), event.user, model.now)
    except import_package().Error as error:
        if not world.await_recovery:
            raise
        world.await_recovery()
        receipt = deployment.append(payload(event), event.user, model.now)
        if receipt.offset > model.ends().get(receipt.partition, 0):
            require(error.outcome, "push: appended without saying so", error)
            model.append(event, receipt.partition)
    # The client repeats a push by itself.
    while world.await_recovery and receipt.offset > model.ends().get(receipt.partition, 0):
        model.append(event, receipt.partition)
    record(world, event, receipt)


def record(world, event, receipt):
    """Adds an appended event to the model, which must agree with the receipt."""
    model = world.model
    require(receipt.offset == model.ends().get(receipt.partition, 0), "push: other offset", receipt)
    fate = model.append(event, receipt.partition)
    world.counts[f"event that is {fate}"] += 1
    if receipt.is_late is not None:
        details = f"the event is {fate}, and the reply is {receipt}"
        require(receipt.is_late == (fate in ("late", "before_import")), f"push: {fate}", details)
        require(("import" in receipt.warning) == (fate == "before_import"), f"push: {fate}", details)


class OnTime(ViewAction):
    """Events of the last minutes, for one user after the other."""

    weight = 4
    count: int = choice(1, 2, 3, 4)
    user: int = choice(0, 1, 2)

    def run(self, world):
        for number in range(self.count):
            # They are out of order, and newer than any import.
            time = world.model.now - 1 - number * 7 % 11
            send(world, world.model.new_event(USERS[(self.user + number) % len(USERS)], time))


class Rest(OnTime):
    """Nothing happens until the nodes sleep and their feeds have had a keepalive. Then events arrive."""

    weight = 1

    def run(self, world):
        sleep(6)
        super().run(world)


class Late(ViewAction):
    """An event from before the newest one of its user. Whether it is late depends on its partition, and on the import."""

    weight = 2
    minutes: int = choice(180, 12, 35, 26 * 60, 5 * 24 * 60)
    user: int = choice(0, 1, 2)

    def run(self, world):
        model, user = world.model, USERS[self.user]
        newest = max((it.event.time for it in model.accepted() if it.event.user == user), default=model.now)
        send(world, model.new_event(user, newest - self.minutes * MINUTE))


class Repeat(ViewAction):
    """A producer sends an event again: the last one if its id is still known, or else a new one."""

    def run(self, world):
        model = world.model
        accepted = model.accepted()
        known = [it.event for it in accepted if model.fate(it.event, it.partition) == "duplicate"]
        if not known:
            send(world, event := model.new_event(USERS[0], model.now - 1))
            known = [event]
        send(world, known[-1])


class Invalid(ViewAction):
    """`push` refuses it. In Kafka, it becomes a dead letter."""

    flaw: str = choice("no JSON", "no time", "future")

    def run(self, world):
        model = world.model
        event = model.new_event(USERS[0], model.now - 1)
        text = {
            "no JSON": payload(event)[:-1],
            "no time": json.dumps({"id": event.id, "user": event.user, "amount": event.amount}),
            "future": payload(replace(event, time=model.now + 2 * DAY)),
        }[self.flaw]
        try:
            receipt = world.deployment.append(text, event.user, model.now)
        except import_package().InvalidRequest as error:
            require("not appended" in str(error), "push: invalid", error)
            return
        if receipt.is_late is not None:
            raise Fault("push: invalid", f"it was appended: {receipt}")
        model.append(None, receipt.partition, "invalid")


class PushMany(ViewAction):
    """`push --events` with events of one user: a new one, an older one, a repeated one and one without a time."""

    minutes: int = choice(180, 1, 26 * 60)
    user: int = choice(0, 1, 2)
    form: str = choice("jsonl", "csv")

    def run(self, world):
        deployment, model = world.deployment, world.model
        events = [model.new_event(USERS[self.user], model.now - 1 - age * MINUTE) for age in (0, self.minutes)]
        events.append(events[0])
        if deployment.kafka:
            # There, the model chooses the partition and the timestamp of each record.
            for event in events:
                send(world, event)
            return
        rows = [*(json.loads(payload(event)) for event in events), {"user": USERS[self.user]}]
        frame, file = pd.DataFrame(rows, dtype=object), deployment.folder / f"pushed.{self.form}"
        file.write_text(frame.to_csv(index=False) if self.form == "csv" else "\n".join(map(json.dumps, rows)))
        done = world.command("push", SOURCE, "--events", file, "-o", "json")
        require(done.returncode == 0, "push many", said(done))
        (report,) = json_lines(done.stdout)
        (partition,) = map(int, report["token"])
        late = sum(model.append(event, partition) in ("late", "before_import") for event in events)
        expected = {"appended": 3, "late": late, "invalid": 1, "token": {str(partition): model.ends()[partition]}}
        require(report == report | expected, "push many: counts", f"{report} in place of {expected}")


class Replay(ViewAction):
    """`dlq replay` of the late events, and of those that arrived after their import."""

    weight = 2

    @classmethod
    def is_useful_after(cls, steps):
        return has_any(steps, Late, PushMany)

    def run(self, world):
        deployment, model = world.deployment, world.model
        for reason in ("late", "before_import"):
            count = len(model.dead_letters(reason))
            has_erased = any(it.fate == reason and it.event in model.erased for it in model.records)
            world.counts["replay that meets erased dead letters"] += has_erased
            if not (count or has_erased):
                continue

            def are_stored():
                return deployment.call("ReplayDeadLetters", filter={"reason": reason}, dry_run=True).matched >= count

            until(f"{count} dead letters are stored as {reason}", are_stored)
            done = world.command("dlq", "replay", "--reason", reason, "-o", "json")
            require(done.returncode == 0 and json_lines(done.stdout)[-1]["replayed"] == count, "replay", said(done))
            if any(model.is_imported(record.event.time) for record in model.dead_letters(reason)):
                require("files" in done.stdout + done.stderr, "replay: no warning", said(done))
            world.counts[f"replay of {reason}"] += 1
            model.replay(reason)
            deployment.call("GetDigest", at_log_end=True)


class Midnight(Action):
    weight = 2
    days: int = choice(1, 1, 1, 3)

    def run(self, world):
        midnight = (world.model.now // DAY + self.days) * DAY
        world.deployment.note("#", "the day is now", iso(midnight)[:10])
        world.deployment.begin_day(midnight)
        world.model.now = midnight + HOUR
        # The end of the history must reach the new day.
        world.history_ends = None
