"""`explain` on one node without Kafka."""

import json
import re
import time

import pytest

import mock_http
from explanations import (
    END,
    EVENTS_BY_USER,
    Explainer,
    checked,
    combinations,
    explain,
    listed,
    operator_definitions,
    operator_events,
    saved_reply,
)
from mock_registry import avro_record, serialize_avro
from one_view import FIELDS, definitions, start_node
from past_payments import iso, refused
from servers import ROOT, until
from shop_tables import CREATED, EXAMPLE, Exports, sync
from value_profiles import await_rows

SPEND = {"spend": {"sum": "amount", "window": "lifetime"}}
AT = {"event_timestamp": "at"}


def push(node, amount, at=None, user="u1", **more):
    """Returns partition and offset when reads include the event."""
    event = {"user": user, "amount": amount, "at": iso(at or time.time() - 1)} | more
    [pushed] = node.json("push", "s", json.dumps(event), "--features", "v")
    return pushed["partition"], pushed["offset"]


def test_every_operator_and_window_has_the_served_value_and_its_events(servers, package, report):
    node = start_node(servers, operator_definitions(combinations())).ready()
    with package.Client(node.address, timeout=60) as client:
        for event in operator_events():
            client.push("payments", event)
    node.digest()
    explainer, faults, with_value, began = Explainer(servers, node), [], set(), time.monotonic()
    for operator in combinations():
        for user in EVENTS_BY_USER:
            [served] = node.json("get", operator, f"user={user}", "--as-of", iso(END))
            for feature, value in served["features"].items():
                faults += explainer.faults(operator, feature, user, served)
                with_value |= {(operator, feature.split("_")[0])} if value is not None else set()
    assert not faults, f"{len(faults)} faults:\n" + "\n".join(faults[:30])
    wanted = {(operator, name) for operator, features in combinations().items() for name in features}
    assert not sorted(wanted - with_value) and len(wanted) > 600
    report(combinations=len(with_value), seconds=round(time.monotonic() - began, 1))


@pytest.mark.quick
def test_window_tiles_and_events_are_those_of_the_value(servers):
    features = {"spend": {"sum": "amount", "window": "1h", "hop": "1m"}}
    node = start_node(servers, definitions(features, **AT)).ready()
    noon = 1_768_478_400
    _, *counted = (push(node, amount, noon + at) for amount, at in ((1, -3601), (20, -3590), (300, -3580), (4000, 10)))
    at = ["--as-of", iso(noon + 30)]
    plain = explain(node, "v:spend", "user=u1", *at)
    [served] = node.json("get", "v", "user=u1", *at)
    assert (plain["value"], plain["status"], plain["kind"], plain["is_replayed"]) == (
        4320,
        "PRESENT",
        "aggregate",
        False,
    )
    assert (plain["source"], plain["offsets"]) == ("s", served["tokens"]["v"]["offsets"]["s"])
    assert plain["window"]["start"].startswith("2026-01-15T11:00:00") and "sum" in plain["definition"]
    assert [(it["events"], it["value"]) for it in plain["tiles"] if it["in_window"]] == [(2, 320), (1, 4000)]
    assert (plain["events"], plain["check"]) == ([], None)

    whole = explain(node, "v:spend", "user=u1", *at, "--events")
    assert checked(whole) == 4320 and listed(whole) == [(*it, "counted") for it in counted]
    assert [it["value"] for it in whole["events"]] == [20, 300, 4000]
    tile = explain(node, "v:spend", "user=u1", *at, "--tile", iso(noon - 3570))
    assert (tile["check"]["verdict"], tile["check"]["value"], listed(tile)) == ("equal", 320, listed(whole)[:2])
    printed = node.command("explain", "v:spend", "user=u1", *at, "--events").stdout
    assert re.search("4,?320", printed) and printed.count("counted") >= 3


