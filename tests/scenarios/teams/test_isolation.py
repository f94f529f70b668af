"""With a limited token, no method, route or page shows a name, a key or a value of another team.

Two teams have the same objects under their own prefixes. Each request names the objects of a team: its own, the other
one, or one that does not exist. The last two differ by a letter, so that a suggestion would give the other one away.
"""

import html
import json
import re
from dataclasses import dataclass
from urllib.parse import parse_qs, urlsplit

import grpc
import pytest

from access_rules import ROLES, Access
from console_shop import ANY_PORT, console_of, fetch
from kafka_topics import Topic, millis
from manual_pages import section
from mock_http import serve
from servers import ROOT, WAIT, Servers, until
from team_folders import folder_of

OWN, OTHER, UNKNOWN = "ads", "zebra", "zebro"
AMOUNTS = {OWN: 5, OTHER: 918_273_645}
OTHER_DATA = re.compile(f"key-of-{OTHER}|about {OTHER}|918,?273,?645")
LIMITS = {
    "owner": {"owner": OWN},
    "view": {"views": "ads_spend"},
    "joined view": {"views": ["ads_joined"]},
    "service": {"services": "ads_model"},
    "source": {"sources": "ads_events"},
}
OBJECTS = """owner: TEAM
entities:
  TEAM_user: { join_keys: [TEAM_id], description: about TEAM }
sources:
  TEAM_events:
    kafka: { topic: TEAM_topic }
    format: json
    fields: { TEAM_id: id, TEAM_amount: { path: amount, type: int } }
    event_timestamp: ts
    allowed_lateness: 1h
tables:
  TEAM_table:
    entity: TEAM_user
    files: { connection: exports, path: TEAM.csv }
    fields: { TEAM_id: id, TEAM_score: { path: score, type: int } }
joined_views:
  TEAM_joined: { joins: { paid: TEAM_spend }, derived: { TEAM_copy: paid.TEAM_total } }
sinks:
  TEAM_sink: { trigger: event, features: [TEAM_spend], http: { connection: pager } }
feature_services:
  TEAM_model: ["TEAM_spend:TEAM_total"]
feature_views:
  TEAM_spend:
    deprecated: about TEAM
    entity: TEAM_user
    source: TEAM_events
    features:
      TEAM_total: { sum: TEAM_amount, window: 24h }
      TEAM_count: { count: true, window: 24h }
"""
# Objects of the other team that use those of the own one.
DEPENDENTS = """owner: zebra
feature_views:
  zebra_guest: { entity: ads_user, source: ads_events, features: { zebra_most: { max: ads_amount, window: 24h } } }
joined_views:
  zebra_across: { joins: { paid: ads_spend }, derived: { zebra_twice: paid.ads_total * 2 } }
feature_services:
  zebra_mixed: [ads_spend, zebra_guest]
sinks:
  zebra_copy: { trigger: event, features: [ads_spend], http: { connection: pager } }
"""
WHOLE_CLUSTER = {
    "GetDigest": {},
    "Upgrade": {},
    "Erase": {},
    "GetErasures": {},
    "VerifyErasure": {},
    "MoveRange": {"range": "0/1", "node": "none"},
    "SplitRanges": {"ranges": 4},
    "ForgetMember": {"node": "none"},
    "Drain": {"undo": True},
    "GetRanges": {"busy": True},
    "SetHealthReference": {"clear": True},
    "PurgeSource": {"source": "none"},
    "/metrics": {},
}
LISTS = ("Describe", "GetStatus", "GetDefinitions", "GetUsage", "GetBackfill", "ListSinks", "ListTables", "ListSources")
# Their empty request is the only one. All other methods get it too.
WITHOUT_NAMES = (
    *LISTS,
    "Check",
    "Watch",
    "ServerReflectionInfo",
    "GetIdentity",
    "GetMembers",
    "WaitDurable",
    "GetTraffic",
)


def event(key, amount):
    return json.dumps({"id": key, "amount": amount, "ts": millis(-2)}).encode()


