//! Measures how far replies lag behind the events of a load test.
//!
//! The staleness in a reply is only a bound, from samples of the log's end. The test knows when each of its events was
//! acknowledged, so it can tell pauses that are shorter than the interval of those samples.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;

/// Appends kept per partition, at least a minute of them. A longer lag counts as the age of the oldest.
const APPENDS_MAX: usize = 12_000;

#[derive(Debug, Default)]
pub(super) struct AppendTimes {
    /// For each partition, its end after each append and when that was acknowledged.
    partitions: Mutex<BTreeMap<PartitionId, VecDeque<(Offset, Instant)>>>,
    pub(super) longest_lag: Mutex<Duration>,
}

impl AppendTimes {
    pub(super) fn record(&self, ends: &OffsetVector, acknowledged: Instant) {
        let mut partitions = self.partitions.lock();
        for (partition, end) in &ends.0 {
            let appends = partitions.entry(*partition).or_default();
            if appends.len() == APPENDS_MAX {
                appends.pop_front();
            }
            appends.push_back((*end, acknowledged));
        }
    }

    /// Updates the longest lag with a reply that includes the offsets `token`, for a read that began at `asked`.
    pub(super) fn observe(&self, token: &OffsetVector, asked: Instant) {
        let lag = self.lag(token, asked);
        let mut longest = self.longest_lag.lock();
        if lag > *longest {
            *longest = lag;
            tracing::debug!(lag_ms = lag.as_millis() as u64, ?token, "the longest lag so far");
        }
    }

    /// The age, at `asked`, of the oldest append that a state at `token` lacks.
    fn lag(&self, token: &OffsetVector, asked: Instant) -> Duration {
        let partitions = self.partitions.lock();
        let lacking = partitions.iter().filter_map(|(partition, appends)| {
            appends.get(appends.partition_point(|(end, _)| *end <= token.get(*partition)))
        });
        lacking.map(|(_, acknowledged)| asked.saturating_duration_since(*acknowledged)).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_age_of_the_oldest_missing_append() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let offsets =
            |[first, second]: [Offset; 2]| OffsetVector([(PartitionId(0), first), (PartitionId(1), second)].into());
        let times = AppendTimes::default();
        for (ends, millis) in [([10, 5], 100), ([20, 6], 200), ([30, 7], 300)] {
            times.record(&offsets(ends), at(millis));
        }
        let lag = |token, millis| times.lag(&offsets(token), at(millis)).as_millis();
        assert_eq!([lag([30, 7], 900), lag([20, 6], 350), lag([19, 7], 350), lag([30, 0], 350)], [0, 50, 150, 250]);
        assert_eq!(lag([20, 6], 250), 0, "appended after the read began");
    }
}
