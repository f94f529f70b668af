//! Decides which sources an erasure does not wait for, because they cannot be read (`docs/internals/protocols.md`,
//! section X, rule R10).

use std::collections::BTreeSet;

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;

use crate::services::NodeServices;

/// The partitions at one moment, divided by whether they can be read.
pub(super) struct ErasedLogs {
    /// The partitions that must be read to their ends before the erasure.
    pub(super) awaited: Vec<PartitionId>,
    /// The sources of the other partitions.
    blocked: BTreeSet<SourceId>,
}

impl ErasedLogs {
    /// # Errors
    /// A source has a fault, and the format level cannot record that.
    pub(super) fn now(services: &NodeServices) -> Result<Self, ClassifiedError> {
        let progress = &services.progress;
        let level = services.plans.format_level();
        if let Err(too_low) = level.require(FormatLevel::UNREAD_ERASURES, "an erasure that skips a source") {
            let plan = services.plans.latest();
            for source in plan.sources.ids().filter(|source| progress.faults.contains(*source)) {
                let readable = services.require_readable(&plan, source);
                readable.map_err(|error| error.map_message(|why| format!("{too_low}; {why}")))?;
            }
            return Ok(Self { awaited: progress.partitions(), blocked: BTreeSet::new() });
        }

        let (blocked, awaited): (Vec<_>, _) =
            progress.partitions().into_iter().partition(|partition| progress.is_blocked(*partition));
        Ok(Self { awaited, blocked: blocked.into_iter().map(PartitionId::source).collect() })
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
                self.blocked.contains(&plan.sources.root_source(*id))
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
