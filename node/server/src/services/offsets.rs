//! Reads the end offsets of the log, and waits until the ranges have applied or snapshotted given offsets.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{EventLog, LogError, SourceFaultKind};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};

use super::NodeServices;

impl NodeServices {
    /// Requests immediate snapshots on all nodes and waits until every range is snapshotted at or after `offsets`.
    pub async fn make_durable(&self, offsets: &OffsetVector) {
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        while !self.durable().is_some_and(|durable| durable.covers(offsets)) {
            self.request_snapshots();
            backoff.pause().await;
        }
    }

    pub(crate) fn request_snapshots(&self) {
        self.ownership.request_snapshots();
        if let Some(cluster_members) = &self.cluster_members {
            cluster_members.request_snapshots();
        }
    }

    /// The current end offsets of the log.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub fn log_ends(&self) -> Result<OffsetVector, LogError> {
        bounds(&*self.log, &self.partitions()).map(|(_, ends)| ends)
    }

    /// The end offsets of `partitions`. A derived source gets those of its parent, which it will reach. The request
    /// runs on another thread, because it blocks while the brokers are unreachable.
    pub(crate) async fn ends_of(&self, partitions: Vec<PartitionId>) -> Result<OffsetVector, LogError> {
        let log = Arc::clone(&self.log);
        let asked = partitions.clone();
        let (_, ends) = OutagePolicy::Fail.spawn_request(move || bounds(&*log, &asked)).await?;
        let mut ends = self.plans.latest().derivations().with_derived_ends(ends);
        ends.0.retain(|partition, _| partitions.contains(partition) || !self.progress.contains(*partition));
        Ok(ends)
    }

    /// The end offsets of the partitions that can reach them.
    pub(crate) async fn readable_ends(&self) -> Result<OffsetVector, LogError> {
        let plan = self.plans.latest();
        let mut partitions = self.partitions();
        partitions.retain(|partition| !self.progress.is_stalled(&plan, *partition));
        self.ends_of(partitions).await
    }

    /// Fails if a partition of the source has halted, or if the source is stopped or has a fault.
    pub(crate) fn require_readable(&self, plan: &Plan, source: SourceId) -> Result<(), ClassifiedError> {
        if let Some(stopped) = plan.source(source).filter(|source| source.stop_offsets().is_some()) {
            let name = &stopped.name;
            return Err(ClassifiedError::refused(format!(
                "source `{name}` is stopped; run `featuregrid sources resume {name}`"
            )));
        }

        let partitions = self.progress.partitions_of(source);
        if let Some(why) = partitions.into_iter().find_map(|partition| self.progress.halted(partition)) {
            return Err(ClassifiedError::damaged(why));
        }

        let (Some(fault), Some(source)) = (self.progress.faults.of(source), plan.source(source)) else { return Ok(()) };
        let message = format!("{} `{}` cannot be read: {fault}; {}", source.noun(), source.name, fault.help());
        Err(match fault.kind {
            SourceFaultKind::MissingTopic | SourceFaultKind::Denied => ClassifiedError::refused(message),
            SourceFaultKind::NoLeader => ClassifiedError::unavailable(message),
            SourceFaultKind::DamagedSegment => ClassifiedError::damaged(message),
        })
    }

    /// Like [`Self::require_readable`], for all sources.
    pub(crate) fn require_all_readable(&self) -> Result<(), ClassifiedError> {
        let plan = self.plans.latest();
        plan.sources.ids().try_for_each(|source| self.require_readable(&plan, source))
    }

    /// Partitions of all sources found so far, ascending.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.progress.partitions()
    }

    /// Waits until every range has reached `offsets`. Returns `false` at the deadline, or as soon as recovery fails or a
    /// partition halts before its offset.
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
            () = self.halts_before(offsets) => {}
            _ = self.recovery.failure.wait() => {}
            _ = tasks::fatal_failure() => return false,
            () = tokio::time::sleep_until(deadline.into()) => {}
        }
        // The wait was cut short, but the offsets may have been reached nevertheless.
        self.recovery.failure.get().is_none() && !self.is_behind(offsets).await
    }

    /// Explains why [`Self::reaches`] has not reached `offsets` in time.
    #[must_use]
    pub fn describe_lag(&self, offsets: &OffsetVector) -> String {
        let plan = self.plans.latest();
        let applied = self.visible.offsets();
        let reached = |partition| applied.get(partition).max(self.progress.start_offset(partition));
        let behind = offsets.0.iter().filter(|(partition, end)| reached(**partition) < **end);
        let sources = behind.filter_map(|(partition, _)| plan.source(partition.source()));
        // A derived source is behind whenever its parent is, so the parent is the better explanation.
        let Some(source) = sources.min_by_key(|source| source.is_derived()) else {
            return "the cluster has not read its logs to the end".to_owned();
        };

        let waits = source.derived().into_iter().flat_map(|derived| &derived.lookups).map(|lookup| lookup.wait);
        let cause =
            waits.filter(|wait| wait.0 > 0).max().map(|wait| format!(", whose lookups wait {wait} after a miss"));
        format!("the cluster has not read to the end of `{}`{}", source.name, cause.unwrap_or_default())
    }

    /// Resolves when a partition has halted in which some range has not reached `offsets`.
    async fn halts_before(&self, offsets: &OffsetVector) {
        loop {
            let stopped = self.progress.rebuild.stopped.notified();
            let mut of_halted = offsets.clone();
            of_halted.0.retain(|partition, _| self.progress.halted(*partition).is_some());
            if !of_halted.0.is_empty() && self.is_behind(&of_halted).await {
                return;
            }
            stopped.await;
        }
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
