"""Limits of calls, of calls at once and of bytes."""

import pytest

from access_callers import FEAST_READ, READ, outcome_of
from access_rules import payment
from servers import PUSH, until

LIMITED = "featuregrid_access_limited_total"
SUBJECTS = [
    ("free", []),
    ("ann", ["batch"]),
    ("bob", ["night", "batch"]),
    ("ann", ["batch", "more"]),
    ("cy", ["night"]),
]


@pytest.mark.quick
def test_ten_of_fifty_calls_are_answered_and_others_are_not_affected(access):
    scorer, other = access.token("scorer", "read", calls="10/h"), access.token("other", "read")
    node = access.node()
    # The limit is that of the identity, on whichever connection and port.
    callers = [node.caller(scorer), node.caller(scorer)]
    assert [callers[number % 2].read() for number in range(50)] == ["allowed"] * 10 + ["limited"] * 40
    unlimited = node.caller(other)
    assert [unlimited.read() for _ in range(50)] == ["allowed"] * 50
    for route in ("/get-online-features", "/metrics"):
        reply = callers[0].http(route)
        assert reply.status_code == 429 and 1 <= int(reply.headers["Retry-After"]) <= 360
    assert (
        node.series(LIMITED, grant="token:scorer") == node.series("featuregrid_access_total", outcome="limited") == 42
    )
    assert callers[0].outcome("Check") == callers[0].outcome("/health") == "allowed"

    access.token("newcomer", "read")
    access.reload(node)
    assert callers[0].read() == "limited"


def test_each_identity_of_a_grant_has_the_limits_of_its_first_limited_grant(access):
    access.grant("company:groups=batch", "push", calls="2/h")
    access.grant("company:groups=night", "push", calls="4/h")
    first, *tokens = (access.jwt("read", *groups, sub=sub) for sub, groups in SUBJECTS)
    node = access.node()
    until("the keys are there", lambda: node.caller(first).read() == "allowed")
    answered = [[node.caller(token).read() for _ in range(5)].count("allowed") for token in tokens]
    assert answered == [2, 2, 0, 4]


def test_third_read_is_refused_while_two_wait_for_an_offset(access):
    token = access.token("scorer", "read", at_once=2)
    node = access.node()
    caller = node.caller(token)
    reads = [caller.start("GetFeatures", **READ, at_least={"offsets": {0: 1}}) for _ in range(3)]
    refused = until("a read has ended", lambda: next((read for read in reads if read.done()), None))
    assert outcome_of(refused.code().name) == caller.read() == caller.outcome("/get-online-features") == "limited"
    assert node.admin.read() == "allowed"

    # A call gives its place back when it is cancelled, and when it is answered.
    cancelled, waiting = (read for read in reads if read is not refused)
    cancelled.cancel()
    until("a place is free", lambda: caller.read() == "allowed")
    node.command("push", "payments", payment())
    assert len(list(waiting)) == 1
    assert [caller.read() for _ in range(5)] == ["allowed"] * 5


def test_bytes_of_requests_and_of_replies_count(servers, access):
    size = 20_000
    many = FEAST_READ | {"entities": {"user_id": ["u1"] * 400}}
    calls = {
        "requests": lambda it: it.outcome("Push", source="payments", payload=payment(padding="x" * size).encode()),
        "replies": lambda it: it.outcome("GetDefinitions"),
        "feastrequests": lambda it: outcome_of(
            it.http("/get-online-features", FEAST_READ | {"_": "x" * size}).status_code
        ),
        "feastreplies": lambda it: outcome_of(it.http("/get-online-features", many).status_code),
    }
    tokens = {name: access.token(name, "read", "push", bytes="100KiB/d") for name in calls}
    node = access.node(definitions=servers.write("long.yaml", f"{PUSH.read_text()}# {'x' * size}\n"))
    reply = node.admin.http("/get-online-features", many)
    sizes = dict.fromkeys(calls, size) | {"feastreplies": len(reply.content) + len(reply.request.body)}
    sizes["replies"] = node.admin.call("GetDefinitions").ByteSize()
    for name, call in calls.items():
        caller, fitting = node.caller(tokens[name]), 100 * 1024 // sizes[name]
        outcomes = [call(caller) for _ in range(fitting + 4)]
        # The call that crosses the limit may be answered, because its size is known only afterwards.
        assert set(outcomes[: fitting - 1]) == {"allowed"} and set(outcomes[fitting + 1 :]) == {"limited"}, name
