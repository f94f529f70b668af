"""Nothing in use is removed by surprise: the record of reads, the question, `protected` and `deprecated`."""

import time
from datetime import datetime

import pytest

from access_rules import Access
from kafka_topics import payment
from servers import featuregrid, until
from shifted_clock import ShiftedClock
from team_folders import (
    TOTAL,
    caller_of,
    edited,
    file_of,
    in_force,
    one_node,
    refusal,
    restart_empty,
    shop,
    three_nodes,
    values,
    view,
)
from terminals import on_terminal

WITH_BUYERS = edited(shop(), {"feature_views.buyers": view(bought=TOTAL)})
WITH_USERS = edited(
    WITH_BUYERS,
    {
        "feature_views.spend.derived.twice": "total * 2",
        "joined_views.both": {"joins": {"paid": "spend"}, "derived": {"more": "paid.twice + 1"}},
        "feature_services.model": {"features": ["both:more"]},
    },
)
KEYS = [{"name": "user_id", "values": ["u1"]}]


def readers(caller):
    usage = caller.call("GetUsage").usage
    return {it.service or it.feature: [read.identity for read in it.reads] for it in usage if it.reads}


def test_plan_names_a_read_at_another_node_before_a_restart_of_all(servers, kafka, s3):
    access = Access(servers)
    token = access.token("scorer", "read")
    cluster = three_nodes(servers, kafka, s3.url, file_of(servers, WITH_BUYERS), *access.cluster_flags())
    shorter, began = file_of(servers, shop()), int(time.time())
    values(cluster[2], "buyers", env=access.environment(token))
    ended = time.time()

    def assert_named():
        plan = cluster[0].json("plan", shorter)[-1]
        [usage] = plan["usage"]
        [read] = usage["reads"]
        assert (usage["subject"], read["identity"]) == ("buyers:bought", "token:scorer")
        assert began <= datetime.fromisoformat(read["time"]).timestamp() <= ended
        assert "buyers" in "".join(plan["warnings"]) and "token:scorer" in cluster[1].command("plan", shorter).stdout

    assert_named()
    until("the read is stored", (s3.files / "usage/reads").exists)
    for kill in (True, False):
        restart_empty(cluster, kill)
        assert_named()


def test_each_way_to_read_counts_only_the_features_that_it_uses(servers):
    caller = caller_of(servers, node := one_node(servers, WITH_USERS))
    node.command("push", "payments", payment("u1"))
    node.command("explain", "spend:total", "user_id=u1")
    assert readers(caller) == {}
    caller.call("GetFeatures", service="model", keys=KEYS)
    assert readers(caller) == {it: ["anonymous"] for it in ("model", "more", "twice", "total")}
    node.online_features(["spend:payments"], {"user_id": ["u1"]})
    unread = node.command("usage", "--unread").stdout
    assert "bought" in unread and "spend" not in unread
    node.command("push", "payments", payment("u1"), "--features", "buyers")
    sink = {"trigger": "event", "features": ["buyers"], "parquet": {"every": "1m"}}
    node.command("apply", file_of(servers, edited(WITH_USERS, {"sinks.log": sink})))
    node.command("push", "payments", payment("u1"))
    until("the sink has read", lambda: set(readers(caller)["bought"]) == {"anonymous", "sink:log"})
    assert "spnd" in refusal(node, "usage", "spnd")


def test_terminal_is_asked_and_a_script_is_warned(servers):
    node = one_node(servers, WITH_BUYERS)
    shorter, longer = file_of(servers, shop()), file_of(servers, WITH_BUYERS)

    def removes(answer, *flags):
        code, shown = on_terminal(node, answer, "apply", shorter, *flags)
        is_removed = "buyers" not in in_force(node)["feature_views"]
        assert is_removed == (code == 0), shown
        node.command("apply", longer)
        values(node, "buyers")
        return is_removed

    assert removes("n"), "nobody has read it yet"
    assert [removes("n"), removes(""), removes("y"), removes("n", "--yes")] == [False, False, True, True]
    assert "buyers" in node.command("apply", shorter, input="").stderr
    assert "buyers" not in in_force(node)["feature_views"]


