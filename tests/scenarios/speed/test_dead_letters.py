"""A broken producer costs few inserts, and none of its records is lost."""

from kafka_topics import Topic, payment, spend, wait_for_records
from servers import PROGRAM, WAIT

ENTRIES = "featuregrid_dead_letter_entries_total"


def listed(node):
    return [it["offset"] for it in node.json("dlq", "ls")]


def test_bad_records_share_entries_and_are_listed_after_a_crash(servers, kafka):
    count = 100_000
    topic = Topic(kafka)
    topic.produce([*(f"not JSON {number}" for number in range(count)), payment("u1")])
    node = topic.node(servers).ready()
    wait_for_records(node, count + 1)
    assert 0 < node.metric(ENTRIES) <= count / 100
    # The next start does not read the records again, so it lists only what was durable.
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    assert listed(node.start().ready()) == list(range(count)) and node.metric(ENTRIES) == 0
    assert spend(node, "u1") == [1]


def test_release_0_2_reads_the_file_until_the_upgrade(servers, kafka, release_0_2):
    topic = Topic(kafka)
    node = servers.node(*topic.flags(servers), "--console", "off", "--snapshot-interval", "1h", program=release_0_2)
    for number, program in enumerate([PROGRAM, release_0_2, PROGRAM, PROGRAM], 1):
        if number == 4:
            node.command("upgrade", *WAIT)
        topic.produce(["not JSON"] * 300)
        wait_for_records(node.ready(), 300 * number)
        node.kill()
        node.program = program
        assert listed(node.start().ready()) == list(range(300 * number))
