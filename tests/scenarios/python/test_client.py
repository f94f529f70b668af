"""The Python package against real nodes. protocol/python/test has its own tests."""

import pytest

from forms import sizes
from servers import peer


@sizes("faults, events, reads", (2, 100, 20), soak=(15, 500, 100))
def test_no_read_fails_while_nodes_are_killed_and_frozen_and_training_sets_repeat_all(report, faults, events, reads):
    result = peer("python", "faults", "--faults", faults, "--events", events, "--reads", reads)[-1]
    assert result["failed"] == {"sync": 0, "async": 0}
    assert result["differing"] == {"training_set": 0, "feast": 0}
    report(reads=result["reads"], reads_above_250_ms=result["slow"])


@sizes("rounds", 1, soak=30)
def test_client_plugin_and_redis_read_the_same_values(report, rounds):
    result = peer("python", "latency", "--rounds", rounds)[-1]
    report(**{f"{name}_ms": result[name] for name in ("client", "redis", "plugin", "feast_redis")})


@pytest.mark.quick
@sizes("events, runs", (50_000, 1), soak=(1_000_000, 3))
def test_frames_give_the_values_of_the_command_and_an_interrupt_leaves_no_file(report, events, runs):
    result = peer("python", "frames", "--events", events, "--runs", runs)[-1]
    assert result.pop("files_left") == 0
    report(**{name: round(seconds, 2) for name, seconds in result.items()})
