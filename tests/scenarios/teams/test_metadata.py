"""Descriptions, owners and tags, and the amendments that change them."""

import pytest

from kafka_topics import millis, payment
from past_payments import iso
from servers import WAIT, featuregrid, json_lines, until
from team_folders import TOTAL, caller_of, edited, file_of, in_force, one_node, restart_empty, shop, three_nodes, values
from terminals import on_terminal

DESCRIPTION = "feature_views.spend.description"
PROFILES = {
    "entity": "user",
    "kafka": {"topic": "profiles"},
    "format": "json",
    "fields": {"user_id": "user_id", "age": {"path": "age", "type": "int"}},
}
ALL_KINDS = {
    "feature_views.spend.derived.mean": {"expr": "total / payments"},
    "tables.profiles": PROFILES,
    "joined_views.both": {"joins": {"paid": "spend"}, "derived": {"twice": {"expr": "paid.total * 2"}}},
    "feature_services.model": {"features": ["spend"]},
    "sinks.log": {"trigger": "event", "features": ["spend"], "parquet": {"every": "1m"}},
}


def described(caller):
    """The metadata of everything that has some, by name."""
    whole = caller.call("Describe").description
    views = [*whole.views, *whole.joined_views]
    features = [it for view in views for it in view.features]
    named = [*features, *whole.entities, *whole.sources, *views, *whole.services, *whole.sinks]
    return {it.name: it.metadata for it in named if it.HasField("metadata")}


@pytest.mark.quick
def test_metadata_of_each_kind_reaches_describe_without_a_pause(servers):
    node = one_node(servers, plain := edited(shop(), ALL_KINDS))
    caller, barriers = caller_of(servers, node), node.barriers()
    assert described(caller) == {}
    paths = [*ALL_KINDS, "entities.user", "sources.payments", "feature_views.spend", "tables.profiles.fields.age"]
    paths += ["feature_views.spend.features.total", "joined_views.both.derived.twice"]
    changes = {f"{it}.description": it for it in paths} | {f"{it}.tags": {"tier": 1} for it in paths}
    changes |= {"owner": "risk", "feature_views.spend.features.total.owner": "finance"}
    reply = node.json("apply", file_of(servers, edited(plain, changes)))[-1]
    assert (reply["control_index"], reply["paused_ms"], node.barriers()) == (0, 0, barriers)
    found = described(caller)
    for path in paths:
        metadata = found[name := path.split(".")[-1]]
        assert (metadata.description, dict(metadata.tags)) == (path, {"tier": "1"})
        assert metadata.owner == ("finance" if name == "total" else "risk")


def test_control_characters_of_metadata_do_not_reach_a_terminal(servers):
    text = "\x1b[2J\x9b<b>"
    changes = {DESCRIPTION: text, "feature_views.spend.deprecated": text, "feature_services.model": ["spend"]}
    node = one_node(servers, shop())
    file = file_of(servers, edited(shop(owner="risk"), changes))
    for command in (["plan", file], ["apply", file], ["get", "spend", "user_id=u1"], ["usage"], ["definitions"]):
        code, shown = on_terminal(node, "", *command)
        assert code == 0 and "\x1b[2J" not in shown and "\x9b" not in shown, shown
    assert described(caller_of(servers, node))["spend"].description == text


def test_amendments_outlast_kills_a_split_an_import_and_a_copy(servers, kafka, s3):
    cluster = three_nodes(servers, kafka, store := f"{s3.url}/first", file_of(servers, shop()))
    cluster.topic.produce([payment("u1", 5), payment("u1", 7)])

    def assert_everywhere(text, total):
        for node in cluster:
            until("the node has the text", lambda: in_force(node)["feature_views"]["spend"].get("description") == text)
            until("the node has the events", lambda: values(node)["total"] == total)

    def amend(node, text):
        before = node.status()["control_index"], [it.barriers() for it in cluster]
        reply = node.json("apply", file_of(servers, edited(shop(), {DESCRIPTION: text})))[-1]
        assert (reply["control_index"], [it.barriers() for it in cluster]) == before

    for node in cluster:
        amend(node, node.name)
        assert_everywhere(node.name, 12)
    amend(cluster[0], "before the kill")
    restart_empty(cluster, kill=True)
    assert_everywhere("before the kill", 12)
    cluster.taken_over()
    cluster[1].command("ranges", "split", "--to", 8, *WAIT)
    assert_everywhere("before the kill", 12)

    amend(cluster[2], "before the import")
    past = servers.write("past.jsonl", payment("u1", 100, -4 * 3600))
    cluster[0].command("import", "payments", past, "--until", iso(millis(-3 * 3600) // 1000), "--complete")
    assert_everywhere("before the import", 112)

    amend(cluster[1], "before the copy")
    served = servers.write_lines("served.jsonl", cluster[0].json("get", "spend", "user_id=u1"))
    caller_of(servers, cluster[0]).call("WaitDurable", history=True)
    featuregrid("store", "copy", store, copy := f"{s3.url}/copy")
    for url in (store, copy):
        featuregrid("snapshot", "verify", "--store", url)
        files = ["--spine", served, "--compare", served, "-o", table := servers.path("table.jsonl")]
        featuregrid("training-set", file_of(servers, in_force(cluster[0])), "--events", url, *files)
        assert json_lines(table.read_text())[0]["features"]["total"] == 112
    for node in cluster:
        node.flags[node.flags.index(store)] = copy
    restart_empty(cluster)
    assert any(it.reads for it in caller_of(servers, cluster[0]).call("GetUsage").usage)
    assert_everywhere("before the copy", 112)

    larger = edited(shop(), {"feature_views.spend.features.large": TOTAL | {"where": "amount > 5"}})
    cluster[2].command("apply", file_of(servers, larger))
    assert values(cluster[2])["large"] == 107
    assert_everywhere(None, 112)
