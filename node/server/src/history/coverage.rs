//! Computes and stores how far the event history is complete.

use std::time::Duration;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::{RecordError, amend};
use featuregrid_protocol::history::{HistoryCoverage, SourceCoverage};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;

use crate::state::progress::IngestProgress;

/// Allows for a few write conflicts with other nodes. The history writer is blocked meanwhile, so further attempts are
/// left to its next interval.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// The coverage of a history whose files end at `written`.
///
/// The node regularly samples the end offsets of the log. A source is complete until the time of the newest sample
/// whose offsets the files have reached. `staleness` returns the age of that sample.
///
/// A sample's time is read before its offsets, so the offsets include every record that was appended before that time.
pub(super) fn measure(plan: &Plan, progress: &IngestProgress, written: OffsetVector) -> HistoryCoverage {
    let written = progress.with_starts(written);
    let now = clock::wall();
    let sources = plan.sources.followed().filter_map(|(id, source)| {
        let ends = written.0.iter().filter(|(partition, _)| partition.source() == id);
        let coverage = SourceCoverage {
            complete_until: progress.staleness(id, &written).map(|age| now - age),
            ends: ends.map(|(partition, end)| (partition.number(), *end)).collect(),
        };
        // The partitions of a new source may not have been found yet.
        if coverage.ends.is_empty() || plan.derivations().is_removed_derived(id) {
            return None;
        }
        Some((source.stored_name().to_owned(), coverage))
    });
    HistoryCoverage { sources: sources.collect() }
}

/// For each table from a topic and each source with `row_key`, until when the files have all records of the topic.
pub(super) fn copied_topics<'a>(
    plan: &'a Plan,
    progress: &IngestProgress,
    written: &OffsetVector,
) -> Vec<(&'a str, Timestamp)> {
    let now = clock::wall();
    let lags =
        plan.sources.followed().filter_map(|(id, source)| Some((source, progress.loader_lag(plan, id, written)?)));
    lags.map(|(source, lag)| (source.stored_name(), now - lag)).collect()
}

/// Merges `coverage` into the stored record, so that a node that lags never moves it backwards.
pub(super) async fn publish(store: &dyn ObjectStore, coverage: &HistoryCoverage) -> Result<(), RecordError> {
    amend(store, &ObjectKey::HistoryCoverage, WRITE_TIMEOUT, |stored: &mut HistoryCoverage| stored.merge(coverage))
        .await
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::decode::LogEndSample;
    use featuregrid_actors::ports::MonotonicTime;
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_object_store::read::try_get;
    use featuregrid_protocol::codec;
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::time::Span;

    use super::*;
    use crate::history::tests::plan;

    #[test]
    fn time_is_that_of_the_newest_covered_sample() {
        let hour = Span::seconds(3600);
        // The second partition is empty, and has no file.
        let progress = IngestProgress::new([(PartitionId(0), 0), (PartitionId(1), 40)]);
        for (hours, end) in [(3, 10), (1, 20)] {
            let ends = OffsetVector([(PartitionId(0), end), (PartitionId(1), 40)].into());
            progress.record_log_ends(LogEndSample { at: MonotonicTime(clock::monotonic().0 - hours * hour.0), ends });
        }
        let hours_behind = |end| {
            let coverage = measure(&plan(), &progress, OffsetVector([(PartitionId(0), end)].into()));
            coverage.sources["payments"].complete_until.map(|time| (clock::wall() - time).0 / hour.0)
        };
        assert_eq!([9, 10, 19, 20].map(hours_behind), [None, Some(3), Some(3), Some(1)]);
    }

    #[tokio::test]
    async fn lagging_writer_does_not_lower_the_record() {
        let coverage = |time, first, second| {
            let ends = [(0, first), (1, second)].into();
            let source = SourceCoverage { complete_until: Some(Timestamp(time)), ends };
            HistoryCoverage { sources: [("payments".to_owned(), source)].into() }
        };
        let store = MemoryStore::default();
        publish(&store, &coverage(9, 5, 1)).await.unwrap();
        publish(&store, &coverage(7, 3, 2)).await.unwrap();
        let stored = try_get(&store, &ObjectKey::HistoryCoverage, None).await.unwrap().unwrap();
        assert_eq!(codec::decode(&stored.bytes), Ok(coverage(9, 5, 2)));
    }
}
