"""With `missing: empty`, adding or removing a feature changes no other value or status."""

import random

import pytest

from first_payments import definitions, save
from servers import featuregrid, json_lines

OPERATORS = [
    {"count": True},
    {"sum": "amount"},
    {"mean": "amount"},
    {"mean": "amount", "default": 1.5},
    {"max": "amount", "where": "amount > 50"},
    {"distinct_count": "amount"},
    {"median": "amount"},
    {"last_n": "amount", "n": 2},
    {"histogram": "amount"},
    {"time_since_last": True},
    {"stddev": "amount"},
]
WINDOWS = [
    *({"window": it} for it in ("10s", "5m", "1h", "24h", "7d", "lifetime", "tumbling 1h", "tumbling 1h last")),
    *({"window": it} for it in ("calendar day", "calendar quarter", "session 10m", "last 3 within 1h")),
    {"window": "5m", "hop": "exact"},
    {"window": "5m", "exclude_current": True},
    {"window": "1h", "offset": "1h"},
]
START = 1_767_225_600


def differences(servers, seed, **view):
    """Removes each of some random features in turn. Returns the results that this changes, and how many it compared."""
    draw = random.Random(seed)

    def gap():
        return int(10 ** draw.uniform(0, 6))

    times = sorted((START + gap(), f"u{draw.randrange(8)}") for _ in range(40))
    events = servers.write_lines(
        "events.jsonl", ({"user_id": user, "amount": draw.randrange(100), "ts": at * 1000} for at, user in times)
    )
    rows = [{"user_id": user, "as_of": at + gap() - 1} for at, user in times * 3] + [
        {"user_id": "nobody", "as_of": START}
    ]
    spine = servers.write_lines("spine.jsonl", rows)
    features = {f"f{number}": draw.choice(OPERATORS) | draw.choice(WINDOWS) for number in range(3)}
    features["n"] = {"count": True, "window": "10s"}
    view |= {"derived": {"more": "n + 1"}} | ({"max_age": draw.choice(["5s", "30m", "2d"])} if seed % 2 else {})

    def evaluate(features):
        done = featuregrid("eval", save(servers, definitions(features, **view)), "--events", events, "--spine", spine)
        return {
            (at, name): (value, row["status"][name])
            for at, row in enumerate(json_lines(done.stdout))
            for name, value in row["features"].items()
        }

    whole = evaluate(features)
    parts = [evaluate({name: it for name, it in features.items() if name != f"f{number}"}) for number in range(3)]
    return [(features, key, whole[key], it) for part in parts for key, it in part.items() if it != whole[key]], sum(
        map(len, parts)
    )


@pytest.mark.parametrize("seeds", [pytest.param(range(12), marks=pytest.mark.quick), range(12, 80)])
def test_no_value_depends_on_its_neighbours(servers, seeds):
    for seed in seeds:
        changed, compared = differences(servers, seed, missing="empty")
        assert compared > 1000 and not changed[:1], seed


@pytest.mark.quick
def test_values_of_other_views_do(servers):
    assert any(differences(servers, seed)[0] for seed in range(4))