def named_requests(team):
    """For each method, the requests that name objects of the team."""
    source, view, joined, table = (f"{team}_{it}" for it in ("events", "spend", "joined", "table"))
    keys, sink, model = {f"{team}_id": "u1"}, {"sink": f"{team}_sink"}, {"service": f"{team}_model"}
    selections = [{"views": [view]}, {"views": [joined]}, {"views": [table]}, model]
    columns = {"keys": [{"name": f"{team}_id", "values": ["u1"]}]}
    service = {"name": "more.yaml", "text": f"owner: {OWN}\nfeature_services: {{ more: [{view}] }}"}
    files = [{"name": "own.yaml", "text": OBJECTS.replace("TEAM", OWN)}, service]
    return {
        "GetFeatures": [
            *(it | columns for it in [*selections, {"features": [f"{view}:{team}_total"], "packed": True}]),
            {"views": [view], "entities": [{"parts": ["u1"]}]},
        ],
        "Push": [
            {"source": source, "payload": event("u2", 1)},
            *({"source": "ads_events", "payload": event("u2", 1)} | it for it in ({"views": [view]}, model)),
        ],
        "PushMany": [{"source": source, "events": [{"payload": event("u2", 1)}]}],
        "GetActor": [{"view": view, "keys": keys}],
        "Explain": [
            {"view": view, "feature": f"{team}_total", "keys": keys, "events": True},
            {"view": joined, "feature": f"{team}_copy", "keys": keys},
        ],
        "GetFeatureHealth": [{"view": view}, {"view": view, "feature": f"{team}_total"}],
        "ListDeadLetters": [{"filter": {"source": source}}],
        "ReplayDeadLetters": [{"filter": {"source": source}, "dry_run": True}],
        "Apply": [{"files": files, "only": True, "dry_run": True, "backfill": True}],
        "Import": [{"source": source, "dry_run": True}],
        "PutImportFile": [{"source": source}],
        "StopSources": [{"sources": [table]}],
        "ResumeSources": [{"sources": [source], "dry_run": True}],
        "SyncTable": [{"table": table}, {"table": table, "compare": True}],
        "ShowSinkRecord": [sink | {"keys": keys}],
        "ResendSink": [sink],
        "ListSinkDeadLetters": [sink],
        "ReplaySinkDeadLetters": [sink | {"offset": 999}],
        "ListEvents": [{"source": source}, {"source": table}],
        "ListKeys": [{"view": view}, {"view": table}],
    }


def indirect_requests():
    """Requests that name nothing of the other team, but whose reply to an administrator would."""
    own = OBJECTS.replace("TEAM", OWN)
    yield "GetActor", {"keys": {"ads_id": "u1"}}
    yield "GetActor", {"keys": {"id": "u1"}}
    yield "GetFeatures", {"entities": [{"parts": ["u1"]}]}
    yield "GetFeatures", {"views": ["ads_spend"], "keys": [{"name": f"{UNKNOWN}_id", "values": ["u1"]}]}
    yield "Push", {"source": "ads_events", "payload": event(None, 1)}
    yield "PushMany", {"source": "ads_events", "events": [{"payload": event(None, 1)}]}
    for index in range(5):
        yield "GetBackfill", {"control_index": index}
    yield "Apply", {"definitions": f"project: shop\n{own}", "dry_run": True}
    for old, new in (("ads_spend", "ads_other"), ("24h", "1h"), ("path: amount", "path: a"), ("ads_amount", "a")):
        files = [{"name": "own.yaml", "text": own.replace(old, new)}]
        yield "Apply", {"files": files, "only": True, "dry_run": True, "backfill": True}


def queries(team):
    """Each page gets each of them."""
    return [
        f"view={team}_spend&feature={team}_total&key.{team}_id=u1&events=yes",
        f"view={team}_joined&feature={team}_copy&key.{team}_id=u1",
        f"entity={team}_user&key.{team}_id=u1",
        f"source={team}_events",
        f"sink={team}_sink",
        f"q={team}&owner={team}",
        f"select=feature_views.{team}_spend",
        "hot=yes&version=0",
    ]


@dataclass(frozen=True)
class Reply:
    status: object
    text: str


def call(caller, name, fields):
    try:
        replies = [caller.call(name)] if name == "Watch" else list(caller.start(name, **fields))
        return Reply("OK", "".join(map(str, replies)))
    except grpc.RpcError as error:
        return Reply(error.code().name, f"{error.details()} {error.trailing_metadata()}")


def reply_of(response):
    return Reply(response.status_code, response.text)


def leaks(request, reply):
    pattern = f".{{0,80}}(?:{OTHER}|{OTHER_DATA.pattern}).{{0,80}}"
    return [f"{request}: {it}" for it in re.findall(pattern, reply.text)[:1]]


