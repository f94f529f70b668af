"""The model answers too late, then with 500, then is stopped."""

import contextlib
import json
import re
import time

import mock_http
from clusters import Load, balanced
from forms import sizes
from servers import free_address, until
from sink_grid import SCORES, seconds


@contextlib.contextmanager
def model(address, delay=0, status=200):
    """Yields the list of the requests that it gets."""
    requests = []

    def answer(_, body):
        requests.append(body)
        time.sleep(delay)
        return (
            status,
            {},
            json.dumps({"predictions": [it["events_5m"] / 8 for it in json.loads(body)["instances"]]}).encode(),
        )

    with contextlib.ExitStack() as stack:
        mock_http.serve(stack, answer, port=int(address.split(":")[1]))
        yield requests


def freshness_p99_ms(node):
    """The upper edge of the bucket."""
    buckets = re.findall(r'event_to_feature\w*_bucket\{le="([^"]+)"\} (\d+)', node.http("/metrics")[1])
    return next(float(edge) * 1000 for edge, count in buckets if int(count) >= 0.99 * int(buckets[-1][1]))


@sizes("least_seconds", 0, soak=600)
def test_reads_and_restarts_continue_while_a_model_fails_and_no_event_is_lost(grid, kafka, report, least_seconds):
    grid.create("predictions")
    address = free_address()
    scorer = "connection: scorer, path: '/v1/models/fraud:predict', timeout: 1s"
    sink = f"{SCORES}, model: {{ {scorer} }}, kafka: {{ topic: predictions }}"
    grid.start({"scores": sink}, settings={"connections": {"scorer": {"url": f"http://{address}"}}})

    def has_scored(since):
        return any(seconds(record["event_timestamp"]) > since for record, _ in grid.records("predictions"))

    with Load(grid.nodes, kafka, events=1) as load, grid.load(50):
        with model(address):
            until("a payment is scored", lambda: has_scored(0))
        for behaviour in [{"delay": 3}, {"status": 500}]:
            with model(address, **behaviour) as requests:
                until("a request is repeated", lambda: len(set(requests)) < len(requests))
        stopped = time.time()
        until("a prediction has failed", lambda: grid.sink("scores")["dead"])
        time.sleep(least_seconds * 0.6)
        report(freshness_p99_ms=max(map(freshness_p99_ms, grid.nodes)))
        for node in grid.nodes:
            grid.nodes.restart(node)
            balanced(grid.nodes)
        time.sleep(max(0, stopped + least_seconds - time.time()))
        started = time.time()
        grid.servers.enter_context(model(address))
        until("a new payment is scored", lambda: has_scored(started))
        report(scored_after_seconds=round(time.time() - started, 1))
    assert load.report["failed"] == 0
    grid.events += load.report["events"]
    until("nothing waits", lambda: grid.sink("scores")["waiting"] == 0)
    result = grid.verify("scores")
    assert result["missing"] == 0 and result["dead"] > 0
    assert all(record["prediction"] == record["events_5m"] / 8 for record, _ in grid.records("predictions"))
