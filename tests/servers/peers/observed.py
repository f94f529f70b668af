"""Checks with a real Prometheus that every dashboard panel has data from running nodes.

    observed.py HOST:PORT...

Scrapes the nodes for a while, then evaluates each panel's expression as Grafana would. Prints one JSON object with the panels that have data and the names of
those that have none. Requires prometheus.
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

PANELS = json.loads((Path(__file__).parents[3] / "chart" / "files" / "dashboard.json").read_text())["panels"]
PORT = 9899
# Long enough for a rate over half a minute.
SECONDS = 45


@contextmanager
def prometheus(nodes: list[str]) -> Iterator[None]:
    """Runs a Prometheus that scrapes the nodes (HOST:PORT each) for the duration of the block."""
    config = {
        "global": {"scrape_interval": "5s"},
        "scrape_configs": [{"job_name": "featuregrid", "static_configs": [{"targets": nodes}]}],
    }
    with tempfile.TemporaryDirectory() as folder:
        # JSON is YAML.
        (Path(folder) / "prometheus.yml").write_text(json.dumps(config))
        command = ["prometheus", f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
        with subprocess.Popen([*command, f"--web.listen-address=127.0.0.1:{PORT}", "--log.level=error"]) as running:
            try:
                yield
            finally:
                running.terminate()


def ask(expression: str, how: str = "query", **when: float) -> list[Any]:
    """Evaluates an expression as Grafana would; `how` is an endpoint of Prometheus' API."""
    query = urllib.parse.urlencode({"query": expression.replace("$__rate_interval", "30s"), **when})
    with urllib.request.urlopen(f"http://127.0.0.1:{PORT}/api/v1/{how}?{query}", timeout=10) as reply:
        result: list[Any] = json.load(reply)["data"]["result"]
    return result


def main() -> int:
    panels = [panel for panel in PANELS if panel["type"] != "row"]
    silent = []
    with prometheus(sys.argv[1:]):
        time.sleep(SECONDS)
        for panel in panels:
            with suppress(OSError):
                if all(ask(target["expr"]) for target in panel["targets"]):
                    continue
            silent.append(panel["title"])
    print(json.dumps({"panels": len(panels), "with_data": len(panels) - len(silent), "silent": silent}))
    return 1 if silent else 0


if __name__ == "__main__":
    sys.exit(main())