@pytest.mark.quick
def test_tables_and_joined_views_have_the_served_values_also_of_a_saved_reply(servers):
    Exports(servers)
    node = start_node(servers, EXAMPLE).ready()

    def change(country, merchant):
        node.command("push", "profiles", json.dumps({"country": country, "created": CREATED}), "--key", "u1")
        event = {"user_id": "u1", "merchant_id": merchant, "amount": 5, "ts": iso(time.time() - 1)}
        node.command("push", "payments", json.dumps(event), "--features", "spend")
        sync(node)

    change("DE", "m7")
    request = ["--request", "country=FR"]
    reads = {"profiles": ["user_id=u1"], "merchants": ["merchant_id=m7"], "checkout": ["user_id=u1", *request]}
    replies = {view: saved_reply(servers, node, view, *arguments) for view, arguments in reads.items()}
    served = {view: json.loads(file.read_text()) for view, file in replies.items()}
    assert served["checkout"]["features"].items() >= {"payments": 1, "foreign": True, "category": "food"}.items()
    for view, reply in served.items():
        for feature, value in reply["features"].items():
            report = explain(node, f"{view}:{feature}", *reads[view], "--as-of", reply["effective_instant"])
            assert (report["value"], report["kind"]) == (value, "joined" if view == "checkout" else "table")
    assert explain(node, "profiles:country", "user_id=u1")["version"]["state"] == "row"
    [joined] = explain(node, "checkout:category", "user_id=u1")["inputs"]
    expected = {"value": "food", "view": "merchants", "feature": "category", "keys": {"merchant_id": "m7"}}
    assert joined.items() >= expected.items()
    for feature in ("profiles:country", "checkout:payments"):
        assert "events" in refused(node, "explain", feature, "user_id=u1", "--events")

    change("FR", "m8")
    assert explain(node, "checkout:foreign", *reads["checkout"])["value"] is False
    for view in ("profiles", "checkout"):
        for feature, value in served[view]["features"].items():
            assert checked(explain(node, f"{view}:{feature}", *reads[view], "--reply", replies[view])) == value


def test_derived_feature_has_its_inputs(servers):
    text = (ROOT / "protocol/python/tests/definitions.yaml").read_text()
    node = start_node(servers, text).ready()
    event = {"id": "e1", "user_id": "u1", "merchant_id": "m7", "amount": 12.5, "ts": iso(time.time() - 1)}
    node.command("push", "payments", json.dumps(event), "--features", "user_spend")
    report = explain(node, "user_spend:ratio", "user_id=u1", "--request", "amount=25", "--events")
    assert (checked(report), report["kind"]) == (2, "derived") and "request.amount / spend_1h" in report["definition"]
    assert {it["name"]: it["value"] for it in report["inputs"]} == {"request.amount": 25, "spend_1h": 12.5}
    assert checked(explain(node, "pair_visits:visits", "merchant_id=m7", "user_id=u1", "--events")) == 1


def test_time_that_the_state_no_longer_answers_has_the_events_known_then(servers):
    node = start_node(servers, definitions(SPEND, allowed_lateness="1s", max_skew="1s", **AT)).ready()
    known = push(node, 1, first := time.time())
    # Times of arrival are kept to 100 ms.
    time.sleep(0.5)
    then = iso(time.time())
    time.sleep(0.5)
    push(node, 20, first + 0.1)

    def is_out_of_range():
        push(node, 300, time.time())
        return node.json("get", "v", "user=u1", "--as-of", then)[0]["status"]["spend"] == "OUT_OF_RANGE"

    until("the state has moved on", is_out_of_range)
    report = explain(node, "v:spend", "user=u1", "--as-of", then, "--events")
    assert (report["value"], report["is_replayed"], report["check"]["verdict"]) == (1, True, "replayed")
    assert listed(report) == [(*known, "counted")]
    assert explain(node, "v:spend", "user=u1", "--as-of", then)["value"] == 1


