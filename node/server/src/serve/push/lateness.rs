//! Tells whether a pushed event was late, from the position of its partition before the append and after the event.

use std::time::Instant;

use featuregrid_protocol::plan::{LatePolicy, LatenessClock, Plan, SourcePlan};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use crate::node::Node;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushLateness {
    InTime,
    Late,
    /// The events that arrived around it are so far apart that its place among them decides.
    Unknown,
    /// An import has the events before this time. From format level 4 on, the event is a dead letter.
    BeforeImport {
        until: Timestamp,
        is_stored: bool,
    },
}

/// The positions of one of the node's ranges, once it has reached `at_least`. Empty if the node has none.
pub(super) async fn positions(node: &Node, at_least: &OffsetVector, deadline: Instant) -> PartitionPositions {
    let range = node.router.replicas().view().fed().iter().take(1).collect();
    let positions = tokio::time::timeout_at(deadline.into(), node.router.positions(&range, at_least)).await;
    positions.unwrap_or_default().into_values().next().unwrap_or_default()
}

impl PushLateness {
    /// `None` unless an import of `plan`, which is in force at the event, keeps it from counting.
    pub(super) fn of_import(plan: &Plan, at: Position, oldest: Timestamp, is_admitted: bool) -> Option<Self> {
        let Position { partition, offset } = at;
        let is_stored = !is_admitted && plan.arrives_after_import(partition, offset, oldest);
        let is_replaced = plan.source(partition.source())?.is_replaced(partition, offset, oldest);
        (is_stored || is_replaced)
            .then(|| Self::BeforeImport { until: plan.imported_until(partition.source()), is_stored })
    }

    /// `oldest` is the event's time, and `logged` that of its record.
    pub(super) fn of(
        source: &SourcePlan,
        oldest: Timestamp,
        logged: Timestamp,
        at: Position,
        before: &PartitionPositions,
        after: &PartitionPositions,
    ) -> Self {
        let is_behind = |clock: Timestamp| oldest < clock - source.allowed_lateness;
        let [before, after] = [before, after].map(|positions| positions.get(&at.partition));
        let none_was_late =
            |after: &PartitionPosition| before.is_some_and(|it| it.counters.late == after.counters.late);
        match after {
            _ if oldest < source.stays_late_before(at.partition) => Self::Late,
            _ if source.lateness_clock == LatenessClock::AppendTime => {
                if is_behind(logged) {
                    Self::Late
                } else {
                    Self::InTime
                }
            }
            _ if before.is_some_and(|before| is_behind(before.max)) => Self::Late,
            Some(after) if is_behind(after.max) && !none_was_late(after) => {
                if after.next == at.offset + 1 {
                    Self::Late
                } else {
                    Self::Unknown
                }
            }
            _ => Self::InTime,
        }
    }

    pub(super) fn warning(self, source: &SourcePlan) -> Option<String> {
        let verb = match self {
            Self::InTime => return None,
            Self::BeforeImport { until, is_stored } => {
                let remedy = match is_stored {
                    true => "unless the files have it, `featuregrid dlq replay --reason before_import` applies it",
                    false => "unless the files have it, add it to them and import them again",
                };
                return Some(format!(
                    "the event lies before {until}, the --until of the import of `{}`, so no feature counts it; {remedy}",
                    source.name
                ));
            }
            Self::Late => "is late, so no feature counts it: it is",
            Self::Unknown => "may be late: it is now",
        };
        let remedy = match source.late_policy {
            LatePolicy::Drop => "",
            LatePolicy::DeadLetter | LatePolicy::SideOutput => "; `featuregrid dlq replay --reason late` applies it",
        };
        Some(format!(
            "the event {verb} more than allowed_lateness ({}) behind its partition{remedy}",
            source.allowed_lateness
        ))
    }
}
