//! A lock-free histogram that records values in batches.
//!
//! The Prometheus library's own histogram takes a mutex for each value. Ingest records a thousand events at a time, so
//! this one counts a batch on the stack and adds it bucket by bucket. An *edge* is the upper bound of a bucket, and a
//! bare `Span(n)` is in microseconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::time::Span;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};

/// The maximum number of edges, which sizes the batch on the stack.
const EDGES_MAX: usize = 24;
/// The upper edge of the last bucket.
const INFINITY: i64 = i64::MAX;

/// Upper edges, ascending. The latency objectives are edges: 5 ms and 10 ms for reads, 1 s for freshness.
pub(super) const READ_EDGES: [Span; 14] = [
    Span(50),
    Span(100),
    Span(250),
    Span(500),
    Span::millis(1),
    Span(2500),
    Span::millis(5),
    Span::millis(10),
    Span::millis(25),
    Span::millis(50),
    Span::millis(100),
    Span::millis(250),
    Span::millis(500),
    Span::seconds(1),
];

/// The edges for the time from an event until its features are visible.
pub(super) const FRESHNESS_EDGES: [Span; 15] = [
    Span::millis(1),
    Span(2500),
    Span::millis(5),
    Span::millis(10),
    Span::millis(25),
    Span::millis(50),
    Span::millis(100),
    Span::millis(250),
    Span::millis(500),
    Span::seconds(1),
    Span::millis(2500),
    Span::seconds(5),
    Span::seconds(10),
    Span::seconds(20),
    Span::seconds(30),
];

/// The edges for the pipeline stages of a batch, which can be as short as a few microseconds.
pub(super) const STAGE_EDGES: [Span; 14] = [
    Span(10),
    Span(50),
    Span(100),
    Span(500),
    Span::millis(1),
    Span::millis(5),
    Span::millis(10),
    Span::millis(20),
    Span::millis(50),
    Span::millis(100),
    Span::millis(500),
    Span::seconds(1),
    Span::seconds(5),
    Span::seconds(30),
];

/// The edges for the snapshot of a range, which takes minutes if the range is large or the store is slow.
pub(super) const SNAPSHOT_EDGES: [Span; 12] = [
    Span::millis(10),
    Span::millis(50),
    Span::millis(100),
    Span::millis(250),
    Span::millis(500),
    Span::seconds(1),
    Span::millis(2500),
    Span::seconds(5),
    Span::seconds(10),
    Span::seconds(30),
    Span::seconds(60),
    Span::seconds(300),
];

/// Clones count into the same buckets.
#[derive(Clone, Debug)]
pub struct AtomicHistogram(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    edges: &'static [Span],
    buckets: [AtomicU64; EDGES_MAX + 1],
    /// The sum of all values.
    micros: AtomicU64,
}

impl AtomicHistogram {
    /// Takes upper edges in ascending order, at most [`EDGES_MAX`].
    #[must_use]
    pub fn new(edges: &'static [Span]) -> Self {
        let edges = &edges[..edges.len().min(EDGES_MAX)];
        Self(Arc::new(Inner {
            edges,
            buckets: [const { AtomicU64::new(0) }; EDGES_MAX + 1],
            micros: AtomicU64::new(0),
        }))
    }

    /// Records a value. Negative values count as zero.
    pub fn observe(&self, value: Span) {
        self.observe_all([value]);
    }

