"""A right to an object on a shared topic or file opens neither its raw records nor the right to append to it."""

import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from access_rules import Access
from console_shop import ANY_PORT, console_of, fetch
from kafka_topics import millis
from past_payments import iso
from servers import WAIT, until
from team_folders import SOURCE, TOTAL, edited, file_of, refusal, shop, values, view

MARK = "918273645"
CREDIT = {"user_id": {"from": "key"}, "credit": {"path": "credit", "type": "int"}}
PROFILES = {"entity": "user", "kafka": {"topic": "profiles"}, "format": "json", "fields": CREDIT}
TIERS = {
    "entity": "user",
    "files": {"connection": "exports", "path": "people/all.csv"},
    "fields": {"user_id": "user_id", "tier": {"path": "tier", "type": "text"}},
}
PLATFORM = shop(owner="platform", tables={"profiles": PROFILES, "tiers": TIERS})
ALL_ROLES = ["read", "push", "define", "operate"]
# Everything that a grant for an object can give.
OBJECT_GRANTS = {"sources": "payments", "views": ["spend", "profiles", "tiers"]}


class SharedCluster:
    """Each record of the platform has a marked value that none of its fields declares."""

    def __init__(self, servers, *flags):
        self.servers, self.access = servers, Access(servers)
        self.tokens = {team: self.access.token(team) for team in ("platform", "ads", "risk")}
        for team in self.tokens:
            self.grant(team, ALL_ROLES, owner=team)
            self.grant(team, ["read"], **OBJECT_GRANTS)
        (exports := servers.path("exports") / "people").mkdir(parents=True)
        (exports / "all.csv").write_text(f"user_id,tier,secret\nu1,gold,{MARK}\n")
        env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports.parent}"}
        self.node = self.access.node("--only", *ANY_PORT, *flags, definitions=file_of(servers, PLATFORM), env=env)
        self.pay()
        self.pay(seconds_ahead=-7200)
        self.node.command(
            "push", "profiles", json.dumps({"user_id": "u1", "credit": 500, "secret": int(MARK)}), "--key", "u1"
        )
        for table in ("profiles", "tiers"):
            self.node.command("tables", "sync", table, *WAIT)

    def grant(self, team, roles, **only):
        self.access.rules["grants"].append(edited({"to": f"token:{team}", "may": roles, "only": only}, {}))

    def share(self, team, roles, **only):
        self.grant(team, roles, **only)
        self.access.reload(self.node)

    def pay(self, seconds_ahead=-2):
        event = {"user_id": "u1", "amount": 5, "secret": int(MARK), "ts": millis(seconds_ahead)}
        self.node.command("push", "payments", json.dumps(event), "--key", "u1", check=False)

    def ask(self, team, *arguments):
        return self.node.command(*arguments, token=self.tokens[team], check=False)

    def apply(self, team, **sections):
        return self.ask(team, "apply", "--only", file_of(self.servers, {"owner": team} | sections), "--yes", *WAIT)

    def served(self):
        self.node.command("tables", "sync", "profiles", *WAIT)
        self.node.digest()
        return [values(self.node, name) for name in ("spend", "profiles", "tiers")]


@pytest.fixture
def cluster(servers):
    return SharedCluster(servers)


def is_denied(done, words):
    return done.returncode == 1 and "may not" in done.stderr and words in done.stderr


