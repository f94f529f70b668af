"""The comparisons of what the sinks have delivered with the model."""

import json
from collections import Counter

from ..deployment import until
from ..model import USERS
from ..world import require


def check_deliveries(world):
    if not world.model.definitions.deliveries:
        return
    deployment, records = world.deployment, world.model.counting()
    world.catch_up()

    def sent():
        values = (json.loads(record.value()) for record in deployment.feed.records())
        return Counter((it["user"], it["amount"]) for it in values)

    # Band: a replayed event may be too old for a sink to evaluate, and is then counted as skipped.
    replayed = {it.event for it in world.model.records if it.is_replayed}
    allowed = Counter((it.event.user, it.event.amount) for it in records)
    # Band: a restore to before a split cannot use the positions of the parts.
    allowed += Counter((event.user, event.amount) for event in world.repeatable)
    due = Counter((it.event.user, it.event.amount) for it in records if it.event not in replayed)
    until("the topic has each event", lambda: not due - sent())
    require(not (extra := sent() - allowed), "sink: repeated record", extra)
    world.counts["record of an exactly-once sink"] += due.total()

    for user in USERS:
        own = [it.event for it in records if it.event.user == user]
        # Band: such an event reaches Redis with the next one of its user.
        if own and own[-1] not in replayed:
            total = str(sum(event.amount for event in own))
            until(f"Redis has {total} for {user}", lambda: deployment.redis("GET", f"{user}:total") == total)
            world.counts["value in Redis"] += 1
