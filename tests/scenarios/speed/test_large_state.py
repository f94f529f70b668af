"""What snapshots, backfills and imports cost when most entities are on disk."""

import json
from datetime import UTC, datetime, timedelta

from forms import sizes
from kafka_topics import millis
from servers import WAIT
from user_backlog import UserBacklog

READS = "featuregrid_snapshot_evicted_reads_total"
DELTAS_MAX = 16


def start(servers, kafka, backlog, *flags):
    definitions = servers.write("definitions.yaml", backlog.definitions)
    node = servers.node("--definitions", definitions, "--brokers", kafka.address, *flags).ready()
    node.command("snapshot", "wait", *WAIT)
    return node


def test_snapshots_do_not_read_unchanged_evicted_entities(servers, kafka):
    backlog = UserBacklog(kafka, 40_000)
    node = start(servers, kafka, backlog, "--ranges", 1, "--memory-budget", "8MiB", "--snapshot-interval", "1h")
    read = node.metric(READS)
    assert read > 10_000
    for number in range(2 * DELTAS_MAX + 2):
        backlog.topic.produce([json.dumps({"u": f"u{number}", "x": 1000, "t": millis()})])
        backlog.amounts[number].append(1000)
        node.command("snapshot", "wait", *WAIT)
        assert node.metric(READS) == read
    digest = node.digest()
    node.kill()
    backlog.assert_values(node.start().ready().feast)
    assert node.digest() == digest


@sizes("users", 3000, soak=300_000)
def test_backfill_and_import_of_ten_times_the_entities(servers, kafka, report, users):
    """Only the larger state is beyond its budget."""
    until = datetime.now(UTC) - timedelta(days=2)
    for count in (users, 10 * users):
        backlog = UserBacklog(kafka, count)
        node = start(servers, kafka, backlog, "--ranges", 64, "--memory-budget", 1800 * users)
        first = millis(-4 * 86_400)
        rows = "".join(f"u{user},1,{first + user * 86_400_000 // count}\n" for user in range(count))
        changes = {
            "backfill": ["apply", servers.write("extended.yaml", backlog.extended)],
            "import": [
                "import",
                "s",
                servers.write("past.csv", "u,x,t\n" + rows),
                "--allow-gap",
                "--until",
                f"{until:%FT%TZ}",
            ],
        }
        for name, command in changes.items():
            before = node.cpu_seconds()
            node.command(*command, *WAIT)
            node.command("snapshot", "wait", *WAIT)
            report(**{f"cpu_seconds_of_{name}_{count}": round(node.cpu_seconds() - before, 2)})
        assert count == users or node.metric(READS) > 0
        backlog.assert_values(node.feast, aggregate=lambda amounts: sum(amounts) + 1)
        backlog.assert_values(node.feast, "largest", lambda amounts: max(*amounts, 1))
        node.kill()
