"""forking.py ADDRESS: uses one client before and after forks, as gunicorn with `--preload` does."""

import os
import signal
import sys

from harness import PATIENCE, payment

import featuregrid as fg

client = fg.Client(sys.argv[1], timeout=PATIENCE)


def push_and_read() -> None:
    event = payment(amount=os.getpid())
    client.push("payments", event)
    assert client.get("user_spend", event)["spend_1h"] == os.getpid()


for _ in range(10):
    push_and_read()
    child = os.fork()
    signal.alarm(PATIENCE)
    push_and_read()
    if child == 0:
        client.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
