"""An erasure deletes its entities from the Redis of sinks, and nothing else."""

import json

import pytest

from kafka_topics import millis
from one_view import sink, start_node
from servers import WAIT, free_address, until
from two_topics import HISTORY, erase

COUNT = {"count": True, "window": "1d"}
NUMBERED = {"features": ["users"], "redis": {"connection": "cache", "entity_types": {"user": "int64"}}}
ALL_KEYS = """local found = {}
for _, key in ipairs(redis.call('KEYS', '*')) do found[#found + 1] = string.gsub(key, '%c+', '/') end
return found"""


def shop(layout, **sinks):
    """Each sink is given as the list of its features, or as its keys."""
    fields = {"user": "user", "ip": "ip", "amount": {"path": "amount", "type": "int"}}
    common = {"trigger": "event", "redis": {"connection": "cache", "layout": layout}}
    document = {
        "version": 2,
        "project": "shop",
        "entities": {"user": {"join_keys": ["user"]}, "visit": {"join_keys": ["user", "ip"]}},
        "sources": {"s": {"kafka": {"topic": "s"}, "format": "json", "fields": fields, "event_timestamp": "at"}},
        "feature_views": {
            "users": {"entity": "user", "source": "s", "features": {"n": COUNT, "m": COUNT}},
            "visits": {"entity": "visit", "source": "s", "features": {"visits": COUNT}},
        },
        "sinks": {name: common | (it if isinstance(it, dict) else {"features": it}) for name, it in sinks.items()},
    }
    return json.dumps(document)


def start(servers, redis, text, connection=(), **options):
    connections = {"cache": {"url": f"redis://{redis.address}", **dict(connection)}}
    return start_node(servers, text, *HISTORY, connections=connections, **options).ready()


def pay(node, *users, ip="a", amount=1):
    for user in users:
        node.command("push", "s", json.dumps({"user": user, "ip": ip, "amount": amount, "at": millis()}))


def keys(*servers):
    return sorted(key for redis in servers for key in redis("EVAL", ALL_KEYS, 0).splitlines())


def verify(node, user):
    [findings] = node.json("erase", "verify", f"user={user}", check=False)
    return {name: [it for it in findings[name] if "Redis" in str(it)] for name in ("found", "mentions", "problems")}


@pytest.mark.parametrize("layout", [pytest.param("plain", marks=pytest.mark.quick), "feast"])
def test_entities_of_the_key_leave_redis(servers, redis, layout):
    node = start(servers, redis, shop(layout, users=["users"], visits=["visits"]))
    pay(node, "ann", "bob")
    pay(node, "ann", ip="b")
    until("both have sent", lambda: all(sink(node, name)["sent"] == 3 for name in ("users", "visits")))
    node.command("apply", servers.write("fewer.yaml", shop(layout, users=["users:n"], visits=["visits"])), *WAIT)
    redis("SET", "ann:own", "not from a sink")
    others = [key for key in keys(redis) if "ann" not in key or key == "ann:own"]
    assert sorted(it["count"] for it in verify(node, "ann")["found"]) == [1, 2]

    erase(node, "ann")
    assert keys(redis) == others and len(others) > 2
    node.command("erase", "verify", "user=ann")


@pytest.mark.parametrize(("layout", "later"), [("plain", "feast"), ("feast", "plain"), ("feast", "feast")])
def test_values_of_earlier_definitions_leave_redis(servers, redis, layout, later):
    never = {"features": ["users"], "where": "event.amount > 5"}
    node = start(servers, redis, shop(layout, users=["users"], never=never, visits=["visits"]))
    pay(node, "ann")
    until("both have sent", lambda: all(sink(node, name)["sent"] for name in ("users", "visits")))
    node.command("apply", servers.write("later.yaml", shop(later, users=["users:n"], never=never)), *WAIT)
    assert len(verify(node, "ann")["found"]) == 2
    erase(node, "ann")
    assert keys(redis) == []


def test_values_that_were_written_through_another_connection_leave_redis(servers, redis):
    connections = {name: {"url": f"redis://{redis.address}"} for name in ("cache", "alias")}
    text = shop("plain", users=["users"]).replace('"cache"', '"alias"')
    node = start_node(servers, text, *HISTORY, connections=connections).ready()
    pay(node, "ann")
    until("it has sent", lambda: sink(node, "users")["sent"])
    node.command("apply", servers.write("later.yaml", shop("plain", users=["users:n"])), *WAIT)
    erase(node, "ann")
    assert keys(redis) == []