def differences(request, replies):
    """The reply about the other team may repeat the names of the request, as that about an unknown team does."""
    own, other, unknown = replies
    is_alike = (other.status, other.text.count(OTHER)) == (unknown.status, unknown.text.count(UNKNOWN))
    found = [] if is_alike and not OTHER_DATA.search(other.text) else [f"{request}: {other} is unlike {unknown}"[:900]]
    return found + leaks(request, own) + leaks(request, unknown)


@pytest.fixture(scope="module")
def node():
    """Each team has events, dead letters, rejected rows, refused records, reads and an import."""
    with Servers() as servers:
        access, kafka = Access(servers), servers.kafka()
        tokens = {}
        for name, only in LIMITS.items():
            tokens[name] = access.token(name.replace(" ", ""), *ROLES)
            access.rules["grants"][-1]["only"] = only
        topics = {team: Topic(kafka, name=f"{team}_topic") for team in AMOUNTS}
        rows = {f"{team}.csv": f"id,score\nu1,{it}\nu2,1\nkey-of-{team},none\n" for team, it in AMOUNTS.items()}
        env = {
            "FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{folder_of(servers, rows)}",
            "FEATUREGRID_CONNECTIONS__PAGER__URL": serve(servers, lambda *_: (400, {}, b"refused")),
            "FEATUREGRID_LOG": "info",
        }
        files = {f"{team}.yaml": OBJECTS.replace("TEAM", team) for team in AMOUNTS} | {"shop.yaml": "project: shop"}
        flags = ["--brokers", kafka.address, "--store", f"file://{servers.path('store')}", "--snapshot-interval", "1s"]
        node = access.node(*flags, *ANY_PORT, definitions=folder_of(servers, files), env=env)
        node.command("apply", folder_of(servers, files | {"more.yaml": DEPENDENTS}), "--from-now")
        for team, amount in AMOUNTS.items():
            key = f"key-of-{team}"
            topics[team].produce([event("u1", amount), event(key, amount), event(key, key), event(None, 1), key])
            past = servers.write_lines("past.jsonl", [{"id": key, "amount": 1, "ts": "2026-01-01T00:00:00Z"}])
            node.command("import", f"{team}_events", past, "--until", "2026-01-02T00:00:00Z")
            node.command("tables", "sync", f"{team}_table", *WAIT)
            until("a record is refused", lambda: node.admin.call("ListSinkDeadLetters", sink=f"{team}_sink"))
            node.command("get", f"{team}_spend", f"{team}_id=u1")
        node.tokens = tokens
        yield node


@pytest.fixture(params=LIMITS)
def caller(request, node):
    return node.caller(node.tokens[request.param])


def test_each_method_is_covered_and_would_show_the_other_team(node):
    listed = {path.split("/")[-1] for path in node.admin.reflected() if not path.startswith("/featuregrid.peer.")}
    assert listed == {*named_requests(OWN), *WITHOUT_NAMES, *WHOLE_CLUSTER} - {"/metrics"}
    for name in LISTS:
        assert leaks(name, call(node.admin, name, {})), name
    for name in ("GetFeatures", "Explain", "ListDeadLetters", "ShowSinkRecord", "ListSinkDeadLetters", "ListEvents"):
        assert OTHER_DATA.search(call(node.admin, name, named_requests(OTHER)[name][0]).text), name


def test_no_method_shows_the_other_team(caller):
    found = []
    for name in named_requests(OWN):
        for requests in zip(*(named_requests(team)[name] for team in (OWN, OTHER, UNKNOWN)), strict=True):
            replies = [call(caller, name, it) for it in requests]
            found += differences(f"{name} {requests[0]}"[:150], replies)
            if replies[1].status != "PERMISSION_DENIED":
                found.append(f"{name} is not denied: {replies[1]}")
    empty = [(name, {}) for name in (*WITHOUT_NAMES, *named_requests(OWN), "GetRanges")]
    for name, fields in (*empty, *indirect_requests()):
        found += leaks(f"{name} {fields}"[:150], call(caller, name, fields))
    found += [name for name, fields in WHOLE_CLUSTER.items() if caller.outcome(name, **fields) != "denied"]
    assert not found, "\n".join(found)


