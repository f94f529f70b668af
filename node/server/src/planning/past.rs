//! Determines which past events of a source are still available in the event history and the log. The planner uses this
//! to decide where a backfill starts reading, and which events will be missing.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::backfill::{PartitionPast, RetainedLog};
use featuregrid_archive::PastError;
use featuregrid_archive::catalog::{PartitionHistory, SourceHistory};
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;

use crate::ingest::log_start::first_records;
use crate::services::NodeServices;

/// How long planning waits for this node to restore a replica.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);

/// The past of all sources, as of one moment.
pub(super) struct PastEvents<'c> {
    services: &'c NodeServices,
    /// How far the node's replicas have read.
    pub(super) reached: ActivationPoint,
    /// The plan in force.
    served: Plan,
    /// A cache of the opened event histories, by source name.
    histories: Mutex<BTreeMap<String, Arc<SourceHistory>>>,
    /// The views that have rejected a row.
    pub(super) rejecting: BTreeSet<ViewId>,
}

pub(super) struct FoundPartition {
    /// Where to read the partition, and the time of the newest event that will be missing.
    pub(super) past: PartitionPast,
    /// The partition's files in the event history.
    pub(super) history: PartitionHistory,
}

fn no_replica() -> ClassifiedError {
    ClassifiedError::unavailable(
        "this node has no replica from which to plan a backfill; try again, or use another node",
    )
}

impl<'c> PastEvents<'c> {
    pub(super) async fn list(services: &'c NodeServices, served: &Plan) -> Result<Self, ClassifiedError> {
        // `fed` returns the ranges that are restored and receive records from the log.
        let restored = services.router.replicas().wait_until(|replicas| !replicas.fed().is_empty());
        let replicas = tokio::time::timeout(RESTORE_TIMEOUT, restored).await.map_err(|_| no_replica())?;
        let positions = services.router.positions(&replicas.fed(), &OffsetVector::default()).await;
        if positions.is_empty() {
            return Err(no_replica());
        }

        let reached = ActivationPoint::furthest(positions.values().flatten());
        let counters =
            positions.values().flat_map(|range| range.values()).flat_map(|position| &position.counters.views);
        let rejecting = counters.filter(|(_, counters)| counters.rejected > 0).map(|(view, _)| *view).collect();
        Ok(Self { services, reached, rejecting, served: served.clone(), histories: Mutex::default() })
    }

    async fn history_of(&self, source: &str) -> Result<Arc<SourceHistory>, ClassifiedError> {
        if let Some(opened) = self.histories.lock().get(source) {
            return Ok(Arc::clone(opened));
        }

        let opened = Arc::new(self.services.history_of(&self.served, source).await?);
        self.histories.lock().insert(source.to_owned(), Arc::clone(&opened));
        Ok(opened)
    }

    /// The maximum event time that the replicas have seen in a partition.
    fn max(&self, partition: PartitionId) -> Timestamp {
        self.reached.maxima.get(&partition).copied().unwrap_or(Timestamp::MIN)
    }

    /// The source's event-time clock: the maximum event time of its partitions, or that of its imports (`clock_floor`)
    /// if later.
    pub(super) fn clock(&self, id: SourceId, source: &SourcePlan) -> Timestamp {
        let maxima = self.reached.maxima.iter().filter(|(partition, _)| partition.source() == id);
        maxima.map(|(_, max)| *max).fold(source.past.clock_floor, Timestamp::max)
    }

    /// Whether the source has never accepted an event, neither from its topic nor from an import.
    pub(super) fn has_no_event(&self, id: SourceId) -> bool {
        self.clock(id, &self.served.sources[id]) == Timestamp::MIN
    }

    /// Determines where to start reading each partition if no event before `from` is needed.
    pub(super) async fn find(
        &self,
        id: SourceId,
        source: &SourcePlan,
        from: Timestamp,
        allow_gap: bool,
    ) -> Result<BTreeMap<PartitionId, PartitionPast>, ClassifiedError> {
        let found = self.find_files(id, source, from, allow_gap).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, found.past)).collect())
    }

    /// The time of the newest event that will be missing if the partition is read as `found` describes.
    ///
    /// An import (past events from files) can supply events that the log and the history have lost. The exception is a
    /// replayed dead letter, a rejected record that was later appended again: no import supplies that.
    pub(super) fn lacking(&self, source: &SourcePlan, partition: PartitionId, found: &PartitionPast) -> Timestamp {
        let history = self.histories.lock().get(&source.name).map(|history| history.partition(partition.number()));
        // The replayed dead letters among the events that the history's retention has deleted.
        let replays = history.and_then(|history| history.extent.trimmed_replays());
        source.newest_missing_in(partition, found.read.start.next, found.newest_missing, replays)
    }

    /// Like [`Self::find`], with the files of the event history.
    pub(super) async fn find_files(
        &self,
        id: SourceId,
        source: &SourcePlan,
        from: Timestamp,
        allow_gap: bool,
    ) -> Result<BTreeMap<PartitionId, FoundPartition>, ClassifiedError> {
        let readable = self.services.require_readable(&self.services.plans.latest(), id);
        readable
            .map_err(|error| error.context("a backfill cannot finish while a partition is halted or unreadable"))?;

        let source_history = self.history_of(&source.name).await?;
        let mut damaged = source_history.damaged.first().cloned();
        let mut found = BTreeMap::new();
        for (partition, log) in self.retained_logs(id, source).await? {
            // The events just before `from` are read too, because their ids can make later events duplicates. Ids
            // expire by the partition's own maximum event time, so count back from that if it is earlier than `from`.
            let skip_before = from.min(self.max(partition)) - source.id_retention();
            let history = source_history.partition(partition.number());
            let newest = history.newest_files(skip_before).await?;
            damaged = damaged.or(newest.damaged);

            // A derived source reads its past only from the event history.
            let past = if source.is_derived() {
                let history_end = history.extent.bookmark();
                let newest_possible_event = clock::wall() + source.max_skew;
                PartitionPast::in_history(&newest.footers, history_end, log, skip_before, newest_possible_event)
            } else {
                PartitionPast::find(&newest.footers, log, skip_before)
            };
            found.insert(partition, FoundPartition { past, history });
        }

        match damaged {
            Some(damaged) if !allow_gap => Err(PastError::Damaged(damaged).into()),
            _ => Ok(found),
        }
    }

    /// The offsets that the log still retains of each partition, and an upper bound for the times of its deleted
    /// events.
    async fn retained_logs(
        &self,
        id: SourceId,
        source: &SourcePlan,
    ) -> Result<Vec<(PartitionId, RetainedLog)>, ClassifiedError> {
        let log = Arc::clone(&self.services.log);
        let progress = &self.services.progress;
        let partitions: Vec<PartitionId> = progress.partitions_of(id);
        let (first_offsets, first_log_times) =
            OutagePolicy::Fail.spawn_request(move || first_records(&*log, &partitions)).await?;

        let retained = |(partition, earliest)| {
            // Deleted records were logged before the first retained one, and an event time exceeds its log timestamp by
            // at most `max_skew`. A partition that has deleted nothing has no entry in `first_log_times`.
            let by_log = first_log_times.get(&partition).map_or(Timestamp::MIN, |time| *time + source.max_skew);
            let newest_deleted = by_log.min(self.max(partition));
            (partition, RetainedLog { begin: progress.start_offset(partition), earliest, newest_deleted })
        };
        Ok(first_offsets.0.into_iter().map(retained).collect())
    }
}