def test_imported_rows_are_listed_before_the_records_of_the_log(servers):
    node = start_node(servers, definitions(SPEND, **AT)).ready()
    seam = int(time.time()) - 600
    replaced, counted = push(node, 1, seam - 10), push(node, 20, seam + 10)
    rows = [
        {"user": user, "amount": amount, "at": iso(seam - age)}
        for user, amount, age in (("u1", 300, 9000), ("u2", 7, 50), ("u1", 4000, 20), ("u1", 9, -5))
    ]
    node.command("import", "s", servers.write_lines("past.jsonl", rows), "--until", iso(seam))
    report = explain(node, "v:spend", "user=u1", "--events")
    assert checked(report) == node.json("get", "v", "user=u1")[0]["features"]["spend"] == 4320
    assert [(it["partition"], it["value"], it["outcome"]) for it in report["events"][:2]] == [
        (None, 300, "counted"),
        (None, 4000, "counted"),
    ]
    assert listed(report)[2:] == [(*replaced, "replaced"), (*counted, "counted")]


def test_newest_thousand_events_are_listed_and_all_are_checked(servers):
    node = start_node(servers, definitions(SPEND, **AT)).ready()
    seam = int(time.time()) - 600
    rows = [{"user": "u1", "amount": number, "at": iso(seam - 2_000 + number)} for number in range(1_200)]
    node.command("import", "s", servers.write_lines("past.jsonl", rows[::-1]), "--until", iso(seam))
    report = explain(node, "v:spend", "user=u1", "--events")
    assert (checked(report), report["check"]["events"]) == (sum(range(1_200)), 1_200)
    assert [it["value"] for it in report["events"]] == list(range(200, 1_200))


def test_rows_of_an_exploded_avro_record_share_its_offset(servers):
    schema = avro_record("Batch", rows={"type": "array", "items": avro_record("Row", user="string", amount="long")})
    fields = {name: field | {"path": f"rows.{name}"} for name, field in FIELDS.items()}
    text = definitions(SPEND, format={"avro": {"schema": json.dumps(schema)}}, explode="rows", fields=fields)
    node = start_node(servers, text).ready()
    expected = []
    for key, amounts in (("a", {1: "u1", 7: "u2", 20: "u1"}), ("b", {8: "u2"}), ("c", {300: "u1"})):
        rows = [{"user": user, "amount": amount} for amount, user in amounts.items()]
        (file := servers.path("batch.avro")).write_bytes(serialize_avro(schema, {"rows": rows}))
        [pushed] = node.json("push", "s", "--file", file, "--key", key)
        expected += [(pushed["partition"], pushed["offset"], it["amount"]) for it in rows if it["user"] == "u1"]
    node.digest()
    report = explain(node, "v:spend", "user=u1", "--events")
    assert checked(report) == 321
    assert [(it["partition"], it["offset"], it["value"]) for it in report["events"]] == expected


@pytest.mark.quick
def test_explanation_changes_no_digest_triggers_no_sink_and_is_no_read(servers, package):
    received = []
    url = mock_http.serve(servers, lambda _, body: received.append(body.decode()) or (200, {}, b""))
    sinks = {"served": {"trigger": "read", "features": ["v"], "http": {"connection": "log"}}}
    text = definitions(SPEND, sinks=sinks, **AT)
    node = start_node(servers, text, "--health-sample", "all", connections={"log": {"url": url}}, ranges=1).ready()
    with package.Client(node.address, timeout=60) as client:
        client.push("s", {"user": "explained", "amount": 1, "at": iso(at := time.time() - 1)})
    before = node.digest()
    for flags in ([], ["--events"], ["--tile", iso(at)]):
        assert explain(node, "v:spend", "user=explained", *flags)["value"] == 1
    assert explain(node, "v:spend", "user=unknown")["status"] == "NOT_FOUND"
    assert node.digest() == before
    assert node.metric("featuregrid_read_seconds_count") == node.metric("featuregrid_feature_status_total") == 0

    # Records and samples of the explanations would be ahead of those of this read.
    node.command("get", "v", "user=reader")
    until("the read reaches the sink", lambda: any("reader" in it for it in received))
    assert all("reader" in it for it in received)
    assert await_rows(node, "v", spend=1)["spend"]["statuses"] == {"NOT_FOUND": 1}


