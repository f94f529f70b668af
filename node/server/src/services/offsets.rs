//! Reads the end offsets of the log, and waits until the ranges have applied or snapshotted given offsets.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{EventLog, LogError};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};

use super::NodeServices;

impl NodeServices {
    /// Requests immediate snapshots on all nodes and waits until every range is snapshotted at or after `offsets`.
    pub async fn make_durable(&self, offsets: &OffsetVector) {
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        while !self.durable().is_some_and(|durable| durable.covers(offsets)) {
            self.ownership.request_snapshots();
            if let Some(cluster_members) = &self.cluster_members {
                cluster_members.request_snapshots();
            }
            backoff.pause().await;
        }
    }

    /// The current end offsets of the log.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub fn log_ends(&self) -> Result<OffsetVector, LogError> {
        bounds(&*self.log, &self.partitions()).map(|(_, ends)| ends)
    }

    /// The end offsets of the log. A derived source gets those of its parent, which it will reach. The request runs on
    /// another thread, because it blocks while the brokers are unreachable.
    pub(crate) async fn all_log_ends(&self) -> Result<OffsetVector, LogError> {
        let log = Arc::clone(&self.log);
        let partitions = self.partitions();
        let (_, ends) = OutagePolicy::Fail.spawn_request(move || bounds(&*log, &partitions)).await?;
        Ok(self.plans.latest().derivations().with_derived_ends(ends))
    }

    /// Partitions of all sources found so far, ascending.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.progress.partitions()
    }

    /// Waits until every range has reached `offsets`. Returns `false` at the deadline, or as soon as a partition halts
    /// or recovery fails.
    pub async fn reaches(&self, offsets: &OffsetVector, deadline: Instant) -> bool {
        let reached = async {
            let mut target = offsets.clone();
            // A partition has no position until records arrive, so do not wait for one that is already at its target.
            target.0.retain(|partition, next| *next > self.progress.start_offset(*partition));
            // The current state counts as a change, so the first check happens immediately.
            let mut updates = self.router.replicas().subscribe();
            while updates.changed().await.is_ok() {
                let replicas = Arc::clone(&updates.borrow_and_update());
                // `fed` are the ranges that follow the log. `positions` waits until they reach `target`, and omits
                // those of a stopped shard, in which case the wait is repeated after the next change.
                let fed = replicas.fed();
                if replicas.is_restored() && self.router.positions(&fed, &target).await.len() == fed.len() {
                    break;
                }
            }
        };

        tokio::select! {
            () = reached => return true,
            () = self.progress.first_halt() => {}
            _ = self.recovery.failure.wait() => {}
            _ = tasks::fatal_failure() => return false,
            () = tokio::time::sleep_until(deadline.into()) => {}
        }
        // The wait was cut short, but the offsets may have been reached nevertheless.
        self.recovery.failure.get().is_none() && !self.is_behind(offsets).await
    }

    /// Whether some range has not reached `offsets` or is not restored yet.
    async fn is_behind(&self, offsets: &OffsetVector) -> bool {
        if !self.router.replicas().view().is_restored() {
            return true;
        }

        let statuses = self.router.statuses().await;
        // A newly discovered partition is at its start offset until its first frame.
        let next = |positions: &PartitionPositions, partition: &PartitionId| {
            positions.get(partition).map_or_else(|| self.progress.start_offset(*partition), |position| position.next)
        };
        let mut ranges = statuses.iter().flat_map(|status| status.ranges.values());
        ranges.any(|positions| offsets.0.iter().any(|(partition, offset)| next(positions, partition) < *offset))
    }
}

/// Earliest and end offsets.
pub(crate) fn bounds(log: &dyn EventLog, partitions: &[PartitionId]) -> Result<(OffsetVector, OffsetVector), LogError> {
    let mut earliest = OffsetVector::default();
    let mut ends = OffsetVector::default();
    for partition in partitions {
        let bounds = log.bounds(*partition)?;
        earliest.0.insert(*partition, bounds.earliest);
        ends.0.insert(*partition, bounds.end);
    }
    Ok((earliest, ends))
}
