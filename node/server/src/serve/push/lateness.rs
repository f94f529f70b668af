//! Tells whether a pushed event was late, from the position of its partition before the append and after the event.

use std::time::Instant;

use featuregrid_protocol::plan::{LatePolicy, LatenessClock, SourcePlan};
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
}

/// The positions of one of the node's ranges, once it has reached `at_least`. Empty if the node has none.
pub(super) async fn positions(node: &Node, at_least: &OffsetVector, deadline: Instant) -> PartitionPositions {
    let range = node.router.replicas().view().fed().iter().take(1).collect();
    let positions = tokio::time::timeout_at(deadline.into(), node.router.positions(&range, at_least)).await;
    positions.unwrap_or_default().into_values().next().unwrap_or_default()
}

impl PushLateness {
    /// `oldest` is the event's time, and `logged` that of its record.
    pub(super) fn of(
        source: &SourcePlan,
        (oldest, logged): (Timestamp, Timestamp),
        at: Position,
        [before, after]: [&PartitionPositions; 2],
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
