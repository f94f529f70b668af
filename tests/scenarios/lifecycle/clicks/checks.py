"""The comparisons of the view of clicks with the model."""

from datetime import UTC, datetime

from ..checks import compare, flags_of, train
from ..deployment import iso
from .definitions import CLICK_WINDOWS, CLICKED, VISITOR


def check_clicks(world):
    if not (source := world.model.definitions.clicks):
        return
    clicks, now = world.clicks, world.model.now
    visitors = [*clicks.visitors, *clicks.erased]
    keys = [{VISITOR: it} for it in visitors]
    world.catch_up()
    world.deployment.write_history()
    served = world.deployment.client.get([CLICKED], keys, as_of=datetime.fromtimestamp(now, UTC))
    trained, _ = train(world, "as-happened", [key | {"as_of": iso(now)} for key in keys], [CLICKED])
    for visitor, reply, row in zip(visitors, served, trained, strict=True):
        for name, window in CLICK_WINDOWS.items():
            expected = clicks.expect(window, source.timestamp, visitor, now)
            subject, column = f"{name} of {visitor}", f"{CLICKED}__{name}"
            compare("clicks", subject, reply[name], reply.flags[name], expected)
            compare("clicks as happened", subject, row["features"][column], flags_of(row, column), expected)
            world.counts["flagged value of clicks" if reply.flags[name] else "unflagged value of clicks"] += 1
