//! Decides which sources an erasure does not wait for, because they cannot be read (`docs/internals/protocols.md`,
//! section X, rule R10).

use std::collections::BTreeSet;

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use crate::services::NodeServices;

/// The partitions at one moment, divided by whether they can be read.
pub(super) struct ErasedLogs {
    /// The partitions that must be read to their ends before the erasure.
    awaited: Vec<PartitionId>,
    /// The sources that cannot be read.
    blocked: BTreeSet<SourceId>,
    /// The derived sources that can be read, but whose loaders wait for a blocked source.
    waiting: BTreeSet<SourceId>,
}

impl ErasedLogs {
    /// # Errors
    /// A source has a fault, and the format level cannot record that.
    pub(super) fn now(services: &NodeServices) -> Result<Self, ClassifiedError> {
        let progress = &services.progress;
        let plan = services.plans.latest();
        let level = services.plans.format_level();
        if let Err(too_low) = level.require(FormatLevel::UNREAD_ERASURES, "an erasure that skips a source") {
            for source in plan.sources.ids().filter(|source| progress.faults.contains(*source)) {
                let readable = services.require_readable(&plan, source);
                readable.map_err(|error| error.map_message(|why| format!("{too_low}; {why}")))?;
            }
            return Ok(Self { awaited: progress.partitions(), blocked: BTreeSet::new(), waiting: BTreeSet::new() });
        }

        let (stalled, awaited): (Vec<_>, _) =
            progress.partitions().into_iter().partition(|partition| progress.is_stalled(&plan, *partition));
        let is_waiting =
            |partition: &PartitionId| plan.sources.is_derived(partition.source()) && !progress.is_blocked(*partition);
        let (waiting, blocked): (Vec<_>, Vec<_>) = stalled.into_iter().partition(is_waiting);
        let [waiting, blocked] =
            [waiting, blocked].map(|partitions| partitions.into_iter().map(PartitionId::source).collect());
        Ok(Self { awaited, blocked, waiting })
    }

    /// The offsets that ingest must reach before the erasure. A waiting derived source cannot reach the end of its
    /// parent, so the end of its own log counts.
    pub(super) async fn ends(&self, services: &NodeServices) -> Result<OffsetVector, ClassifiedError> {
        let mut ends = services.ends_of(self.awaited.clone()).await?;
        for source in self.waiting.difference(&self.blocked) {
            for partition in services.progress.partitions_of(*source) {
                ends.0.insert(partition, services.segment_logs.of_derived(partition).end());
            }
        }
        Ok(ends)
    }

    /// The sources that the entry lists as unread.
    ///
    /// A blocked log in the object store is not among them if it can have an erased key. The erasure rewrites such a
    /// log, after which no replica could catch up with it (trace X10). So its completion waits for the repair.
    pub(super) fn unread(&self, plan: &Plan, join_keys: &BTreeSet<String>) -> BTreeSet<SourceId> {
        let is_unread = |id: &SourceId| {
            let source = &plan.sources[*id];
            if self.blocked.contains(id) {
                !source.has_segments() || !source.has_any_key(join_keys)
            } else {
                self.waiting.contains(id)
            }
        };
        plan.sources.ids().filter(is_unread).collect()
    }

    pub(super) fn warnings(&self, plan: &Plan, join_keys: &BTreeSet<String>) -> Vec<String> {
        let blocked = self.blocked.iter().filter_map(|source| plan.source(*source));
        let warnings = blocked.filter(|source| source.has_any_key(join_keys)).map(|source| {
            let consequence = match source.has_segments() {
                true => "the erasure is complete only after its log is restored",
                false => "its unread records are erased only if their Kafka timestamp is before now",
            };
            format!("{} `{}` cannot be read, so {consequence}; see `featuregrid status`", source.noun(), source.name)
        });
        warnings.collect()
    }
}
