"""Memory depends on windows, not on events. `bench memory` counts bytes, so its results are the same on every machine."""

from forms import sizes
from servers import result_of


@sizes("events", 1_000_000, soak=10_000_000)
def test_hot_key_stays_within_24_kib_over_thirty_days(events):
    assert result_of("bench", "memory", "--keys", 1, "--events", events, "--span", "30d")["bytes_per_entity"] <= 24576


@sizes("keys", 10_000, soak=1_000_000)
def test_entities_with_six_windows_stay_within_their_limits(keys):
    result = result_of("bench", "memory", "--keys", keys, "--events", 100 * keys, "--zipf", 1.0, "--span", "30d")
    assert result["count_and_sum_bytes_per_entity"] <= 1700 and result["full_bytes_per_entity"] <= 5000


@sizes("ids", 2_000_000, soak=5_000_000)
def test_event_ids_are_dropped_after_their_horizon(ids):
    assert result_of("bench", "memory", "--ids", ids)["growth_after_horizon"] < 0.05
