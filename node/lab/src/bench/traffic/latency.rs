//! Latency percentiles and medians.

use std::time::Duration;

use serde::Serialize;

/// The percentiles of one round, or their medians over several rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LatencyPercentiles {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
}

impl LatencyPercentiles {
    /// Uses the nearest-rank method, so each percentile is a measured latency.
    pub fn of(mut latencies: Vec<Duration>) -> Self {
        latencies.sort_unstable();
        let at = |per_mille: usize| {
            let rank = (latencies.len() * per_mille).div_ceil(1000).max(1) - 1;
            latencies.get(rank).map_or(0.0, |latency| latency.as_micros() as f64 / 1000.0)
        };
        Self { p50_ms: at(500), p99_ms: at(990), p999_ms: at(999) }
    }
}

/// The median; for an even count, the larger of the two middle values.
pub(crate) fn median_value(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// The median of each percentile on its own.
pub(crate) fn median(rounds: &[LatencyPercentiles]) -> LatencyPercentiles {
    let of = |percentile: fn(&LatencyPercentiles) -> f64| median_value(rounds.iter().map(percentile).collect());
    LatencyPercentiles {
        p50_ms: of(|round| round.p50_ms),
        p99_ms: of(|round| round.p99_ms),
        p999_ms: of(|round| round.p999_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks() {
        let got = LatencyPercentiles::of((1..=1000).rev().map(Duration::from_millis).collect());
        assert_eq!(got, LatencyPercentiles { p50_ms: 500.0, p99_ms: 990.0, p999_ms: 999.0 });
        let few = LatencyPercentiles::of(vec![Duration::from_millis(2), Duration::from_millis(1)]);
        assert_eq!(few, LatencyPercentiles { p50_ms: 1.0, p99_ms: 2.0, p999_ms: 2.0 });
        assert_eq!(LatencyPercentiles::of(Vec::new()).p999_ms, 0.0);
    }

    #[test]
    fn median_is_computed_per_percentile() {
        let round = |p50_ms, p99_ms| LatencyPercentiles { p50_ms, p99_ms, p999_ms: 9.0 };
        assert_eq!(median(&[round(1.0, 9.0), round(3.0, 2.0), round(2.0, 5.0)]), round(2.0, 5.0));
    }
}
