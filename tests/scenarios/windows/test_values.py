"""The values of windows and operators."""

import pytest

from forms import sizes
from servers import ROOT, featuregrid, json_lines, result_of, run

SPEND = ROOT / "tests/data/definitions/spend.yaml"
EXACT = """project: exact
entities:
  user: { join_keys: [user_id] }
sources:
  events:
    kafka: { topic: events }
    format: json
    fields: { user_id: user_id, tenth: { path: tenth, type: decimal(2) }, large: { path: large, type: int } }
    event_timestamp: ts
feature_views:
  exact:
    entity: user
    source: events
    features:
      tenths: { sum: tenth, window: 1h }
      variance: { variance: large, window: 1h }
      sample: { variance_sample: large, window: 1h }
      total: { sum: large, window: 1h }
      sessions: { count: true, window: session 30s }
"""
WRONG = """project: wrong
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: jsonn
    fields: { user_id: user_id, amount: { path: amount, type: decimal(99) } }
    event_timestamp: ts
feature_views:
  spend:
    entity: usr
    source: payments
    features:
      total: { sum: amount, windows: [5q] }
      big: { count: true, where: amount >> 3, windows: [1h] }
"""


def evaluate(servers, definitions, events, spine, **options):
    files = ["--events", servers.write("events.jsonl", events), "--spine", servers.write_lines("spine.jsonl", spine)]
    return featuregrid("eval", definitions, *files, **options)


def event(user, second, field="amount", value=1):
    return f'{{"user_id": "{user}", "ts": {1767225600000 + second * 1000}, "{field}": {value}}}\n'


def test_event_counts_from_the_next_microsecond_until_its_tile_leaves_the_window(servers):
    times = ["00:00", "00:00.000001", "05:00", "05:04.999999", "05:05"]
    spine = [{"user_id": "u1", "as_of": f"2026-01-01T00:{at}Z"} for at in times]
    before, *rows = json_lines(evaluate(servers, SPEND, event("u1", 0), spine).stdout)
    assert before["status"]["count_5m"] == "NOT_FOUND"
    assert [row["features"]["count_5m"] for row in rows] == [1, 1, 1, 0]


def test_ten_tenths_are_printed_as_one(servers):
    events = "".join(event("u1", second, value=0.1) for second in range(10))
    assert (
        '"total_1h":1}' in evaluate(servers, SPEND, events, [{"user_id": "u1", "as_of": "2026-01-01T00:01:00Z"}]).stdout
    )


def test_all_errors_of_definitions_are_reported_with_their_places(servers):
    spine = [{"user_id": "u1", "as_of": "2026-01-01T00:01:00Z"}]
    done = evaluate(servers, servers.write("wrong.yaml", WRONG), event("u1", 0), spine, check=False)
    assert done.returncode != 0
    for place in ("7:13", "8:63", "12:13", "15:39", "16:41"):
        assert f"wrong.yaml:{place}" in done.stderr


@pytest.mark.quick
def test_values_are_exact_to_the_last_bit(servers):
    events = [event("tenths", second, "tenth", '"0.10"') for second in range(10)]
    values = {"spread": [10**9 + it for it in (4, 7, 13, 16)], "spike": [1, 300000000, 2], "bad": [1, "1e400", 2]}
    events += [event(user, second, "large", value) for user in values for second, value in enumerate(values[user])]
    events += [event("session", second) for second in (0, 50, 25)]
    spine = [{"user_id": user, "as_of": "2026-01-01T00:00:51Z"} for user in ("tenths", *values, "session")]
    done = evaluate(servers, servers.write("exact.yaml", EXACT), "".join(events), spine)
    tenths, spread, spike, bad, session = json_lines(done.stdout)
    assert tenths["features"]["tenths"] == 1
    assert (spread["features"]["variance"], spread["features"]["sample"]) == (22.5, 30.0)
    assert spike["features"]["total"] == 300000003
    assert (bad["features"]["total"], bad["flags"]["total"]) == (3, ["inexact_input"])
    assert session["features"]["sessions"] == 3, "a late event bridges two sessions"


def test_every_operator_is_served_over_every_window():
    result = result_of("ops", "--verify")
    assert result["tested"] == result["cells"] and result["differing"] == 0
    assert result["late"] > 0 and result["restarts"] > 0


@sizes("values", 100_000, soak=1_000_000)
def test_random_definitions_and_events_give_the_values_of_the_reference(values):
    result = result_of("sim", "windows", "--compare", values, "--seed", 7)
    assert result["compared"] >= values and result["differing"] == 0


@pytest.mark.soak
def test_debug_and_optimized_builds_compute_the_same_trace():
    optimized = run(ROOT / "tests/released", "HEAD").stdout.split()[-1]
    compare = ["sim", "windows", "--compare", 1_000_000, "--seed", 7]
    assert result_of(*compare)["trace_hash"] == result_of(*compare, program=optimized)["trace_hash"]
