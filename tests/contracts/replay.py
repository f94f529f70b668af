"""Late records that librdkafka's default partitioner has placed are replayed: each keeps partition, key, headers and payload."""

from kafka_topics import Topic, payment, spend, wait_for_records
from servers import Servers


def late_and_replayed(servers, kafka, *flags):
    topic = Topic(kafka, 4)
    topic.produce({"value": payment("first"), "partition": number} for number in range(4))
    users = [f"u{number}" for number in range(100)]
    topic.produce({"key": user, "value": payment(user, seconds_ahead=-7200), "headers": [("a", user), ("a", None)]} for user in users)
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
        assert (record.value(), record.timestamp(), headers) == (original.value(), original.timestamp(), original.headers())
    return {
        "replayed": len(replayed),
        "partitions": len({record.partition() for record in replayed}),
        "misplaced": sum(record.partition() != late[record.key()].partition() for record in replayed),
    }


def main():
    with Servers() as servers:
        kafka = servers.kafka()
        from_file = late_and_replayed(servers, kafka)
        from_topic = late_and_replayed(servers, kafka, "--dead-letters", "dead")
        assert from_file == from_topic, (from_file, from_topic)
        return from_topic