@pytest.mark.quick
def test_later_table_needs_a_grant_to_read_and_another_to_push(cluster):
    before = cluster.served()
    assert is_denied(cluster.apply("ads", tables={"copy": PROFILES}), "only: { topics: profiles }")
    for team in ("ads", "risk"):
        cluster.share(team, ["read"], topics="profiles")
        assert cluster.apply(team, tables={f"{team}_copy": PROFILES}).returncode == 0
    for push in (['{"credit": 1}'], ["--delete"]):
        assert is_denied(cluster.ask("ads", "push", "ads_copy", *push, "--key", "u1"), "first declared")
    assert cluster.served() == before and MARK in cluster.ask("ads", "events", "ads_copy").stdout

    # The later objects take nothing from the owner, also after a restart.
    cluster.node.stop()
    cluster.node.start().ready()
    assert cluster.ask("platform", "push", "profiles", '{"credit": 7}', "--key", "u1").returncode == 0
    own = edited(PLATFORM, {"tables.more": PROFILES})
    assert cluster.ask("platform", "apply", "--only", file_of(cluster.servers, own), *WAIT).returncode == 0
    cluster.share("ads", ["push"], topics="prof*")
    assert cluster.ask("ads", "push", "ads_copy", '{"credit": 1}', "--key", "u1").returncode == 0


def test_existing_object_keeps_running_and_is_named(cluster):
    own = {"tables": {"names": TIERS}}
    assert is_denied(cluster.apply("ads", **own), "only: { paths: exports/people/all.csv }")
    cluster.node.command("apply", "--only", file_of(cluster.servers, {"owner": "ads"} | own), *WAIT)
    [warning] = cluster.node.status()["warnings"]
    assert "`names`" in warning and "token:ads" in warning and warning in cluster.ask("ads", "status").stdout
    assert "names" not in cluster.ask("risk", "status").stdout

    assert (
        cluster.apply("ads", **own).returncode == 0
        and "gold" in cluster.ask("ads", "get", "names", "user_id=u1").stdout
    )
    wider = edited(own, {"tables.names.fields.secret": {"path": "secret", "type": "int"}})
    assert is_denied(cluster.apply("ads", **wider), "ask for a grant")
    cluster.share("ads", ["read"], paths="exports/people")
    assert cluster.node.status()["warnings"] == [] and cluster.apply("ads", **wider).returncode == 0


def test_operator_restricts_the_topics_and_paths_of_a_team(cluster):
    cluster.share("ads", ["define"], topics="ads_*", paths="exports/ads")
    assert "topic `ads_*`" in cluster.ask("ads", "access", "whoami").stdout
    for place in ({"kafka": {"topic": "salaries"}}, {"files": {"connection": "exports", "path": "ads2/x.csv"}}):
        table = {key: it for key, it in PROFILES.items() if key != "kafka"} | place
        assert is_denied(cluster.apply("ads", tables={"own": table}), "its grant of `define` is for")
    assert cluster.apply("ads", tables={"own": PROFILES | {"kafka": {"topic": "ads_own"}}}).returncode == 0


def drawn_objects(draw, number):
    """A source, a derived source, a table or a sink on a place of the platform, and what shows its values."""
    name = f"ads_{number}"
    path = draw.choice(["secret", "secret", "amount", "credit"])
    fields = {"user_id": draw.choice(["user_id", {"from": "key"}]), "x": {"path": path, "type": "int"}}
    topic = {"kafka": {"topic": draw.choice(["payments", "profiles", f"own_{number}"])}, "format": "json"}
    last = {f"{name}_view": view(x={"max": "x", "window": "24h"}) | {"source": name}}
    folder = draw.choice(["people/all.csv", "people", "./people/all.csv", "people//all.csv", "People/all.csv"])
    files = {"files": {"connection": "exports", "path": folder}, "fields": fields | {"user_id": "user_id"}}
    events = SOURCE | topic | {"fields": fields}
    rows = {"row_key": ["user_id"], "fields": fields, "event_timestamp": "ts"} | topic
    computed = {"x": draw.choice(["amount + p.credit", "secret", "p.secret"])}
    sink = {"trigger": "event", "features": ["spend"], "fields": ["amount"], "kafka": topic["kafka"]}
    return draw.choice(
        [
            {"tables": {name: {"entity": "user", "fields": fields} | topic}},
            {"tables": {name: {"entity": "user"} | files}},
            {"sources": {name: events}, "feature_views": last},
            {"sources": {name: rows}, "feature_views": last},
            {
                "sources": {name: {"from": "payments", "with": {"p": "profiles"}, "fields": computed}},
                "feature_views": last,
            },
            {"feature_views": {f"{name}_view": view(x={"max": path, "window": "24h"})}},
            {"sinks": {name: sink}},
        ]
    )


