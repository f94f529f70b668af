//! Percentiles, medians and rounding for reports.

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
    pub(crate) fn of(mut latencies: Vec<Duration>) -> Self {
        let mut at = |per_mille| percentile_ms(&mut latencies, per_mille).unwrap_or(0.0);
        Self { p50_ms: at(500), p99_ms: at(990), p999_ms: at(999) }
    }

    /// The median of each percentile on its own.
    pub(crate) fn median(rounds: &[Self]) -> Self {
        let of = |percentile: fn(&Self) -> f64| median(rounds.iter().map(percentile).collect());
        Self { p50_ms: of(|round| round.p50_ms), p99_ms: of(|round| round.p99_ms), p999_ms: of(|round| round.p999_ms) }
    }
}

/// A percentile in milliseconds, by the nearest-rank method, so the result is a measured time. Reorders `times`.
pub(crate) fn percentile_ms(times: &mut [Duration], per_mille: usize) -> Option<f64> {
    let rank = (times.len() * per_mille).div_ceil(1000).checked_sub(1)?;
    Some(times.select_nth_unstable(rank).1.as_micros() as f64 / 1000.0)
}

/// The median. For an even count, returns the larger of the two middle values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Rounds to `digits` decimal places.
#[must_use]
pub fn round(value: f64, digits: i32) -> f64 {
    let power = 10_f64.powi(digits);
    (value * power).round() / power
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
        let rounds = [round(1.0, 9.0), round(3.0, 2.0), round(2.0, 5.0)];
        assert_eq!(LatencyPercentiles::median(&rounds), round(2.0, 5.0));
    }
}