@pytest.mark.quick
def test_bad_input_says_what_to_do(servers):
    node = start_node(servers, (ROOT / "protocol/python/tests/definitions.yaml").read_text()).ready()
    event = {"id": "e1", "user_id": "u1", "merchant_id": "m7", "amount": 12.5, "ts": iso(time.time() - 1)}
    node.command("push", "payments", json.dumps(event), "--features", "user_spend")
    spend = ["user_spend:spend_1h", "user_id=u1"]
    reply = json.loads(saved_reply(servers, node, "user_spend", "user_id=u1").read_text())
    bare = servers.write_lines("bare.json", [{name: it for name, it in reply.items() if "token" not in name}])
    for arguments, words in [
        (["user_spent:spend_1h", "user_id=u1"], "did you mean `user_spend`?"),
        (["user_spend:spent_1h", "user_id=u1"], "did you mean `spend_1h`?"),
        (["user_spend:spend_1h", "user=u1"], "the join keys of `user_spend` are: user_id"),
        (["pair_visits:visits", "user_id=u1"], "user_id, merchant_id"),
        ([*spend, "--tile", "2020-01-01T00:00:00Z"], "tile"),
        ([*spend, "--reply", bare], "offsets"),
        ([*spend, "--reply", saved_reply(servers, node, "merchant_sales", "merchant_id=m7")], "another view"),
        ([*spend, "--reply", servers.write("text.json", "spend_1h 12.5")], "text.json"),
        ([*spend, "--reply", servers.path("absent.json")], "absent.json"),
    ]:
        assert words in refused(node, "explain", *arguments)

    unknown = explain(node, "user_spend:spend_1h", "user_id=u9", "--events")
    assert (unknown["value"], unknown["status"], unknown["tiles"], unknown["events"]) == (None, "NOT_FOUND", [], [])
    reply["features"]["spend_1h"] = 13
    done = node.command("explain", *spend, "--reply", servers.write_lines("edited.json", [reply]), check=False)
    assert done.returncode == 1 and "different" in done.stdout + done.stderr


def test_duplicates_of_an_import_are_listed_as_such(servers):
    node = start_node(servers, definitions(SPEND, event_id="id", **AT)).ready()
    seam = int(time.time()) - 600
    rows = [{"id": name, "user": "u1", "amount": 100, "at": iso(seam - 60)} for name in "aab"]
    node.command("import", "s", servers.write_lines("past.jsonl", rows), "--until", iso(seam))
    report = explain(node, "v:spend", "user=u1", "--events")
    assert checked(report) == 200
    assert [it["outcome"] for it in report["events"]] == ["counted", "duplicate", "counted"]


def test_reply_keeps_its_value_where_the_replay_has_more_events(servers):
    node = start_node(servers, definitions(SPEND, **AT)).ready()
    push(node, 100)
    more = definitions(SPEND | {"largest": {"max": "amount", "window": "30d"}}, **AT)
    node.command("apply", servers.write("more.yaml", more), "--from-now")
    reply = saved_reply(servers, node, "v", "user=u1")
    served = json.loads(reply.read_text())
    report = explain(node, "v:largest", "user=u1", "--reply", reply)
    assert (report["value"], report["status"]) == (None, served["status"]["largest"])
    assert (report["check"]["verdict"], report["check"]["value"]) == ("incomplete", 100)
    assert "the reply has the value null, which differs" in report["check"]["reason"]
    assert node.command("explain", "v:largest", "user=u1", "--reply", reply).stdout.startswith("largest = null")