def attempts(name):
    event = json.dumps({"user_id": "u1", "amount": 1, "credit": 1, "ts": millis(-1)})
    for shown in (name, f"{name}_view"):
        yield "get", shown, "user_id=u1"
        yield "explain", shown, "user_id=u1", "--events"
    yield "events", name
    yield "dlq", "ls", "--source", name
    yield "push", name, event, "--key", "u1"
    yield "push", name, "--delete", "--key", "u1"
    yield "dlq", "replay", "--source", name
    yield from (("dlq", "ls"), ("dlq", "replay"), ("status",), ("tables",))


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.quick), *range(1, 6)])
def test_no_object_of_a_team_reads_a_marked_value_or_changes_a_served_one(servers, seed):
    cluster, draw = SharedCluster(servers), random.Random(seed)
    before, applied = cluster.served(), 0
    for number in range(14):
        objects = drawn_objects(draw, number)
        # Odd seeds may read the topics. The marked values are then theirs, but they still must not change anything.
        if seed % 2 and not number:
            cluster.share("ads", ["read"], topics=["payments", "profiles"])
        done = cluster.apply("ads", **objects)
        shown = done.stdout + done.stderr
        if done.returncode == 0:
            applied += 1
            for arguments in attempts(f"ads_{number}"):
                done = cluster.ask("ads", *arguments)
                shown += done.stdout + done.stderr
            for page in (f"events?source=ads_{number}", "dead-letters"):
                shown += fetch(console_of(cluster.node) + page, authorization=f"Bearer {cluster.tokens['ads']}").text
        assert seed % 2 or MARK not in shown.replace(",", ""), objects
        assert cluster.served() == before, objects
    assert applied


def test_derived_source_shows_its_fields_but_not_the_payloads(cluster):
    derived = {"from": "payments", "with": {"p": "profiles"}, "fields": {"x": "amount + p.credit"}}
    totals = {"totals": view(x=TOTAL) | {"source": "priced"}}
    assert cluster.apply("ads", sources={"priced": derived}, feature_views=totals).returncode == 0
    cluster.pay()
    cluster.node.digest()
    shown = cluster.ask("ads", "events", "priced").stdout
    assert "amount=5" in shown and "hidden" in shown and MARK not in shown
    assert is_denied(cluster.ask("ads", "dlq", "ls", "--source", "priced"), "raw records")
    assert MARK in cluster.node.command("events", "priced").stdout


@pytest.mark.parametrize("command", ["import", "erase"])
def test_command_waits_for_the_backfill_of_another_team(servers, command):
    cluster = SharedCluster(servers, "--backfill-rate", 1)
    node = cluster.node
    events = [{"user_id": "u2", "amount": 1, "ts": millis(-5)}] * 5000
    node.command("push", "payments", "--events", servers.write_lines("events.jsonl", events))
    slow = file_of(servers, {"owner": "ads", "feature_views": {"slow": view(total=TOTAL)}})
    assert cluster.ask("ads", "apply", "--only", slow, "--detach").returncode == 0

    past = servers.write_lines("past.jsonl", [{"user_id": "u3", "amount": 1, "ts": millis(-20_000)}])
    until_then = ["--until", iso(millis(-19_000) / 1000), "--complete", "--detach"]
    arguments = {"import": ["payments", past, *until_then, "--wait"], "erase": ["user_id=u2", "--timeout"]}[command]
    assert "a backfill is running" in refusal(node, command, *arguments, "1s")
    call = {"import": "Import", "erase": "Erase"}[command]
    calls = node.log().count(call)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(node.command, command, *arguments, "10m")
        until("the command has reached the node", lambda: node.log().count(call) > calls)
        node.command("apply", "--cancel")
        waiting.result()
