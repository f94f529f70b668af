"""Long lists hold up no shard, and fit the messages between nodes."""

import json

import grpc
import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from list_shop import PURCHASES, example, merged, start_shop
from one_view import FIELDS, definitions
from raw_reads import entities, reader
from servers import until


def users(count):
    return entities(f"u{number}" for number in range(count))


@pytest.mark.parametrize("view", ["bought", "joined"])
def test_read_with_too_many_steps_is_refused(servers, view):
    """Trace Q5."""
    loops = {
        "request": {"numbers": {"list": "int"}, "own": "int"},
        "derived": {"pairs": "size(request.numbers.filter(n, n + request.own in request.numbers))"},
    }
    text = example({"joined_views": {"joined": {"joins": {"b": "bought"}} | loops}}, **loops)
    read = reader(start_shop(servers, text, ranges=1).address)

    def pairs(rows):
        numbers = {"name": "numbers", "ints": {"values": range(256)}, "lengths": [256]}
        request = [numbers, {"name": "own", "ints": {"values": range(rows)}}]
        return read(features=[f"{view}:pairs"], entities=users(rows), request=request).features[0].ints.values

    with pytest.raises(grpc.RpcError, match="(?s)INVALID_ARGUMENT.*steps; request fewer entities"):
        pairs(4096)
    assert pairs(3) == [256, 255, 254]


def test_reply_is_limited_by_the_lists_that_it_really_has(servers):
    text = example(features={"recent": {"n": 1024, "window": "lifetime"}})
    purchases = [PURCHASES[0] | {"item": "x" * 128}] * 1024
    read = reader(start_shop(servers, text, purchases=purchases).address)
    for keys in (["u1"] * 300, ["u1", "u2"] * 300):
        with pytest.raises(grpc.RpcError, match="(?s)INVALID_ARGUMENT.*32 MiB"):
            read(features=["bought:recent_item"], entities=entities(keys))
    [column] = read(features=["bought:recent_item"], entities=users(4096)).features
    assert len(column.mixed.values[1].list.values) == 1024


def test_long_records_and_requests_pass_between_nodes(servers, kafka, s3):
    """Trace Q6. An event makes 24 KiB of records, a reply has 20 MiB, and a request nearly 4 MiB."""
    keys, events, text = 100, 800, "x" * 128
    fields = {f"t{number}": {"path": "text", "type": "text"} for number in range(16)}
    sequence = {"last_n": list(fields), "n": 8, "window": "lifetime"}
    features = {f"s{number}": sequence | {"where": f"amount > {number}"} for number in range(12)}
    view = {"request": {"tags": {"list": "text"}}, "derived": {"tag": "request.tags[63]"}}
    file = servers.write(
        "long.yaml", merged(definitions(features, fields=FIELDS | fields), {"feature_views": {"v": view}})
    )
    topic = Topic(kafka, name="s")
    cluster = Cluster(servers, "--definitions", file, "--brokers", kafka.address, "--store", s3.url, "--ranges", 4)
    balanced(cluster)
    topic.produce(json.dumps({"user": f"u{it % keys}", "amount": 99, "text": text}) for it in range(events))
    tags = [f"{number:015}" for number in range(4096 * 64)]
    request = [{"name": "tags", "texts": {"values": tags}, "lengths": [64] * 4096}]
    for node in cluster:
        read = reader(node.address)

        def lengths(*names):
            columns = read(features=[f"v:{it}" for it in names], entities=users(keys)).features
            return [len(row.list.values) for column in columns for row in column.mixed.values]

        until("all events count", lambda: sum(lengths("s0_t0")) == events)
        until("all lists are read", lambda: lengths(*features) == [events // keys] * keys * len(features) * len(fields))
        [column] = read(features=["v:tag"], entities=users(4096), request=request).features
        assert column.texts.values == tags[63::64]


def test_one_entity_with_more_than_a_message_is_read_at_each_node(servers, kafka, s3):
    """Trace Q6. The sequences share their state, and their results have 6 MiB."""
    features = {f"s{number}": {"last_n": ["item"], "n": 1024, "window": "lifetime"} for number in range(48)}
    file = servers.write("long.yaml", definitions(features, fields=FIELDS | {"item": {"path": "item", "type": "text"}}))
    Topic(kafka, name="s").produce([json.dumps({"user": "u0", "item": "x" * 128})] * 1024)
    cluster = Cluster(servers, "--definitions", file, "--brokers", kafka.address, "--store", s3.url, "--ranges", 4)
    balanced(cluster)
    for node in cluster:
        node.digest()
    for node in cluster:
        columns = reader(node.address)(views=["v"], entities=users(1)).features
        assert [len(it.mixed.values[0].list.values) for it in columns] == [1024] * len(features)


def test_apply_refuses_a_state_that_would_be_too_large_for_a_training_set(servers):
    long = {"recent": {"n": 1024}}
    node = start_shop(servers, example(features=long))
    more = example(features=long | {"n": {"count": True, "windows": ["1h", "2d"]}})
    with pytest.raises(AssertionError, match="the limit is 33554432: use a lower `n`"):
        node.command("apply", servers.write("more.yaml", more))
