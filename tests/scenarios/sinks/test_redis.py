"""Sinks that fill Redis."""

import time

from forms import sizes
from servers import peer, until
from sink_grid import BASE

USERS = 1000


@sizes("expiry_seconds", 0, soak=900)
def test_feast_reads_the_same_values_from_redis_and_from_a_node(grid, redis, expiry_seconds):
    """At first, after FLUSHALL and a resend, and in the long form when the window of five minutes has emptied."""
    sink = "trigger: change, every: 1m, features: [user_spend], redis: { connection: cache, layout: feast, ttl: 7d }"
    grid.start({"cache": sink}, settings={"connections": {"cache": {"url": f"redis://{redis.address}"}}})

    def compare():
        return peer("feast_stores", f"http://{grid.nodes[0].feast}", redis.address, USERS)[-1]

    for number in range(3 * USERS):
        grid.pay(f"u{number % USERS}")
    grid.delivered("cache")
    assert compare() == {"users": USERS, "differing": 0, "first_count_5m": 3}
    assert redis("FLUSHALL") == "OK" and redis("DBSIZE") == "0"
    grid.nodes[1].command("sinks", "resend", "cache")
    assert redis("DBSIZE") == str(USERS) and compare()["differing"] == 0
    if expiry_seconds:
        time.sleep(300)
        empty = {"users": USERS, "differing": 0, "first_count_5m": 0}
        until("the window has emptied in both", lambda: compare() == empty, expiry_seconds)


def test_value_in_redis_shrinks_with_its_window(grid, redis):
    definitions = BASE + "      recent: { count: true, window: 10s }\n"
    sink = "trigger: change, every: 5s, wait: 5s, features: ['user_spend:recent'], redis: { connection: cache, layout: plain }"
    grid.start({"cache": sink}, definitions, settings={"connections": {"cache": {"url": f"redis://{redis.address}"}}})
    grid.pay("u1")
    grid.delivered("cache")
    until("the window has emptied", lambda: redis("GET", "u1:recent") == "0")
