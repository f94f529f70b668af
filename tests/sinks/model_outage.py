"""The model answers after 2 s, then with 500, then is stopped. Meanwhile clients read, and all nodes are restarted in turn."""

import json
import re
import subprocess
import sys
import time

from grid import SCORES, Grid, seconds
from servers import PROGRAM, free_address, json_lines, until

MODEL = """
import json, sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
port, delay, status = map(int, sys.argv[1:])
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        instances = json.loads(self.rfile.read(int(self.headers["content-length"])))["instances"]
        time.sleep(delay)
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps({"predictions": [it["events_5m"] / 8 for it in instances]}).encode())
ThreadingHTTPServer.request_queue_size = 256
ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()
"""


def freshness_p99_ms(node):
    """The upper edge of the bucket."""
    buckets = re.findall(r'event_to_feature\w*_bucket\{le="([^"]+)"\} (\d+)', node.http("/metrics")[1])
    return next(float(edge) * 1000 for edge, count in buckets if int(count) >= 0.99 * int(buckets[-1][1]) > 0)


def main(stopped_seconds=600):
    stopped_seconds = int(stopped_seconds)
    with Grid("predictions") as grid:
        address = free_address()

        def model(delay=0, status=200):
            process = subprocess.Popen([sys.executable, "-c", MODEL, address.split(":")[1], str(delay), str(status)], stderr=subprocess.DEVNULL)
            grid.callback(process.kill)
            return process

        sink = SCORES + ", model: { connection: scorer, path: '/v1/models/fraud:predict', timeout: 200ms }, kafka: { topic: predictions }"
        grid.start({"scores": sink}, settings={"connections": {"scorer": {"url": f"http://{address}"}}})
        flags = ["--brokers", grid.brokers, "--addresses", ",".join(node.address for node in grid.nodes), "--for", f"{stopped_seconds + 50}s"]
        clients = subprocess.Popen([PROGRAM, "load", *flags, "--events", "1/s", "--reads", "20/s", "--deadline", "1s", "-o", "json"], stdout=subprocess.PIPE, text=True)
        grid.callback(clients.kill)
        with grid.load(200):
            for behaviour in [{}, {"delay": 2}, {"status": 500}]:
                with model(**behaviour) as process:
                    time.sleep(15)
                    process.kill()
            stopped = time.time()
            time.sleep(stopped_seconds * 0.6)
            freshness = list(map(freshness_p99_ms, grid.nodes))
            restarted = 0
            for node in grid.nodes:
                restarted += node.stop() == 0
                node.start().ready()
                grid.balanced()
            time.sleep(max(0, stopped + stopped_seconds - time.time()))
            freshness += map(freshness_p99_ms, grid.nodes)
            started = time.time()
            model()
            time.sleep(10)
        reads = json_lines(clients.communicate()[0])[-1]
        until("nothing waits", lambda: grid.sink("scores")["waiting"] == 0)
        report = grid.verify("scores")
        records = [(json.loads(message.value()), message.timestamp()[1] / 1000) for message, _ in grid.read("predictions")]
        assert all(record["prediction"] == record["events_5m"] / 8 for record, _ in records)
        scored = max(at for record, at in records if started < seconds(record["event_timestamp"]) < started + 1)
        return report | {
            "stopped_seconds": round(started - stopped), "reads": reads["reads"], "failed_reads": reads["failed"], "freshness_p99_ms": max(freshness),
            "restarted": restarted, "scored_after_seconds": round(scored - started, 1),
        }
