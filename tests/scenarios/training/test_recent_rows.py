"""A training set of rows that were just served."""

import subprocess
import time

from python_package import import_package
from served_payments import SERVICE, ServedPayments, differing, entity
from servers import PROGRAM, WAIT, featuregrid, json_lines

ROWS = 240


def test_rows_newer_than_the_history_are_refused_and_exact_after_waiting(servers):
    package = import_package()
    payments = ServedPayments(servers, 100, history_every="1h")
    client = servers.enter_context(package.Client(payments.address, timeout=60))
    served = []
    for number in range(ROWS):
        time.sleep(0.02)
        served.append(client.get(SERVICE, entity(number)))
    spine = servers.write_lines("spine.jsonl", (row.spine()[0] for row in served))
    output = servers.path("training.jsonl")
    command = ["training-set", payments.definitions, "--events", payments.store, "--spine", spine, "-o", output]

    early = featuregrid(*command, "--report", "json", check=False)
    assert early.returncode == 1 and not output.exists()
    assert json_lines(early.stdout)[-1]["error"]["code"] == "incomplete_history"

    waiting = servers.spawn(PROGRAM, *command, *WAIT, stdout=subprocess.DEVNULL)
    for node in payments.nodes:
        node.flags[node.flags.index("1h")] = "2s"
        payments.nodes.restart(node)
    assert waiting.wait() == 0
    trained = json_lines(output.read_text())
    assert [row["status"] for row in trained] == [row.status for row in served]
    assert differing(served, [row["features"] for row in trained]) == 0