def test_text_key_that_is_written_as_an_integer_leaves_redis(servers, redis):
    node = start(servers, redis, shop("feast", users=NUMBERED))
    pay(node, "007", "8")
    until("it has sent", lambda: sink(node, "users")["sent"] == 2)
    assert verify(node, "007")["found"] and not any(verify(node, "7").values())
    for other_spelling in ("7", "08"):
        erase(node, other_spelling)
    assert redis("DBSIZE") == "2" and sink(node, "users")["sent"] == 2
    erase(node, "007")
    assert redis("DBSIZE") == "1" and verify(node, "8")["found"] and not any(verify(node, "007").values())


def test_redis_cluster_is_scanned_on_every_server(servers):
    flags = ["--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1"]
    ports = [free_address().split(":")[1] for _ in range(2)]
    first, second = shards = [
        servers.redis(*flags, "--cluster-port", port, "--cluster-config-file", f"{port}.conf") for port in ports
    ]
    first("CLUSTER", "ADDSLOTSRANGE", 0, 4000, 12001, 16383)
    second("CLUSTER", "ADDSLOTSRANGE", 4001, 12000)
    first("CLUSTER", "MEET", "127.0.0.1", second.port, ports[1])
    until("the cluster is complete", lambda: all("cluster_state:ok" in it("CLUSTER", "INFO") for it in shards))

    node = start(servers, first, shop("feast", visits=["visits"]), {"cluster": True})
    for ip in range(12):
        pay(node, "ann", ip=str(ip))
    pay(node, "bob")
    until("it has sent", lambda: sink(node, "visits")["sent"] == 13)
    assert all(int(it("DBSIZE")) > 1 for it in shards)
    erase(node, "ann")
    assert sum(int(it("DBSIZE")) for it in shards) == 1


def test_erasure_waits_for_redis_and_keeps_what_came_after_it(servers, redis):
    large = {"features": ["users"], "where": "event.amount > 5"}
    node = start(servers, redis, shop("plain", every=["users:n"], large=large))
    pay(node, "ann", "ann", amount=9)
    until("both have sent", lambda: all(sink(node, name)["sent"] == 2 for name in ("every", "large")))

    redis("ACL", "SETUSER", "default", "-scan")
    node.command("erase", "user=ann", "--yes")
    until("the problem is shown", lambda: "cannot delete" in node.command("erase", "status", check=False).stdout)
    assert verify(node, "ann")["problems"]
    pay(node, "ann")
    until("the new entity is written", lambda: redis("GET", "ann:n") == "1")
    node.kill()

    redis("ACL", "SETUSER", "default", "+scan")
    node.start().ready().command("erase", "status", *WAIT)
    assert keys(redis) == ["ann:_fg:every", "ann:n"] and redis("GET", "ann:n") == "1"
    erase(node, "ann")
    assert keys(redis) == []


def test_entity_with_an_ambiguous_plain_key_stays(servers, redis):
    node = start(servers, redis, shop("plain", visits={"features": ["visits"], "where": "event.amount > 0"}))
    pay(node, "ann", "ann:2", ip="fe80::1")
    until("it has sent", lambda: sink(node, "visits")["sent"] == 2)
    erase(node, "ann")
    assert keys(redis) == ["ann:2:fe80::1:_fg:visits", "ann:2:fe80::1:visits"]
    assert not any(verify(node, "ann").values()) and verify(node, "ann:2")["found"]


@pytest.mark.parametrize("has_condition", [False, True])
def test_ambiguous_key_from_before_the_upgrade_is_sent_again_or_reported(servers, redis, has_condition):
    visits = {"features": ["visits"]} | ({"where": "event.amount > 0"} if has_condition else {})
    node = start(servers, redis, shop("plain", visits=visits).replace('"version": 2, ', ""), level=4)
    pay(node, "ann", "ann:2", ip="fe80::1")
    until("it has sent", lambda: sink(node, "visits")["sent"] == 2)
    before = keys(redis)
    node.command("upgrade")
    erase(node, "ann")
    if has_condition:
        assert keys(redis) == before and 'begin with "ann:2:fe80::1:"' in " ".join(verify(node, "ann")["problems"])
    else:
        until("only the other is left", lambda: keys(redis) == [key for key in before if key.startswith("ann:2:")])
        node.command("erase", "verify", "user=ann")


def test_entities_that_overwrite_each_other_are_reported(servers, redis):
    node = start(servers, redis, shop("feast", users=NUMBERED))
    pay(node, "007", "007", "8")
    until("it has sent", lambda: sink(node, "users")["sent"] == 3)
    assert "overwrite each other" not in node.command("status").stdout
    pay(node, "7")
    until("it is reported", lambda: "overwrite each other" in node.command("status").stdout)


