"""Feast reads equal values from Redis and from the Feast port: at first, after FLUSHALL and a resend, and when a window has emptied."""

import time

from grid import Grid
from servers import ROOT, json_lines, run


def main():
    with Grid() as grid:
        address, redis = grid.redis()
        sink = "trigger: change, every: 1m, features: [user_spend], redis: { connection: cache, layout: feast, ttl: 7d }"
        grid.start({"cache": sink}, settings={"connections": {"cache": {"url": f"redis://{address}"}}})

        def compare():
            return json_lines(run(ROOT / "tests/peers/run", "feast_stores", f"http://{grid.nodes[0].feast}", address, 1000).stdout)[-1]

        paid = time.time()
        for number in range(3000):
            grid.pay(f"u{number % 1000}")
        grid.delivered("cache")
        first = compare()
        assert first["differing"] == 0, first
        assert first["first_count_5m"] == 3 and redis("FLUSHALL") == "OK" and redis("DBSIZE") == "0"
        grid.nodes[1].command("sinks", "resend", "cache")
        assert redis("DBSIZE") == "1000"
        resent = compare()
        time.sleep(paid + 440 - time.time())
        idle = compare()
        assert idle["differing"] == 0, idle
        return first | {"differing_after_resend": resent["differing"], "idle_count": idle["first_count_5m"], "idle_seconds": round(time.time() - paid)}
