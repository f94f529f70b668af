"""Keys and cells in messages reach only `operate` and their sender. The fixture `access` searches the logs for them."""

import json

import pytest

from access_rules import ROLES
from console_shop import ANY_PORT, console_of, fetch
from kafka_topics import Topic, millis
from mock_http import serve
from one_view import FIELDS, definitions
from servers import WAIT, until

MARK = "marked4711"
NUMBER = "4.711"
GOOD = "user,amount\nu1,1\n"
# Each with the text that its refusal quotes.
BAD_FILES = [
    (f"{MARK},{MARK}@example.org,41\nu2,b@example.org,42\n", MARK),
    (f"user,amount\n{MARK},{MARK}\n", MARK),
    (f"user,amount\nu1,1\nu2,{MARK}\n{MARK},x\n", MARK),
    (f"user;amount\n{MARK};{NUMBER}\n", f"`{NUMBER}`"),
    (json.dumps({"user": MARK, MARK: 1}) + "\n", MARK),
]
CALLS = ("GetStatus", "GetBackfill", "ListTables", "ListSinks", "GetFeatureHealth", "GetDefinitions")


class Watchers:
    """A node, and all that may not see its input."""

    def __init__(self, access, document, *flags, env):
        access.secrets |= {MARK, f"`{NUMBER}`"}
        self.access, self.tokens = access, {role: access.token(role, role) for role in ROLES}
        self.node = access.node(*flags, *ANY_PORT, "--console-roles", "read", definitions=self.file(document), env=env)

    def file(self, document):
        return self.access.servers.write("definitions.yaml", json.dumps(document))

    def said(self, role, *command):
        done = self.node.command(*command, token=self.tokens[role], check=False)
        return done.stdout + done.stderr

    def assert_hidden(self, *texts):
        overview = fetch(console_of(self.node), Authorization=f"Bearer {self.access.admin}")
        assert overview.status_code == 200
        for caller in (self.node.caller(self.tokens[role]) for role in ("read", "define")):
            texts += tuple(str(caller.call(name)) for name in CALLS if caller.status(name)[0] == "OK")
        assert self.access.leaks(*texts, overview.text, self.node.http("/readyz")[1]) == []


@pytest.mark.quick
def test_refused_files_are_quoted_only_to_operators(servers, access):
    file = servers.write("rows", GOOD)
    table = {"entity": "user", "files": {"connection": "files", "path": file.name}, "fields": FIELDS}
    document = json.loads(definitions()) | {"tables": {"t": table}}
    watchers = Watchers(access, document, env={"FEATUREGRID_CONNECTIONS__FILES__URL": f"file://{file.parent}"})
    sync = ["tables", "sync", "t", *WAIT]
    watchers.node.command(*sync)
    for text, quoted in BAD_FILES:
        servers.write("next", text).replace(file)
        assert quoted in watchers.said("operate", *sync) and quoted in watchers.said("operate", "tables")
        refusals = [watchers.said(role, *sync) for role in ("read", "define")]
        assert all(file.name in it and "`operate`" in it for it in refusals)
        watchers.assert_hidden(*refusals)


def test_events_rows_of_topics_and_answers_of_sinks_are_quoted_only_to_operators(servers, access, kafka):
    events = [{"user": MARK, "amount": amount, MARK: 1, "at": millis(-1)} for amount in (1, MARK)]
    Topic(kafka, name="s").produce([*map(json.dumps, events), MARK], key=MARK)
    Topic(kafka, 1, {"cleanup.policy": "compact"}, "rows").produce([json.dumps(events[1])], key=MARK)
    table = {"entity": "user", "kafka": {"topic": "rows"}, "format": "json"}
    table["fields"] = FIELDS | {"amount": {"path": "amount", "type": "text"}}
    sinks = {"out": {"trigger": "event", "features": ["v"], "http": {"connection": "hook"}}}
    document = json.loads(definitions(sinks=sinks, event_timestamp="at")) | {"tables": {"t": table}}
    hook = {"FEATUREGRID_CONNECTIONS__HOOK__URL": serve(servers, lambda *_: (400, {}, MARK.encode()))}
    watchers = Watchers(access, document, "--brokers", kafka.address, env=hook)
    until("both quote", lambda: all(MARK in watchers.said("operate", command) for command in ("status", "sinks")))
    assert MARK in watchers.said("push", "push", "s", MARK)
    watchers.node.command("tables", "sync", "t", *WAIT)
    watchers.assert_hidden()

    table["fields"] = FIELDS
    refusal = watchers.said("define", "apply", watchers.file(document), *WAIT)
    assert "`max_rejected`" in refusal and MARK in watchers.node.admin.call("GetBackfill").failure
    watchers.assert_hidden(refusal)