    /// Records a batch with one atomic addition per affected bucket.
    pub fn observe_all(&self, values: impl IntoIterator<Item = Span>) {
        let mut counts = [0_u64; EDGES_MAX + 1];
        let mut micros = 0_u64;
        for value in values {
            counts[self.0.edges.partition_point(|edge| *edge < value)] += 1;
            micros = micros.saturating_add(value.0.max(0).unsigned_abs());
        }

        for (bucket, count) in self.0.buckets.iter().zip(counts).filter(|(_, count)| *count > 0) {
            bucket.fetch_add(count, Ordering::Relaxed);
        }
        self.0.micros.fetch_add(micros, Ordering::Relaxed);
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// See [`HistogramCounts::percentile`].
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<Span> {
        HistogramCounts::sum(self.0.edges, [self]).percentile(percent)
    }
}

/// The buckets of histograms at one moment.
#[derive(Clone, Debug)]
pub struct HistogramCounts {
    edges: &'static [Span],
    buckets: [u64; EDGES_MAX + 1],
}

impl HistogramCounts {
    /// Adds up histograms, which must all have these edges.
    pub(super) fn sum<'h>(edges: &'static [Span], histograms: impl IntoIterator<Item = &'h AtomicHistogram>) -> Self {
        let mut buckets = [0; EDGES_MAX + 1];
        for histogram in histograms {
            for (sum, bucket) in buckets.iter_mut().zip(&histogram.0.buckets) {
                *sum += bucket.load(Ordering::Relaxed);
            }
        }
        Self { edges, buckets }
    }

    /// The values that were recorded after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self { edges: self.edges, buckets: std::array::from_fn(|at| self.buckets[at] - earlier.buckets[at]) }
    }

    #[must_use]
    pub fn total(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The percentile, rounded up to an edge. `None` if it is above the last edge or there are no values.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<Span> {
        let rank = (self.total() * percent).div_ceil(100).max(1);
        let mut below = 0;
        for (edge, count) in self.edges.iter().zip(self.buckets) {
            below += count;
            if below >= rank {
                return Some(*edge);
            }
        }
        None
    }
}

fn as_seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

impl TypedMetric for AtomicHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for AtomicHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let edges = self.0.edges.iter().map(|edge| edge.0).chain([INFINITY]);
        let edge = |micros: i64| if micros == INFINITY { f64::INFINITY } else { as_seconds(micros.unsigned_abs()) };
        let buckets: Vec<(f64, u64)> =
            edges.zip(&self.0.buckets).map(|(micros, bucket)| (edge(micros), bucket.load(Ordering::Relaxed))).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = as_seconds(self.0.micros.load(Ordering::Relaxed));
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::{Registry, Unit};

    use super::*;

    #[test]
    fn a_difference_has_only_the_later_values() {
        let histograms = [(); 2].map(|()| AtomicHistogram::new(&READ_EDGES));
        histograms[0].observe(Span::seconds(1));
        let earlier = HistogramCounts::sum(&READ_EDGES, &histograms);
        histograms.iter().for_each(|it| it.observe(Span::millis(4)));
        let later = HistogramCounts::sum(&READ_EDGES, &histograms).since(&earlier);
        assert_eq!((later.total(), later.percentile(99)), (2, Some(Span::millis(5))));
    }

    #[test]
    fn edges_are_upper_edges_and_buckets_add_up() {
        let histogram = AtomicHistogram::new(&READ_EDGES);
        histogram.observe(Span::millis(5));
        histogram.observe_all([Span(5001), Span::millis(10), Span::seconds(2), Span(-3)]);
        let mut registry = Registry::default();
        registry.register_with_unit("read", "x", Unit::Seconds, histogram.clone());
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            "read_seconds_bucket{le=\"0.00005\"} 1",
            "read_seconds_bucket{le=\"0.005\"} 2",
            "read_seconds_bucket{le=\"0.01\"} 4",
            "read_seconds_bucket{le=\"1.0\"} 4",
            "read_seconds_bucket{le=\"+Inf\"} 5",
            "read_seconds_count 5",
            "read_seconds_sum 2.020001",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
        assert_eq!(histogram.count(), 5);
        let percentiles = [1, 40, 60, 80, 99].map(|percent| histogram.percentile(percent));
        let edges = [Some(Span(50)), Some(Span::millis(5)), Some(Span::millis(10)), Some(Span::millis(10)), None];
        assert_eq!(percentiles, edges);
        assert_eq!(AtomicHistogram::new(&READ_EDGES).percentile(50), None);
    }
}
