"""Training sets whose rows are the events themselves, or those of a decision log."""

from collections import Counter
from dataclasses import replace
from datetime import datetime

import pyarrow.parquet as pq

from ..checks import check_replies, compare, flags_of, read_all_users, train
from ..definitions import DAY, DECISIONS, SERVICE, SOURCE, USER, pick
from ..deployment import iso, until
from ..model import USERS
from ..world import require
from .action import ViewAction, choice
from .changes import apply

# The window of the feature `events`, which every view has.
LABEL_SECONDS = 7 * DAY


class TrainFromEvents(ViewAction):
    """Each event that counts has one row, with the features at its time and the events of the week after it."""

    def needs(self):
        return [("training-set", "--spine-from")]

    def run(self, world):
        model = world.model
        events = [event for event, _ in model.events() if event.time < model.now]
        if not events or model.history_starts:
            return
        name, label = next(it for it in model.definitions.columns().items() if it[0].endswith("__events"))
        spine = ["--spine-from", SOURCE, "--until", iso(model.now), "--label", f"label={name.replace('__', ':')}"]
        rows, _ = train(world, "as-happened", None, flags=spine)

        times = [int(datetime.fromisoformat(row["event_timestamp"]).timestamp()) for row in rows]
        found = Counter((row["user"], time) for row, time in zip(rows, times, strict=True))
        expected = Counter((event.user, event.time) for event in events)
        require(found == expected, "spine from events: rows", f"surplus {found - expected}, lacks {expected - found}")

        for row, time in zip(rows, times, strict=True):
            user, values = row["user"], row["features"]
            for name, column in model.definitions.columns().items():
                subject = f"{name} of {user} at {iso(time)}"
                compare(
                    "spine from events", subject, values[name], flags_of(row, name), model.trained(column, user, time)
                )
            if values["label"] is not None and not flags_of(row, "label"):
                later = sum(time < it.time <= time + LABEL_SECONDS and label.takes(it, user) for it in events)
                is_right = values["label"] == later and time + LABEL_SECONDS < model.now
                require(is_right, "spine from events: label", f"{row}; the model has {later}")


class LogDecision(ViewAction):
    """A service with a decision log answers one call. All later training sets must reproduce the logged rows."""

    which: int = choice(0, 1, 2)

    def needs(self):
        return [("get", "--decision-id")]

    def run(self, world):
        definitions = world.model.definitions
        view = pick((name for name, it in definitions.views.items() if not it.is_keyless), self.which)
        # The read of an erased user would store that key again.
        if not view or any(join_key == USER for join_key, _ in world.model.erasures):
            return
        columns = {name: column for name, column in definitions.columns().items() if column.view == view}
        apply(world, replace(definitions, logged_view=view))
        world.catch_up()
        decision = f"decision-{next(world.deployment.numbers)}"
        replies = read_all_users(world, service=SERVICE, decision_id=decision)

        def logged():
            files = world.deployment.objects().glob(f"sinks/{DECISIONS}/*/*.parquet")
            rows = (row for file in files for row in pq.read_table(file, partitioning=None).to_pylist())
            found = {row["row"]: row for row in rows if row["decision_id"] == decision}
            return len(found) == len(USERS) and [found[number] for number in sorted(found)]

        rows = until("the decision is logged", logged)
        for row, reply in zip(rows, replies, strict=True):
            for name in columns:
                served = row[f"served_{name.removeprefix(f'{view}__')}"]
                require(served == reply[name], "decision log: other value", f"{name} of {row}; the reply has {reply}")
        spines = [{name: row[name] for name in ("user", "as_of", "control_index", "tokens")} for row in rows]
        check_replies(world, columns, replies, [it | {"as_of": it["as_of"].isoformat()} for it in spines])
        world.counts["logged decision"] += 1
        apply(world, definitions)
