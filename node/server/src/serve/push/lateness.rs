//! Infers whether a pushed event was late, from the position of its partition before the append and after the event.
//!
//! An event is late if it is more than `allowed_lateness` behind the maximum event time of its partition. Ingest does
//! not report this per event, but the two positions bound that maximum, and count the late records in between.
//!
//! For example, an event of 10:00 is pushed with an `allowed_lateness` of five minutes:
//!
//! ```text
//! maximum before   maximum after   late counter   verdict
//! 10:07            any             any            late
//! 10:01            10:03           any            in time
//! 10:01            10:07           unchanged      in time
//! 10:01            10:07           raised         late if the event is the last record, and otherwise unknown
//! ```

use std::collections::BTreeMap;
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
    /// The outcome depends on the event's place among concurrently appended events, which is not known.
    Unknown,
    /// An import covers the events before `until`. From format level 4 on, the event is stored as a dead letter.
    BeforeImport {
        until: Timestamp,
        is_stored: bool,
    },
}

pub(super) struct AppendedEvent {
    pub(super) at: Position,
    /// The event times of the record's oldest and newest row.
    pub(super) oldest: Timestamp,
    pub(super) newest: Timestamp,
    /// The log timestamp of the record; `None` if the event bypasses the lateness check.
    pub(super) logged: Option<Timestamp>,
    /// The result of [`PushLateness::of_import`].
    pub(super) by_import: Option<PushLateness>,
}

/// The positions of one of the node's ranges, once it has reached `at_least`. Empty if the node has none.
pub(super) async fn positions(node: &Node, at_least: &OffsetVector, deadline: Instant) -> PartitionPositions {
    // Any one of the ranges that log readers feed will do, because lateness is decided per partition.
    let range = node.router.replicas().view().fed().iter().take(1).collect();
    let positions = tokio::time::timeout_at(deadline.into(), node.router.positions(&range, at_least)).await;
    positions.unwrap_or_default().into_values().next().unwrap_or_default()
}

impl PushLateness {
    /// Returns `BeforeImport` if an import keeps the event from being counted. `plan` is the plan in force at the
    /// event, and `is_admitted` means that the event bypasses the lateness check.
    pub(super) fn of_import(plan: &Plan, at: Position, oldest: Timestamp, is_admitted: bool) -> Option<Self> {
        let Position { partition, offset } = at;
        // Both cases concern an event whose time an import covers. If the event arrived after the import began, the
        // files may lack it, so it is stored as a dead letter. Otherwise it is dropped, because the files replace it.
        let is_stored = !is_admitted && plan.imports().arrives_after_import(partition, offset, oldest);
        let is_replaced = plan.source(partition.source())?.is_replaced(partition, offset, oldest);
        (is_stored || is_replaced)
            .then(|| Self::BeforeImport { until: plan.imports().imported_until(partition.source()), is_stored })
    }

    /// Judges a single event. `oldest` is its event time, and `logged` the log timestamp of its record.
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

        // Events that were already late when `allowed_lateness` was raised stay late.
        if oldest < source.stays_late_before(at.partition) {
            return Self::Late;
        }
        if source.lateness_clock == LatenessClock::AppendTime {
            return if is_behind(logged) { Self::Late } else { Self::InTime };
        }
        if before.is_some_and(|before| is_behind(before.max)) {
            return Self::Late;
        }

        // Without a later position, nothing indicates that the event was late.
        let Some(after) = after else { return Self::InTime };
        let none_was_late = before.is_some_and(|before| before.counters.late == after.counters.late);
        if !is_behind(after.max) || none_was_late {
            return Self::InTime;
        }

