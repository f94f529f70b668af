"""A topic with small batches, and a Redis hash that others write to."""

import json
import time

import pytest

from kafka_topics import Topic
from one_view import FIELDS, SPEND, definitions, pay, sink, start_node
from servers import ROOT, peer, run, until

RECORDS = 5000
HOUR_MILLIS = 3_600_000


def test_small_records_pass_a_small_topic_and_an_oversized_one_is_the_only_dead_letter(servers, kafka):
    # The fields are short enough, but JSON writes each control character with six bytes.
    notes = [f"note{number}" for number in range(12)]
    fields = FIELDS | {name: {"path": "note", "type": "text"} for name in notes}
    outputs = {
        it: Topic(kafka, config={"max.message.bytes": "65536"}, name=it) for it in ("at_least_once", "exactly_once")
    }
    record = {"trigger": "event", "fields": ["amount", *notes], "features": ["v"]}
    sinks = {name: record | {"kafka": {"topic": name, "delivery": name}} for name in outputs}
    events = [{"user": f"u{at % 50}", "amount": at, "at": int(time.time())} for at in range(RECORDS + 1)]
    events[1234]["note"] = "\x01" * 1000
    Topic(kafka, name="s").produce(map(json.dumps, events))
    node = start_node(
        servers, definitions(sinks=sinks, fields=fields, event_timestamp="at"), "--brokers", kafka.address
    )
    for name, topic in outputs.items():
        counts = until(
            f"{name} has passed all",
            lambda name=name: sum((it := sink(node, name)).get("offsets", {}).values()) > RECORDS and it,
        )
        assert (counts["sent"], counts["dead"]) == (RECORDS, 1), counts
        assert [(it["reason"], it["offset"]) for it in node.json("dlq", "ls", "--sink", name)] == [("too_large", 1234)]
        amounts = [json.loads(it.value())["amount"] for it in topic.records()]
        assert set(amounts) == set(range(RECORDS + 1)) - {1234} and (name == "at_least_once" or len(amounts) == RECORDS)


@pytest.fixture(params=["debian", "newer"])
def any_redis(request, servers):
    program = "redis-server" if request.param == "debian" else run(ROOT / "tests/servers/redis/newer").stdout.strip()
    redis = servers.redis(program=program)
    redis.fields_expire = "unknown command" not in redis("HPTTL", "none", "FIELDS", 1, "none")
    assert redis.fields_expire or request.param == "debian"
    return redis


def caching(servers, redis, **ttls):
    """Each sink writes the feature of its name."""
    features = dict.fromkeys(ttls, SPEND["spend"])
    sinks = {
        name: {
            "trigger": "event",
            "features": [f"v:{name}"],
            "redis": {"connection": "cache"} | ({"ttl": ttl} if ttl else {}),
        }
        for name, ttl in ttls.items()
    }
    text = definitions(features, sinks=sinks, event_timestamp="at")
    node = start_node(servers, text, connections={"cache": {"url": f"redis://{redis.address}"}}).ready()
    pay(node, "u1", 12)
    until("all have sent", lambda: all(sink(node, name)["sent"] for name in ttls))
    node.kill()


def millis_left(redis, *field):
    """Of the only hash or of its field; -1 is for ever, and -2 gone."""
    call = "'HPTTL', key, 'FIELDS', 1, ARGV[1])[1]" if field else "'PTTL', key)"
    return int(redis("EVAL", f"local key = redis.call('KEYS', '*')[1] or '' return redis.call({call}", 0, *field))


def test_ttl_leaves_what_feast_wrote(servers, any_redis):
    assert peer("feast_profile", any_redis.address, "write") == [{"age": 40, "spend": None}]
    caching(servers, any_redis, spend="1s")
    assert millis_left(any_redis) == -1
    if any_redis.fields_expire:
        until("the fields of the sink have expired", lambda: millis_left(any_redis, "_fg:spend") == -2)
    assert peer("feast_profile", any_redis.address) == [{"age": 40, "spend": None if any_redis.fields_expire else 12}]


@pytest.mark.parametrize("longer", ["9h", None])
def test_sinks_that_share_a_hash_keep_the_longer_lifetime(servers, any_redis, longer):
    caching(servers, any_redis, short="1h", long=longer)
    shared = [["_ts:v"], ["_fg:long"]] if any_redis.fields_expire else [[]]
    for field in shared:
        left = millis_left(any_redis, *field)
        assert left > HOUR_MILLIS if longer else left == -1
    if any_redis.fields_expire:
        assert 0 < millis_left(any_redis, "_fg:short") <= HOUR_MILLIS and millis_left(any_redis) == -1


def test_hash_of_one_sink_disappears_with_its_ttl(servers, any_redis):
    caching(servers, any_redis, spend="1s")
    until("nothing is left", lambda: any_redis("KEYS", "*") == "", 120)
