"""Training sets whose rows are the events themselves."""

from collections import Counter
from datetime import datetime

from ..checks import compare, flags_of, train
from ..definitions import DAY, SOURCE
from ..deployment import iso
from ..world import require
from .action import ViewAction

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
