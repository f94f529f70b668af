"""Sources that are added to running nodes, and topics that have deleted records."""

import json

from past_payments import DAY, LONG, RECENT, PastPayments, iso, refused, view, write_history
from servers import featuregrid, json_lines, until


def test_source_is_added_without_a_restart(servers, kafka, s3):
    payments = PastPayments(servers, 20_000, 100)
    payments.topic(kafka, payments.events[:100])
    views = {"users": view(RECENT)}
    cluster = node, other, _ = payments.cluster(kafka, s3, payments.file(views), "--dead-letters", "dead")
    file = payments.file(views | {"buyers": view(LONG, source="orders")}, topics=["payments", "orders"])
    assert "topic `orders`" in refused(node, "apply", file)
    orders = payments.topic(kafka, payments.events[:-10], "orders")
    assert "--from-now" in refused(node, "apply", file, "--from-now")

    processes = [it.process.pid for it in cluster]
    assert node.json("apply", file)[-1]["partial_features"] == []
    payments.produce(orders, payments.events[-10:-1])
    other.digest()
    other.command("push", "orders", json.dumps(payments.events[-1]))
    only = payments.file({"buyers": view(LONG, source="orders")}, topics=["orders"])
    assert payments.differing(cluster, only, source="orders") == 0
    assert all(it.is_alive() for it in cluster) and [it.process.pid for it in cluster] == processes

    orders.produce(["not JSON"])
    [letter] = until("the dead letter is listed", lambda: other.json("dlq", "ls"))
    assert letter["source"] == "orders"
    assert any('source="orders"' in it.http("/metrics")[1] for it in cluster)
    cluster.restart(other)
    assert other.digest() == node.digest()


def test_deleted_records_are_flagged_until_they_are_imported(servers, kafka, s3):
    payments = PastPayments(servers, 4_000, 8)
    payments.topic(kafka, batch_days=0).delete_records(0.5)
    features = {name: {"sum": "amount", "window": name[1:]} for name in ("_1d", "_6d", "_lifetime")}
    features = {f"sum{name}": feature for name, feature in features.items()}
    file = payments.file({"users": view(features)})
    cluster = node, *_ = payments.cluster(kafka, s3, file)
    write_history(cluster)
    spine = servers.write_lines("spine.jsonl", [{"user": "k1", "as_of": iso(payments.as_of)}])

    def partial_in_training():
        output = servers.path("training.jsonl")
        featuregrid(
            "training-set", file, "--events", payments.store, "--spine", spine, "-o", output, "--known", "as-happened"
        )
        return {
            name
            for name, flags in json_lines(output.read_text())[0].get("flags", {}).items()
            if "partial_coverage" in flags
        }

    assert payments.partial(node, ["users"]) == partial_in_training() == {"sum_6d", "sum_lifetime"}
    assert all("featuregrid import payments" in text for text in (node.log(), node.command("status").stdout))

    old = servers.write_lines("old.jsonl", payments.between(end=payments.ago(3)))
    assert "--allow-gap" in refused(node, "import", "payments", old, "--until", iso(payments.ago(5)))
    dry = node.json("import", "payments", old, "--dry-run")[-1]
    assert iso(payments.ago(4) - DAY // 2) < dry["safe_after"] < iso(payments.ago(3.5)) < dry["safe_until"]
    node.command("import", "payments", old, "--until", iso(payments.ago(3.5)))
    assert payments.partial(node, ["users"]) == partial_in_training() == {"sum_lifetime"}
    node.command("import", "payments", old, "--complete", "--until", iso(payments.ago(3.5)))
    assert payments.differing(cluster, file) == 0 and partial_in_training() == set()
    assert node.status()["truncated_sources"] == []