def test_read_of_eight_days_ago_is_listed_without_a_warning(servers):
    clock = ShiftedClock(servers.path("shift"))
    clock.set_ahead(0)
    values(node := one_node(servers, WITH_BUYERS, env=clock.env), "buyers")
    for days, warnings in ((6, 1), (8, 0)):
        node.stop()
        clock.set_ahead(days * 86_400)
        plan = node.start().ready().json("plan", file_of(servers, shop()))[-1]
        assert plan["usage"][0]["reads"] and len(plan["warnings"]) == warnings


def test_damaged_record_of_reads_stops_nothing_and_is_reported(servers):
    values(node := one_node(servers, WITH_BUYERS), "buyers")
    node.stop()
    stored = node.data / "objects/usage/reads"
    stored.write_bytes(stored.read_bytes()[:-3])
    assert node.start().ready().json("plan", file_of(servers, shop()))[-1]["warnings"]
    values(node)
    node.stop()
    assert "total" in readers(caller_of(servers, node.start().ready()))


@pytest.mark.parametrize(
    "path",
    [
        pytest.param("feature_services.model", marks=pytest.mark.quick),
        "joined_views.both",
        "feature_views.spend",
        "feature_views.spend.features.total",
    ],
)
def test_protection_holds_until_an_earlier_apply_lifts_it(servers, path):
    node = one_node(servers, protected := edited(WITH_USERS, {f"{path}.protected": True}))
    removal = file_of(servers, shop(feature_views={"buyers": view(bought=TOTAL)}))
    for change in (
        {"feature_views.spend.features.total.window": "1h"},
        {"feature_views.spend.features.total.window": "1h", f"{path}.protected": False},
        {"feature_views.spend.where": "amount > 1"},
        {"sources.payments.fields.amount.path": "cents"},
    ):
        assert "protected" in refusal(node, "apply", file_of(servers, edited(protected, change)), "--yes"), change
    for command in (["plan"], ["apply"], ["apply", "--from-now"]):
        assert "protected" in refusal(node, *command, removal)
    assert in_force(node) == protected
    addition = {"feature_views.spend.features.mean": {"mean": "amount", "window": "24h"}}
    node.command("apply", file_of(servers, edited(protected, addition)))
    node.command("apply", file_of(servers, edited(WITH_USERS, addition)))
    node.command("apply", removal)


def test_start_with_a_shorter_file_removes_nothing_protected(servers):
    node = one_node(servers, protected := edited(WITH_BUYERS, {"feature_views.buyers.protected": True}))
    node.stop()
    node.flags[1] = file_of(servers, shop())
    assert in_force(node.start().ready()) == protected and "is protected" in node.log()


def test_deprecation_reaches_only_those_who_use_the_object(servers):
    caller = caller_of(servers, node := one_node(servers, WITH_USERS))
    assert not caller.call("GetFeatures", views=["spend"], keys=KEYS).deprecations
    changes = {"feature_views.spend.features.total.deprecated": "Use bought.", "feature_services.old": ["spend:total"]}
    file = file_of(servers, edited(WITH_USERS, changes))
    for done in (featuregrid("validate", file), node.command("plan", file)):
        assert "Use bought." in done.stdout + done.stderr
    node.command("apply", file)
    for selection in ({"views": ["spend"]}, {"service": "old"}):
        [sentence] = caller.call("GetFeatures", keys=KEYS, **selection).deprecations
        assert "total" in sentence and "Use bought." in sentence
    assert not caller.call("GetFeatures", features=["spend:payments"], keys=KEYS).deprecations
    for command in (["get", "spend", "user_id=u1"], ["push", "payments", payment("u1"), "--features", "spend"]):
        assert node.command(*command).stderr.count("Use bought.") == 1

    node.command("apply", file_of(servers, edited(WITH_USERS, changes | {"sources.payments.deprecated": "Use v2."})))
    for events in ([payment("u1")], ["--events", servers.write("events.jsonl", payment("u1"))]):
        assert node.command("push", "payments", *events).stderr.count("Use v2.") == 1
