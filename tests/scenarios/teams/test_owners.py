"""`--only` and a limited `define`: each team changes its own objects, and nothing else."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from access_rules import Access
from kafka_topics import Topic, payment
from servers import featuregrid, until
from team_folders import (
    SOURCE,
    TOTAL,
    edited,
    file_of,
    folder_of,
    in_force,
    one_node,
    refusal,
    restart_empty,
    shop,
    text_of,
    three_nodes,
    values,
    view,
)

TEAMS = ("ads", "risk")
CHANGES = 20
PLATFORM = shop(owner="platform")


def objects_of(team, changes=1):
    """Each change adds a feature with the value of its number. Every fourth one needs a backfill."""
    document = {"owner": team, "feature_views": {team: view()}}
    for number in range(1, changes + 1):
        if number % 4 == 1:
            change = {f"feature_views.{team}.features.{team}_{number}": TOTAL | {"where": f"amount == {number}"}}
        else:
            change = {f"feature_views.{team}.derived.{team}_{number}": f"{team}_1 * {number}"}
        document = edited(document, change)
    return document


def environment_of(access, team):
    token = access.token(team)
    access.rules["grants"] += [
        {"to": f"token:{team}", "may": ["read", "define"], "only": {"owner": team}},
        {"to": f"token:{team}", "may": ["read"], "only": {"sources": "payments"}},
    ]
    return access.environment(token)


def attempts(team, other):
    """The documents and flags with which a team would change or use what is not its own."""
    own = objects_of(team)
    for change in (
        {f"feature_views.{other}": view(taken=TOTAL)},
        {"feature_services.taken": [other]},
        {"joined_views.taken": {"joins": {"it": other}, "derived": {"copy": f"it.{other}_1"}}},
        {"sinks.taken": {"trigger": "event", "features": [other], "parquet": {"every": "1m"}}},
        {"sources.payments": SOURCE | {"allowed_lateness": "2h"}},
    ):
        yield edited(own, change), ["--only"]
    yield objects_of(other), ["--only"]
    yield {"owner": other}, ["--only"]
    yield own, ["--only", "--rebuild", other]
    yield PLATFORM, []


def test_two_teams_apply_at_the_same_time_and_neither_undoes_the_other(servers, kafka, s3):
    access = Access(servers)
    environments = {team: environment_of(access, team) for team in TEAMS}
    platform = folder_of(servers, {"shop.yaml": PLATFORM})
    cluster = three_nodes(servers, kafka, s3.url, platform, "--only", *access.cluster_flags())
    cluster.topic.produce(payment("u1", amount) for amount in range(1, CHANGES + 1))

    def apply_all(team):
        for changes in range(1, CHANGES + 1):
            folder = folder_of(servers, {"views.yaml": objects_of(team, changes)})
            node = cluster[changes * (1 + TEAMS.index(team)) % 3]
            reply = node.json("apply", "--only", folder, env=environments[team])[-1]
            # If the other team had undone the last change, this one would have two.
            assert len(reply["changes"]) == 1, reply

    def assert_all_in_force():
        for node in cluster:
            for team in TEAMS:
                expected = {f"{team}_{number}": number for number in range(1, CHANGES + 1)}
                until("the node has all changes", lambda: values(node, team, env=environments[team]) == expected)

    with ThreadPoolExecutor() as pool:
        list(pool.map(apply_all, TEAMS))
    assert_all_in_force()

    # What the chart's job runs at an upgrade, and then a start with a file that has never been applied.
    upgraded = edited(PLATFORM, {"feature_services.of_the_job": ["spend"]})
    cluster[0].command("apply", "--only", file_of(servers, upgraded))
    assert_all_in_force()
    (platform / "shop.yaml").write_text(text_of(edited(upgraded, {"feature_services.of_the_start": ["spend"]})))
    restart_empty(cluster)
    assert_all_in_force()
    assert "of_the_job" in in_force(cluster[0])["feature_services"]


def test_each_attempt_on_the_objects_of_another_team_is_refused_and_audited(servers):
    access = Access(servers)
    environments = {team: environment_of(access, team) for team in TEAMS}
    files = {"shop.yaml": PLATFORM} | {f"{team}.yaml": objects_of(team) for team in TEAMS}
    node = access.node("--access-audit", access.audit, definitions=folder_of(servers, files))
    before = in_force(node)
    for team, other in (TEAMS, reversed(TEAMS)):
        for document, flags in attempts(team, other):
            known = len(access.audited())
            said = refusal(node, "apply", file_of(servers, document), *flags, env=environments[team])
            ends = until("it is audited", lambda: [it for it in access.audited()[known:] if it["outcome"] != "started"])
            assert (ends[-1]["identity"], ends[-1]["call"]) == (f"token:{team}", "Apply")
            assert "denied" in ends[-1]["outcome"], (document, said)
    assert in_force(node) == before


def test_owner_of_a_source_cannot_redefine_the_features_of_others(servers):
    access = Access(servers)
    environment = environment_of(access, "platform")
    node = access.node(definitions=folder_of(servers, {"shop.yaml": PLATFORM, "risk.yaml": objects_of("risk")}))
    for change in (
        {"sources.payments.fields.amount.path": "cents"},
        {"sources.payments.fields.amount": None, "feature_views.spend.features.total": None},
    ):
        file = file_of(servers, edited(PLATFORM, change))
        assert "risk" not in refusal(node, "apply", "--only", file, env=environment)
    file = file_of(servers, edited(PLATFORM, {"sources.payments.fields.shop": "shop"}))
    done = node.command("apply", "--only", file, env=environment)
    assert "risk" not in done.stdout + done.stderr


@pytest.mark.quick
def test_only_replaces_the_objects_of_one_owner(servers):
    node = one_node(servers, shop())
    spend = {"owner": "platform", "feature_views": shop()["feature_views"]}
    for document in (objects_of("ads"), {"owner": "risk", "feature_services": {"model": ["ads"]}}):
        node.command("apply", "--only", file_of(servers, document), "--from-now")
    for document, words in (
        (edited(objects_of("ads"), {"owner": None}), ["definitions.yaml:2:", "owner"]),
        (edited(objects_of("ads"), {"feature_services.b": {"features": ["ads"], "owner": "risk"}}), ["ads", "risk"]),
        (objects_of("ads") | {"owner": "risk"}, ["ads"]),
        (objects_of("ads") | {"project": "other"}, ["other", "shop"]),
        ({"owner": "ads"}, ["model", "another owner"]),
        (edited(spend, {"feature_views.spend.where": "amount > 1"}), ["spend", "owner"]),
    ):
        said = refusal(node, "apply", "--only", file_of(servers, document))
        assert all(it in said for it in words), said
    for document in (spend, {"owner": "risk"}, {"owner": "ads"}):
        node.command("apply", "--only", file_of(servers, document))
    assert in_force(node) == edited(shop(), {"feature_views.spend.owner": "platform"})


@pytest.mark.parametrize("is_empty", [False, True], ids=["same data folder", "empty data folder"])
def test_start_applies_an_edit_of_its_owner_and_undoes_nothing(servers, kafka, is_empty):
    Topic(kafka, name="payments")
    node = one_node(
        servers, PLATFORM, "--only", "--brokers", kafka.address, "--store", f"file://{servers.path('store')}"
    )

    def services_after_a_start():
        node.stop()
        node.data = servers.path("node") if is_empty else node.data
        return set(in_force(node.start().ready())["feature_services"])

    node.command("apply", "--only", file_of(servers, edited(PLATFORM, {"feature_services.applied": ["spend"]})))
    node.command("apply", "--only", file_of(servers, {"owner": "ads", "feature_services": {"ads": ["spend"]}}))
    assert services_after_a_start() == {"ads", "applied"}
    node.flags[1].write_text(text_of(edited(PLATFORM, {"feature_services.edited": ["spend"]})))
    assert services_after_a_start() == {"ads", "edited"}


def test_grant_that_names_nothing_is_a_warning_and_holds_when_the_view_comes(servers):
    access = Access(servers)
    token = access.token("early", "read")
    access.rules["grants"][-1]["only"] = {"views": "ads"}
    node = access.node(definitions=(file := file_of(servers, shop())))
    place = f"access.yaml:{len(access.text().splitlines())}:"
    assert place in featuregrid("access", "check", access.file, "--definitions", file).stderr
    until("the node warns", lambda: any("WARN" in it and place in it for it in node.log().splitlines()))
    assert "ads" in node.command("access", "whoami", token=token).stdout
    node.command("apply", "--only", file_of(servers, objects_of("ads")))
    assert list(values(node, "ads", token=token)) == ["ads_1"]
    access.rules["grants"][-1]["only"] = {"views": "spend"}
    access.reload(node)
    assert "token:early" in refusal(node, "get", "ads", "user_id=u1", token=token)


@pytest.mark.parametrize("only", [None, {}, "ads", {"view": "ads"}, {"views": []}, {"owner": None}], ids=str)
def test_limit_that_is_empty_or_misspelled_is_a_mistake(servers, only):
    access = Access(servers)
    access.rules["grants"][0]["only"] = only
    done = featuregrid("access", "check", access.flags()[1], check=False)
    assert done.returncode == 1 and "access.yaml:" in done.stderr
