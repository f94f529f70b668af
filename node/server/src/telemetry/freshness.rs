//! Measures the age of events when they become visible in every shard of the node.
//!
//! Ages are recorded in two places:
//!
//! - The tracker's own buckets provide percentiles. Events older than a minute are left out, which excludes a replayed
//!   backlog. Each power of two is divided into four buckets, so a percentile is off by at most 25 %.
//! - The Prometheus histogram records every event after the initial replay, so that it shows a lagging consumer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use featuregrid_base::clock;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Span;

use crate::telemetry::AtomicHistogram;

/// Older events are backlog and are not counted.
const AGE_MAX: Span = Span::seconds(60);
/// Four buckets for each power of two, up to `AGE_MAX` in microseconds.
const BUCKETS: usize = 4 * 27;

/// Ages of events as they became visible.
#[derive(Debug)]
pub struct FreshnessTracker {
    buckets: [AtomicU64; BUCKETS],
    live: AtomicBool,
    histogram: AtomicHistogram,
}

impl FreshnessTracker {
    /// After the initial replay, ages are also recorded in `histogram`.
    #[must_use]
    pub fn new(histogram: AtomicHistogram) -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], live: AtomicBool::new(false), histogram }
    }

    /// Records rows that just became visible in all shards.
    pub fn record_visible(&self, rows: &RowBatch) {
        let now = clock::wall();
        for head in rows.heads() {
            self.add(now - head.ts);
        }
        if self.is_live() && !rows.is_empty() {
            self.histogram.observe_all(rows.heads().iter().map(|head| now - head.ts));
        }
    }

    /// Records the age at which one event became visible.
    pub fn add(&self, age: Span) {
        if age <= AGE_MAX {
            self.buckets[bucket(age)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether the initial replay has finished.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.live.load(Ordering::Relaxed)
    }

    /// Marks the end of the initial replay and clears the counts.
    pub fn reset(&self) {
        self.live.store(true, Ordering::Relaxed);
        for bucket in &self.buckets {
            bucket.store(0, Ordering::Relaxed);
        }
    }

    /// The age that `percent` of the events did not exceed; `None` if no event was recorded.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<Span> {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        let total: u64 = counts.iter().sum();
        let wanted = (total * percent).div_ceil(100).max(1);

        let mut passed = 0;
        for (index, count) in counts.iter().enumerate() {
            passed += count;
            if passed >= wanted {
                return Some(upper(index));
            }
        }
        None
    }
}

/// The bucket of an age: four times the position of its highest set bit, plus the next two bits. Ages below 4 µs lack
/// those bits, and count as 4 µs.
///
/// For example, 13 µs is `0b1101`: the power is 3 and the quarter is `0b10`, which gives bucket 14.
fn bucket(age: Span) -> usize {
    let micros = age.0.max(4).unsigned_abs();
    let power = micros.ilog2();
    let quarter = (micros >> (power - 2)) & 3;
    (power as usize * 4 + quarter as usize).min(BUCKETS - 1)
}

/// The upper bound of a bucket: `2^power * (1 + (quarter + 1) / 4)`.
fn upper(bucket: usize) -> Span {
    let power = bucket / 4;
    let quarter = bucket % 4;
    Span(((5 + quarter as i64) << power) / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_close() {
        let histogram = AtomicHistogram::new(&[]);
        let freshness = FreshnessTracker::new(histogram.clone());
        assert_eq!(freshness.percentile(50), None);
        for millis in 1..=1000 {
            freshness.add(Span::millis(millis));
        }
        freshness.add(Span::seconds(3600));
        for percent in [1, 50, 99, 100] {
            let got = freshness.percentile(percent).unwrap().0 as f64;
            let want = percent as f64 * 10_000.0;
            assert!(got >= want && got <= want * 1.25, "{percent}: {got} for {want}");
        }
    }
}
