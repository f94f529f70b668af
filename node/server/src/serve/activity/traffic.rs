//! Samples the counters of reads and the lag of a node, and remembers the last hour.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use parking_lot::Mutex;

use crate::services::NodeServices;
use crate::telemetry::{HistogramCounts, NodeMetrics, RequestOutcome};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of read samples to retain, which covers one minute.
const READ_SAMPLES: usize = 6;
/// The number of lag samples to retain, which covers one hour.
const LAG_SAMPLES: usize = 360;

pub(super) struct TrafficHistory {
    services: Arc<NodeServices>,
    /// The samples of the read counters, newest first.
    reads: Mutex<VecDeque<ReadSample>>,
    /// The samples of the lag, newest first.
    lags: Mutex<VecDeque<LagSample>>,
}

/// The reads since the start of the node.
struct ReadSample {
    taken_at: Instant,
    successful: HistogramCounts,
    invalid: u64,
    failed: u64,
}

struct LagSample {
    time: Timestamp,
    /// The number of records of each source that are in the log but not applied yet.
    records: BTreeMap<SourceId, u64>,
}

impl TrafficHistory {
    pub(super) fn new(services: Arc<NodeServices>) -> Self {
        let reads = Mutex::new([ReadSample::of(&services.metrics)].into());
        Self { services, reads, lags: Mutex::default() }
    }

    pub(super) fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Traffic, Arc::clone(self), Self::run)
    }

    async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            add_newest(&mut self.reads.lock(), ReadSample::of(&self.services.metrics), READ_SAMPLES);
            if let Some(lag) = LagSample::of(&self.services) {
                add_newest(&mut self.lags.lock(), lag, LAG_SAMPLES);
            }
        }
    }

    pub(super) fn reads(&self) -> v1::ReadTraffic {
        self.reads.lock().back().map(|oldest| ReadSample::of(&self.services.metrics).since(oldest)).unwrap_or_default()
    }

    pub(super) fn lag(&self, sources: &BTreeSet<SourceId>) -> Vec<v1::LagMinute> {
        let now = LagSample::of(&self.services);
        peaks_by_minute(self.lags.lock().iter().chain(&now), sources)
    }
}

impl ReadSample {
    fn of(metrics: &NodeMetrics) -> Self {
        let failures = [RequestOutcome::Deadline, RequestOutcome::Unavailable, RequestOutcome::Error];
        Self {
            taken_at: Instant::now(),
            successful: metrics.reads(RequestOutcome::Ok),
            invalid: metrics.reads(RequestOutcome::Invalid).total(),
            failed: failures.into_iter().map(|outcome| metrics.reads(outcome).total()).sum(),
        }
    }

    fn since(&self, earlier: &Self) -> v1::ReadTraffic {
        let successful = self.successful.since(&earlier.successful);
        let invalid = self.invalid - earlier.invalid;
        let failed = self.failed - earlier.failed;
        // A percentile above the last histogram bucket is reported as `i64::MAX`.
        let latency =
            |percent| (successful.total() > 0).then(|| successful.percentile(percent).map_or(i64::MAX, |span| span.0));
        v1::ReadTraffic {
            seconds: (self.taken_at - earlier.taken_at).as_secs_f64(),
            count: successful.total() + invalid + failed,
            invalid,
            failed,
            latency_micros_p50: latency(50),
            latency_micros_p99: latency(99),
        }
    }
}

impl LagSample {
    /// Samples the lag. Returns `None` while the node has no position in the log: before its ranges are restored, and
    /// after a drain.
    fn of(services: &NodeServices) -> Option<Self> {
        let replicas = services.router.replicas().view();
        // `fed` returns the ranges that receive records from the log.
        if !replicas.is_restored() || replicas.fed().is_empty() {
            return None;
        }

        let NodeServices { progress, visible, .. } = services;
        let applied = visible.offsets();
        let mut records = BTreeMap::new();
        for partition in progress.partitions() {
            let next = applied.get(partition).max(progress.start_offset(partition));
            *records.entry(partition.source()).or_default() += progress.log_end(partition).saturating_sub(next);
        }
        Some(Self { time: clock::wall(), records })
    }
}

fn add_newest<T>(samples: &mut VecDeque<T>, newest: T, count_max: usize) {
    samples.push_front(newest);
    samples.truncate(count_max);
}

fn peaks_by_minute<'s>(
    samples: impl Iterator<Item = &'s LagSample>,
    sources: &BTreeSet<SourceId>,
) -> Vec<v1::LagMinute> {
    let mut peaks: BTreeMap<Timestamp, u64> = BTreeMap::new();
    for sample in samples {
        let peak = peaks.entry(sample.time.floor(Span::seconds(60))).or_default();
        let lag: u64 = sources.iter().filter_map(|source| sample.records.get(source)).sum();
        *peak = lag.max(*peak);
    }
    peaks.into_iter().map(|(start, records)| v1::LagMinute { start_micros: start.0, records }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_the_peak_of_the_visible_sources() {
        let sample = |seconds, lags: [u64; 3]| LagSample {
            time: Timestamp(0) + Span::seconds(seconds),
            records: (0..).map(SourceId).zip(lags).collect(),
        };
        let samples = [sample(130, [0, 0, 900]), sample(50, [1, 5, 900]), sample(40, [4, 3, 0])];
        let minutes = peaks_by_minute(samples.iter(), &[SourceId(0), SourceId(1)].into());
        assert_eq!(Vec::from_iter(minutes.iter().map(|it| (it.start_micros, it.records))), [(0, 7), (120_000_000, 0)]);
    }
}