def test_other_spelling_from_before_the_upgrade_is_sent_again(servers, redis):
    node = start(servers, redis, shop("feast", users=NUMBERED).replace('"version": 2, ', ""), level=4)
    pay(node, "010")
    until("it has sent", lambda: sink(node, "users")["sent"])
    node.command("upgrade")
    erase(node, "10")
    until("it is back", lambda: verify(node, "010")["found"])


@pytest.mark.parametrize("first", ["removed", "plain", "conditional"])
def test_value_that_two_sinks_have_written_for_different_entities_is_deleted_or_reported(servers, redis, first):
    condition = {"where": "event.amount > 5"} if first == "conditional" else {}
    sinks = {"first": {"features": ["visits"]} | condition}
    node = start(servers, redis, shop("plain", **sinks))
    pay(node, "ann:2", "ann:2", ip="x", amount=9)
    until("it has sent", lambda: sink(node, "first")["sent"] == 2)
    sinks = ({} if first == "removed" else sinks) | {"second": ["visits"]}
    node.command("apply", servers.write("later.yaml", shop("plain", **sinks)), *WAIT)
    pay(node, "ann", ip="2:x")
    until("it is overwritten", lambda: redis("GET", "ann:2:x:visits") == "1")

    erase(node, "ann")
    if first == "conditional":
        assert '"ann:2:x:"' in verify(node, "ann")["problems"][0]
        redis("DEL", *keys(redis))
    elif first == "removed":
        assert keys(redis) == []
    else:
        # Both entities had a guard of this sink, and the erased one wrote last.
        assert redis("GET", "ann:2:x:visits") != "1" and "overwrite each other" in node.command("status").stdout
    node.command("erase", "verify", "user=ann")


def test_value_of_another_entity_type_with_the_same_plain_key_is_sent_again(servers, redis):
    node = start(
        servers, redis, shop("plain", users=["users:n"], visits=["visits"]).replace('"visits": {"c', '"n": {"c')
    )
    assert "write `KEY:n` to Redis for different entities" in node.command("status").stdout
    pay(node, "q:r")
    pay(node, "q", "q", ip="r")
    until("both have sent", lambda: all(sink(node, name)["sent"] == 3 for name in ("users", "visits")))
    erase(node, "q:r")
    until("the visit has its value", lambda: redis("GET", "q:r:n") == "2")
    assert "q:r:_fg:users" not in keys(redis)


def test_integer_from_before_the_upgrade_is_reported_if_it_cannot_be_sent_again(servers, redis):
    text = shop("feast", users=NUMBERED | {"where": "event.amount > 0"}).replace('"version": 2, ', "")
    node = start(servers, redis, text, level=4)
    pay(node, "010")
    until("it has sent", lambda: sink(node, "users")["sent"])
    node.command("upgrade")
    erase(node, "10")
    assert redis("DBSIZE") == "1" and "by hand" in verify(node, "10")["problems"][0]


def test_sink_that_has_changed_its_entity_loses_no_guard(servers, redis):
    node = start(servers, redis, shop("plain", edited=["users"]))
    node.command("apply", servers.write("later.yaml", shop("plain", edited=["visits"])), *WAIT)
    pay(node, "q", ip="r")
    until("it has sent", lambda: keys(redis))
    erase(node, "q:r")
    until("the visit has its value", lambda: keys(redis) == ["q:r:_fg:edited", "q:r:visits"])
    erase(node, "q")
    assert keys(redis) == []


@pytest.mark.parametrize("later", ["users", "users:m"])
def test_search_takes_no_value_of_another_entity_type_for_the_erased_one(servers, redis, later):
    def text(edited, never):
        document = json.loads(shop("plain", edited=[edited], never={"features": [never], "where": "event.amount > 5"}))
        document["entities"]["address"] = {"join_keys": ["ip"]}
        document["feature_views"]["addresses"] = document["feature_views"]["users"] | {"entity": "address"}
        return json.dumps(document)

    node = start(servers, redis, text("users", "users"))
    node.command("apply", servers.write("later.yaml", text("addresses", later)), *WAIT)
    pay(node, "ann", ip="3")
    until("it has sent", lambda: keys(redis))
    assert not verify(node, "3")["found"]


def test_redis_is_left_alone_below_level_5(servers, redis):
    text = shop("plain", users=["users:n"]).replace('"version": 2, ', "")
    node = start(servers, redis, text, level=4)
    pay(node, "ann")
    erase(node, "bob")
    pay(node, "bob")
    until("it has sent", lambda: sink(node, "users")["sent"] == 2)
    assert redis("GET", "bob:_fg:users").count(":") == 2
    assert "not changed: Redis" in node.command("erase", "verify", "user=eve").stdout

    node.command("upgrade")
    erase(node, "ann")
    assert keys(redis) == ["bob:_fg:users", "bob:n"]
