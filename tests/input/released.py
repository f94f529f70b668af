"""released [EVENTS]: a folder and a bucket that release 0.1.0 writes open with the same digest, and its definitions keep their column ids."""

import itertools
import shutil

from servers import PROGRAM, ROOT, Servers, featuregrid, json_lines, released

DEFINITIONS = ROOT / "tests/accept/fraud.yaml"
ADDED = "      above_50: { count: true, where: amount > 50, windows: [1h, 7d] }\n"


def digest(node):
    report = node.json("state", "digest", "--wait", "120s")[-1]
    assert report["pages"] > 0, report
    return report["sha256"], report["v"]


def has_same_digest(servers, brokers, events, topic, store=()):
    """The old node leaves snapshots, a change of definitions, and events after the last snapshot."""
    text = DEFINITIONS.read_text().replace("topic: payments", f"topic: {topic}")
    produce = ["produce", "payments", "--brokers", brokers, "--topic", topic, "--count", events]
    featuregrid(*produce, "--create", 4)
    flags = ["--definitions", servers.write("first.yaml", text), "--brokers", brokers, "--ranges", 8, "--snapshot-interval", "1h", *store]
    node = servers.node(*flags, program=released()).ready()
    node.command("apply", servers.write("second.yaml", text + ADDED), "--wait", "120s")
    featuregrid(*produce, "--seed", 1)
    node.command("snapshot", "wait", "--wait", "120s")
    featuregrid(*produce, "--seed", 2)
    before = digest(node)
    node.kill()
    if store:
        shutil.rmtree(node.data)
    node.program = PROGRAM
    after = digest(node.start().ready())
    # A node that ignored the snapshots would compute the same digest from the log.
    is_restored = node.json("status")[-1]["recovery"]["from"] == "manifest"
    node.kill()
    return after == before and is_restored


def column_ids(servers):
    """Pairs of the recorded id and today's."""
    for recorded in json_lines((ROOT / "tests/golden/column_ids.1.jsonl").read_text()):
        report = featuregrid("validate", servers.write("recorded.yaml", recorded["definitions"]), "-o", "json")
        today = {view["name"]: view["column_ids"] for view in json_lines(report.stdout)[-1]["views"]}
        for view, ids in recorded["column_ids"].items():
            yield from itertools.zip_longest(ids, today[view])


def main(events="20000"):
    with Servers() as servers:
        ids = list(column_ids(servers))
        brokers = servers.kafka().address
        return {
            "same_digest_folder": has_same_digest(servers, brokers, events, "folder"),
            "same_digest_bucket": has_same_digest(servers, brokers, events, "bucket", ["--store", f"{servers.s3().url}/released"]),
            "column_ids": len(ids),
            "changed_column_ids": sum(recorded != today for recorded, today in ids),
        }
