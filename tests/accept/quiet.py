"""quiet.py PID METRICS_URL SECONDS: prints the CPU time per event of a running node, and the p99 of its freshness."""

import json
import os
import re
import sys
import time
import urllib.request
from pathlib import Path

pid, url, seconds = sys.argv[1:]


def sample():
    """CPU seconds, and the cumulative count of events by age."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    text = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url).read().decode()
    buckets = re.findall(r'event_to_feature_seconds_bucket\{le="([^"]+)"\} (\d+)', text)
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), {float(edge): int(count) for edge, count in buckets}


cpu_before, before = sample()
time.sleep(float(seconds))
cpu_after, after = sample()
counts = {edge: after[edge] - before[edge] for edge in after}
events = max(counts.values())
p99 = min(edge for edge, count in counts.items() if count >= 0.99 * events)
print(json.dumps({"events": events, "cpu_us_per_event": (cpu_after - cpu_before) * 1e6 / events, "freshness_p99_ms": p99 * 1000}))
