"""Median milliseconds of a read of 50 users x 60 features in 20 views: the client, the Feast plugin, Feast with Redis, and Redis alone."""

import argparse
import json
import statistics
import struct
import time
from datetime import datetime, timezone

import pandas as pd
from featuregrid.feast import objects
from python_feast_repository import PATIENCE, online_store, repository, start_redis
from servers import Servers

import featuregrid as fg

OPERATORS = {"count": True, "sum": "amount", "mean": "amount"}
VIEWS = {f"view_{n}": {f"{name}_{n}": {name: value, "window": f"{n + 1}h"} for name, value in OPERATORS.items()} for n in range(20)}
NAMES = [name for features in VIEWS.values() for name in features]
FIELDS = {"user_id": "user_id", "amount": {"path": "amount", "type": "decimal(2)"}}
DEFINITIONS = {
    "project": "shop",
    "entities": {"user": {"join_keys": ["user_id"]}},
    "sources": {"payments": {"kafka": {"topic": "payments"}, "format": "json", "fields": FIELDS, "event_timestamp": "ts"}},
    "feature_views": {name: {"entity": "user", "source": "payments", "features": features} for name, features in VIEWS.items()},
    "feature_services": {"model": list(VIEWS)},
}
BLOB = struct.Struct("qdd" * len(VIEWS))
READS_PER_ROUND = 10


def readers(servers, user_count):
    """Functions that read the same values."""
    users = [f"u{number}" for number in range(user_count)]
    rows = [{"user_id": user} for user in users]
    node = servers.node("--definitions", servers.write("definitions.yaml", json.dumps(DEFINITIONS))).ready()
    grid = servers.enter_context(fg.Client(node.address, timeout=PATIENCE))
    for number, user in enumerate(users * 2):
        grid.push("payments", {"user_id": user, "amount": number + 0.25, "ts": datetime.now(timezone.utc)})
    values = grid.get("model", rows).to_dicts()

    settings, redis = start_redis(servers)
    redis.mset({user: BLOB.pack(*(row[name] for name in NAMES)) for user, row in zip(users, values)})
    with_redis = repository(servers, objects(grid).values(), online_store=settings)
    frame = pd.DataFrame(values).assign(user_id=users, event_timestamp=datetime.now(timezone.utc))
    for view, features in VIEWS.items():
        with_redis.write_to_online_store(view, frame[["user_id", "event_timestamp", *features]])
    with_plugin = repository(servers, objects(grid).values(), online_store=online_store(node.address))
    service = with_plugin.get_feature_service("model")

    reads = {
        "client": lambda: grid.get("model", rows).to_dicts(),
        "redis": lambda: [dict(zip(NAMES, BLOB.unpack(blob))) for blob in redis.mget(users)],
        "plugin": lambda: with_plugin.get_online_features(service, rows),
        "feast_redis": lambda: with_redis.get_online_features(service, rows),
    }
    for name, read in reads.items():
        reply = read()
        assert (reply if isinstance(reply, list) else reply.to_df()[NAMES].to_dict("records")) == values, f"{name} reads other values"
    return reads


def main(arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--program")
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--users", type=int, default=50)
    options = parser.parse_args(arguments)
    rounds = options.rounds
    with Servers() as servers:
        reads = readers(servers, options.users)
        seconds = {name: [] for name in reads}
        # The readers take turns, so that a change of the machine's load affects all of them.
        for _ in range(rounds):
            for name, read in reads.items():
                # Feast caches resolved names for one registry, and the previous reader may have used the other.
                read()
                for _ in range(READS_PER_ROUND):
                    start = time.perf_counter()
                    read()
                    seconds[name].append(time.perf_counter() - start)
    return {name: round(statistics.median(times) * 1000, 3) for name, times in seconds.items()} | {"reads": rounds * READS_PER_ROUND}
