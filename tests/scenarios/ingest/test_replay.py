"""`dlq replay` of late records that librdkafka's default partitioner has placed."""

import pytest

from kafka_topics import Topic, payment, spend, wait_for_records


@pytest.mark.parametrize("flags", [[], ["--dead-letters", "dead"]], ids=["file", "topic"])
def test_replayed_records_keep_partition_key_headers_and_payload(servers, kafka, flags):
    topic = Topic(kafka, 4)
    topic.produce({"value": payment("first"), "partition": number} for number in range(4))
    users = [f"u{number}" for number in range(100)]
    topic.produce(
        {"key": user, "value": payment(user, seconds_ahead=-7200), "headers": [("a", user), ("a", None)]}
        for user in users
    )
    late = {record.key(): record for record in topic.records() if record.key()}
    node = topic.node(servers, *flags).ready()
    assert spend(node, *users) == [None] * 100
    node.command("dlq", "replay")
    wait_for_records(node, 204)
    assert spend(node, *users) == [1] * 100
    replayed = [record for record in topic.records() if "featuregrid-admit" in dict(record.headers() or [])]
    for record in replayed:
        original = late[record.key()]
        headers = [header for header in record.headers() if not header[0].startswith("featuregrid")]
        assert (record.value(), record.timestamp(), headers) == (
            original.value(),
            original.timestamp(),
            original.headers(),
        )
        assert record.partition() == original.partition()
    assert len(replayed) == 100 and len({record.partition() for record in replayed}) == 4
