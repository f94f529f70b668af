"""Whole replies equal those of the last release, and the package reads the same from both."""

import json
import random
import time
from datetime import UTC, datetime

import numpy as np

from raw_reads import entities, reader
from servers import PATIENCE_SECONDS, PROGRAM, PUSH

MORE = """      mean: { mean: amount, where: amount > 50, window: 5m }
      large: { any: amount > 90, window: 1h }
      recent: { last_n: amount, n: 3, window: 1h }
      fading: { decayed_sum: amount, half_life: 10m }
      visit: { count: true, window: session 2m }
joined_views:
  pair:
    request: { other: text }
    joins: { own: spend, friend: { view: spend, key: { user_id: request.other } } }
    derived: { both: own.total_1h + friend.total_1h }
"""
USERS = [f"u{number}" for number in range(12)]


def test_replies_are_those_of_the_last_release(servers, released, package):
    draw, now = random.Random(1), int(time.time())
    flags = ["--definitions", servers.write("definitions.yaml", PUSH.read_text() + MORE), "--ranges", 4]
    nodes = [servers.node(*flags, "--console", "off", program=it, level=4).ready() for it in (released, PROGRAM)]
    clients = [package.Client(it.address, timeout=PATIENCE_SECONDS) for it in nodes]
    for number in range(300):
        event = {"id": number, "user_id": draw.choice(USERS[:9]), "amount": draw.randrange(10_000) / 100}
        event["ts"] = (now - 3000 + 10 * number) * 1000
        old, new = (it.push("payments", json.dumps(event), features="spend") for it in clients)
        assert (old.before, old.after, old.token) == (new.before, new.after, new.token)
    for node in nodes:
        node.digest()
    names = ["spend", "pair", *(f"spend:{name}" for name in new.after)]
    readers = [reader(it.address) for it in nodes]
    for _ in range(300):
        users, features = draw.choices(USERS, k=draw.choice([1, 2, 40])), draw.choices(names, k=draw.randint(1, 4))
        at = now - draw.choice([0, 0, 100, 100_000])
        fields = draw.choice([{"entities": entities(users)}, {"keys": [{"name": "user_id", "values": users}]}])
        if "pair" in features:
            fields["request"] = [{"name": "other", "texts": {"values": users[::-1]}, "nulls": [0]}]
        old, new = (read(features=features, as_of_micros=at * 10**6, **fields) for read in readers)
        for view in (*old.views, *new.views):
            view.staleness_micros[:] = [min(it, 1) for it in view.staleness_micros]
        assert old == new

        rows = [{"user_id": user} for user in users]
        old, new = (it.get(features, rows, as_of=datetime.fromtimestamp(at, UTC)) for it in clients)
        if not {"spend", "spend:recent"} & set(features):
            np.testing.assert_array_equal(old.to_numpy(), new.to_numpy())
        assert (old.to_dicts(), old.status, old.spine()) == (new.to_dicts(), new.status, new.spine())
        assert [it.flags for it in old] == [it.flags for it in new]