def test_no_route_shows_the_other_team(caller):
    """The topic `access` checks that the manual lists all routes."""
    routes = set(re.findall("`(/[a-z-]+)`", section("docs/operate/security.md", "Roles")))
    assert {"/get-online-features", "/metrics", "/readyz"} < routes
    for route in routes:
        for selection in ({"features": ["TEAM_spend:TEAM_total"]}, {"feature_service": "TEAM_model"}):
            body = json.dumps(selection | {"entities": {"TEAM_id": ["u1"]}})
            bodies = (json.loads(body.replace("TEAM", team)) for team in (OWN, OTHER, UNKNOWN))
            replies = [reply_of(caller.http(route, it)) for it in bodies]
            assert differences(route, replies) == []
            assert route != "/get-online-features" or replies[1].status == 403


def test_no_page_shows_the_other_team(node, caller):
    console, found = console_of(node), []
    pages = re.findall(r'^ +"([a-z-]*)" => ', (ROOT / "node/console/src/pages.rs").read_text(), re.MULTILINE)
    assert len(pages) >= 10 and OTHER in fetch(console + "catalog", **node.admin.headers).text

    def page(path):
        reply = reply_of(fetch(console + path, **caller.headers))
        if reply.status >= 500:
            found.append(f"{path} fails: {reply.text[-400:]}")
        return reply

    for name in pages:
        for paths in zip(*([f"{name}?{it}" for it in queries(team)] for team in (OWN, OTHER, UNKNOWN)), strict=True):
            found += differences(paths[0], list(map(page, paths)))
    # Also one link of each form that the pages have, whatever its parameters are.
    waiting, forms = list(pages), set()
    while waiting:
        url = urlsplit(path := waiting.pop())
        if (form := (url.path, *parse_qs(url.query))) not in forms:
            forms.add(form)
            found += leaks(path, reply := page(path))
            waiting += map(html.unescape, re.findall(r'href="([a-z-]+\?[^"]*)"', reply.text))
    assert not found, "\n".join(found)
    assert page("").status == page("catalog").status == 200


def test_owner_can_do_with_its_objects_what_an_administrator_can(node):
    owner = node.caller(node.tokens["owner"])
    for name, requests in named_requests(OWN).items():
        for fields in requests:
            assert (reply := call(owner, name, fields)).status == call(node.admin, name, fields).status, (name, reply)
    past = node.access.servers.write_lines("past.jsonl", [{"id": "u3", "amount": 1, "ts": "2026-01-02T00:00:00Z"}])
    for command in (
        *("status", "definitions", "health", "usage", "sinks", "tables", "dlq ls", "get ads_joined ads_id=u1"),
        "explain ads_spend:ads_total ads_id=u1 --events",
        f"import ads_events {past} --append --until 2026-01-03T00:00:00Z",
    ):
        done = node.command(*command.split(), token=node.tokens["owner"])
        assert OWN in done.stdout and OTHER not in done.stdout + done.stderr, done


@pytest.mark.parametrize(
    "limit, readable",
    [
        ("owner", {"ads_total", "ads_count", "ads_copy", "ads_score"}),
        ("view", {"ads_total", "ads_count"}),
        ("joined view", {"ads_copy"}),
        ("service", {"ads_total"}),
        ("source", set()),
    ],
)
def test_limit_gives_its_features_and_no_others(node, limit, readable):
    caller = node.caller(node.tokens[limit])
    views = {"ads_total": "ads_spend", "ads_count": "ads_spend", "ads_copy": "ads_joined", "ads_score": "ads_table"}
    lists = "".join(call(caller, name, {}).text for name in ("Describe", "GetUsage", "GetFeatureHealth"))
    assert {feature for feature in views if feature in lists} == readable
    for feature, view in views.items():
        names = [f"{view}:{feature}"]
        done = node.command("get", *names, "ads_id=u1", token=node.tokens[limit], check=False)
        reply = caller.http("/get-online-features", {"features": names, "entities": {"ads_id": ["u1"]}})
        assert (done.returncode, reply.status_code) == ((0, 200) if feature in readable else (1, 403)), done.stderr
    whole_view = caller.outcome("GetFeatures", views=["ads_spend"], entities=[{"parts": ["u1"]}])
    assert (whole_view == "allowed") == ("ads_count" in readable)
    pushed = node.command("push", "ads_events", event("u2", 1).decode(), token=node.tokens[limit], check=False)
    assert (pushed.returncode == 0) == (limit in ("owner", "source")), pushed.stderr
