"""`chaos` checks the values of views over rows that change."""

import json

from changing_orders import EXAMPLE, Orders
from derived_shop import DAY
from servers import DEADLINE, featuregrid, json_lines


def chaos(servers, changes, *flags):
    records = (
        {"offset": offset, "key": json.dumps(it.key()), "payload": it.op and json.dumps(it.envelope())}
        for offset, it in enumerate(changes)
    )
    inputs = [servers.write("definitions.yaml", EXAMPLE), "--events", servers.write_lines("orders.jsonl", records)]
    output = ["--out", servers.path("run"), "-o", "json"]
    return featuregrid("chaos", *inputs, "--ranges", 8, *DEADLINE, *output, *flags, check=False)


def workload():
    orders = Orders()
    return orders.fill(500) + orders.random_changes(2_000) + orders.snapshot()


def test_values_equal_a_replay_through_faults(servers):
    done = chaos(servers, workload(), "--faults", "kill,store_outage")
    assert done.returncode == 0, done.stdout + done.stderr
    result = json_lines(done.stdout)[-1]
    assert result["verdict"] == "passed" and result["present"] > 1_000


def test_retraction_that_the_loader_omits_fails_the_run(servers):
    done = chaos(servers, workload(), "--nodes", 2, "--faults", "restart", "--plant", "u1_trusts_repeat")
    result = json_lines(done.stdout)[-1]
    assert done.returncode == 1 and result["differing"] > 0


def test_row_in_the_future_is_refused(servers):
    done = chaos(servers, Orders().insert(1, 10, age=-DAY))
    assert done.returncode != 0 and "a row of `orders` has the future time" in done.stderr
