"""The group `bill` of tests/bench, which counts the requests of two clusters at the S3 proxy."""

import subprocess
import time

from clusters import Cluster, balanced
from figures import Bench, Figures, group
from servers import FRAUD, Servers, run

# Dollars for a request to S3 Standard in us-east-1. Deletes are free.
PRICES = {"PUT": 5e-6, "POST": 5e-6, "LIST": 5e-6, "GET": 4e-7, "HEAD": 4e-7}
MINUTES_PER_MONTH = 730 * 60


@group(is_long=True)
def bill(bench: Bench, program: str) -> Figures:
    """the requests of three nodes with default settings, while idle and at 2,000 events a second"""
    # The measurement covers one interval of the event history, and begins after the first snapshots.
    warm_up_seconds, seconds = bench.size(70, 1), bench.size(300, 5)
    with Servers() as servers:
        s3 = servers.slow_s3(in_memory=True)
        for name in ("idle", "busy"):
            brokers = servers.kafka().address
            produce = [bench.program, "produce", "payments", "--brokers", brokers]
            run(*produce, "--create", 24, "--count", 1000)
            flags = ["--definitions", FRAUD, "--brokers", brokers, "--store", f"{s3.url}/{name}"]
            balanced(Cluster(servers, *flags, program=program))
        producer = servers.spawn(*produce, "--rate", "2000/s", stdout=subprocess.DEVNULL)
        time.sleep(warm_up_seconds)
        since = s3.mark()
        time.sleep(seconds)
        assert producer.poll() is None, "the producer has ended"

        figures = {}
        for name in ("idle", "busy"):
            requests = s3.requests(key=f"^{name}/", since=since)
            dollars = sum(PRICES.get(request.kind, 0) for request in requests)
            figures[f"requests per minute, {name}"] = len(requests) * 60 / seconds
            figures[f"dollars per month, {name}"] = dollars * 60 / seconds * MINUTES_PER_MONTH
        return figures
