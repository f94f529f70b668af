"""quiet.py PID METRICS_URL SECONDS PROGRAM ADDRESS: prints the CPU time per event of a running node, and the p99 of a push with a read."""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from datetime import datetime, timezone
from pathlib import Path

pid, url, seconds, program, address = sys.argv[1:]


def sample():
    """CPU seconds and events so far."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    text = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url).read().decode()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), int(re.search(r"event_to_feature_seconds_count (\d+)", text)[1])


def push_ms():
    """Includes the start of the command. The node's own histogram is of no use here: generated events are up to 2 s old."""
    event = {"metadata": {"timestamp": datetime.now(timezone.utc).isoformat()}, "payload": {"user_id": "probe", "properties": {"amount": 1}}}
    began = time.perf_counter()
    subprocess.run([program, "push", "transactions", json.dumps(event), "--features", "user_spend", "--address", address], check=True, stdout=subprocess.DEVNULL)
    return (time.perf_counter() - began) * 1000


cpu_before, before = sample()
time.sleep(float(seconds))
cpu_after, after = sample()
pushes = sorted(push_ms() for _ in range(200))
print(json.dumps({"events": after - before, "cpu_us_per_event": (cpu_after - cpu_before) * 1e6 / (after - before), "freshness_p99_ms": pushes[197]}))
