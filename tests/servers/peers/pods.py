"""Watches the pods of a release until interrupted, then reports replaced pods and overlapping terminations.

    pods.py RELEASE

Prints one JSON object: "restarted" counts pods created after the watch began, "overlapping" the times that a pod began to terminate while
another was still terminating. Requires kubectl.
"""

import json
import signal
import subprocess
import sys
from typing import Any, Iterator

SELECTOR = "app.kubernetes.io/name=featuregrid,app.kubernetes.io/instance="


def events(release: str) -> Iterator[dict[str, Any]]:
    """Yields the Kubernetes watch events of the pods."""
    command = ["kubectl", "get", "pods", "--selector", SELECTOR + release, "--watch", "--output-watch-events", "--output", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        signal.signal(signal.SIGINT, lambda *_: watch.terminate())
        assert watch.stdout
        yield from map(json.loads, watch.stdout)


def main() -> None:
    seen: set[str] = set()
    leaving: set[str] = set()
    first, overlapping = None, 0
    for event in events(sys.argv[1]):
        metadata = event["object"]["metadata"]
        pod = metadata["uid"]
        # A watch begins with an ADDED event for each existing pod.
        if event["type"] == "ADDED":
            seen.add(pod)
        elif first is None:
            first = len(seen)
        if event["type"] == "DELETED":
            leaving.discard(pod)
        elif "deletionTimestamp" in metadata and pod not in leaving:
            leaving.add(pod)
            overlapping += len(leaving) > 1
    restarted = len(seen) - (first if first is not None else len(seen))
    print(json.dumps({"restarted": restarted, "overlapping": overlapping}))


if __name__ == "__main__":
    main()