        // The maximum has moved too far since `before`, and some record was late. If this event is the last record, the
        // maximum moved before it. Otherwise a later record may have moved it.
        if after.next == at.offset + 1 { Self::Late } else { Self::Unknown }
    }

    /// Judges a batch, taking into account that each event follows the earlier events of the batch in its partition. An
    /// event stays `Unknown` only if the partition has counted more late records than the batch explains.
    pub(super) fn of_batch(
        source: &SourcePlan,
        events: &[AppendedEvent],
        mut before: PartitionPositions,
        after: &PartitionPositions,
    ) -> Vec<Self> {
        // The late counter that each partition would have if only the events known to be late had raised it.
        let mut explained = BTreeMap::new();
        let mut verdicts = Vec::with_capacity(events.len());
        for &AppendedEvent { at, oldest, newest, logged, by_import } in events {
            let by_time =
                logged.map_or(Self::InTime, |logged| match Self::of(source, oldest, logged, at, &before, after) {
                    // A batch is judged more strictly than a single event: `InTime` needs a later position.
                    Self::InTime if !after.contains_key(&at.partition) => Self::Unknown,
                    verdict => verdict,
                });

            // Advance `before` past this event, as ingest would. An event that is stored as a dead letter because of an
            // import neither counts as late nor moves the maximum.
            let known = before.entry(at.partition).or_insert_with(|| PartitionPosition::start(0));
            let late = explained.entry(at.partition).or_insert(known.counters.late);
            match (by_import, by_time) {
                (Some(Self::BeforeImport { is_stored: true, .. }), _) => {}
                (_, Self::Late) => *late += 1,
                _ => known.max = known.max.max(newest),
            }
            verdicts.push(by_import.unwrap_or(by_time));
        }

        // If the events known to be late explain the whole counter, no other event of the partition was late.
        for (verdict, AppendedEvent { at, .. }) in verdicts.iter_mut().zip(events) {
            let counted = after.get(&at.partition).map(|position| &position.counters.late);
            if *verdict == Self::Unknown && counted == explained.get(&at.partition) {
                *verdict = Self::InTime;
            }
        }
        verdicts
    }

    pub(super) fn warning(self, source: &SourcePlan) -> Option<String> {
        let verb = match self {
            Self::InTime => return None,
            Self::BeforeImport { until, is_stored } => {
                let remedy = match is_stored {
                    true => "unless the files contain it, `featuregrid dlq replay --reason before_import` applies it",
                    false => "unless the files contain it, add it to them and import them again",
                };
                return Some(format!(
                    "the event is dated before {until}, the --until of the import of `{}`, so no feature counts it; {remedy}",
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
        let earlier_rule = if source.past.earlier_rules.is_empty() {
            ""
        } else {
            ", or was already late before that limit was raised"
        };
        Some(format!(
            "the event {verb} more than allowed_lateness ({}) behind its partition{earlier_rule}{remedy}",
            source.allowed_lateness
        ))
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::{ControlIndex, PartitionId};
    use proptest::prelude::*;

    use super::*;

    const DEFINITIONS: &str = "
project: p
entities: { user: { join_keys: [user] } }
sources: { s: { kafka: { topic: t }, format: json, fields: { user: user }, event_timestamp: ts, allowed_lateness: 10s } }
feature_views: { v: { entity: user, source: s, features: { n: { count: true, window: 1h } } } }
";

    proptest! {
        #[test]
        fn verdict_of_a_batch_is_right_and_only_other_producers_leave_a_doubt(
            log in prop::collection::vec((0..2_u32, 0..40_i64, prop::bool::weighted(0.85)), 1..12),
        ) {
            let plan = definition::compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap();
            let source = &plan.sources[0];
            let mut after = PartitionPositions::default();
            let mut events = Vec::new();
            let mut truths = Vec::new();
            for &(partition, second, is_own) in &log {
                let partition = PartitionId(partition);
                let time = Timestamp(second * 1_000_000);
                let position = after.entry(partition).or_insert_with(|| PartitionPosition::start(0));
                let is_late = time < position.max - source.allowed_lateness;
                if is_own {
                    let at = Position { partition, offset: position.next };
                    events.push(AppendedEvent { at, oldest: time, newest: time, logged: Some(time), by_import: None });
                    truths.push(if is_late { PushLateness::Late } else { PushLateness::InTime });
                }
                position.next += 1;
                position.max = position.max.max(time);
                position.counters.late += u64::from(is_late);
            }
            let verdicts = PushLateness::of_batch(source, &events, PartitionPositions::default(), &after);
            for (verdict, truth) in verdicts.into_iter().zip(truths) {
                prop_assert!(verdict == truth || verdict == PushLateness::Unknown && events.len() < log.len());
            }
        }
    }
}
