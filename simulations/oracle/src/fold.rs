//! Folds the log record by record under a prefix of the control log.
//!
//! Each record is classified once, because its outcome does not depend on later records. Rows are never merged.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::limits;
use featuregrid_protocol::plan::{LatenessClock, Plan};
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::Activation;
use crate::judge::{ReferenceKeyedRow, ReferenceRow, ReferenceVerdict, classify};
use crate::log::ReferenceRecord;

/// The rows of one view by canonical key bytes, in no particular order.
pub(crate) type RowsByKey = BTreeMap<Vec<u8>, Vec<ReferenceRow>>;

#[derive(Debug)]
pub(crate) struct ReferenceFold {
    /// Every ACTIVE entry up to the cut.
    control: BTreeMap<ControlIndex, Activation>,
    prefixes: BTreeMap<PartitionId, Prefix>,
    views: BTreeMap<ViewId, RowsByKey>,
}

/// The classified prefix of a partition.
#[derive(Debug, Default)]
struct Prefix {
    /// Number of records processed.
    processed: usize,
    steps: Vec<Step>,
    /// The outcome of each record in every view that it matched.
    outcomes: Vec<(Offset, ViewId, RowOutcome)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowOutcome {
    Applied,
    Duplicate,
    Rejected,
}

#[derive(Debug)]
struct Step {
    offset: Offset,
    verdict: ReferenceVerdict,
    /// The partition's maximum event time, including this record.
    max: Timestamp,
}

impl ReferenceFold {
    pub(crate) fn new(control: BTreeMap<ControlIndex, Activation>) -> Self {
        Self { control, prefixes: BTreeMap::new(), views: BTreeMap::new() }
    }

    /// Classifies the unprocessed records below `until`.
    pub(crate) fn advance(&mut self, partition: PartitionId, records: &[ReferenceRecord], until: Offset) {
        let prefix = self.prefixes.entry(partition).or_default();
        while let Some(record) = records.get(prefix.processed).filter(|record| record.offset < until) {
            prefix.processed += 1;
            // Records before genesis are ignored.
            let Some(plan) = in_force(&self.control, partition, record.offset) else { continue };
            let max_before = prefix.steps.last().map_or(Timestamp::MIN, |step| step.max);
            let classified = classify(plan, partition, record, max_before);
            let max = classified.accepted_time.map_or(max_before, |ts| ts.max(max_before));
            prefix.steps.push(Step { offset: record.offset, verdict: classified.verdict, max });
            let source = &plan.sources[usize::from(partition.source().0)];
            // After this span every duplicate is late: the maximum event time is at most the skew ahead of the append
            // time.
            let id_retention = match source.lateness_clock {
                LatenessClock::EventTime => source.allowed_lateness,
                LatenessClock::AppendTime => source.allowed_lateness + source.max_skew,
            };
            for (view, keyed) in classified.views {
                let outcome = keyed.map_or(RowOutcome::Rejected, |ReferenceKeyedRow { key, row }| {
                    let rows = self.views.entry(view).or_default().entry(key).or_default();
                    if is_duplicate(&row, rows, max_before, id_retention) {
                        return RowOutcome::Duplicate;
                    }
                    rows.push(row);
                    RowOutcome::Applied
                });
                prefix.outcomes.push((record.offset, view, outcome));
            }
        }
    }

    /// Where entry `index` begins in a partition.
    pub(crate) fn activation_offset(&self, index: ControlIndex, partition: PartitionId) -> Offset {
        self.control.get(&index).map_or(0, |activation| activation.at.get(partition))
    }

    /// The rows of a view, those at or after any token included.
    pub(crate) fn keys(&self, view: ViewId) -> Option<&RowsByKey> {
        self.views.get(&view)
    }

    /// T(v) of a source.
    pub(crate) fn t_max(&self, v: &OffsetVector, source: SourceId) -> Timestamp {
        let max = |(partition, prefix): (&PartitionId, &Prefix)| {
            // Maxima only rise, so the last one below the token is the largest.
            let below = prefix.steps.partition_point(|step| step.offset < v.get(*partition));
            prefix.steps[..below].last().map_or(Timestamp::MIN, |step| step.max)
        };
        let own = self.prefixes.iter().filter(|(partition, _)| partition.source() == source);
        own.map(max).max().unwrap_or(Timestamp::MIN)
    }

    /// Counters of the records below the token.
    pub(crate) fn accounting(&self, v: &OffsetVector) -> BTreeMap<PartitionId, PartitionCounters> {
        let count = |(partition, prefix): (&PartitionId, &Prefix)| {
            let until = v.get(*partition);
            let mut counters = PartitionCounters::default();
            for step in prefix.steps.iter().filter(|step| step.offset < until) {
                counters.records += 1;
                *match step.verdict {
                    ReferenceVerdict::Tombstone => &mut counters.tombstones,
                    ReferenceVerdict::DeadLettered => &mut counters.dead_lettered,
                    ReferenceVerdict::Late => &mut counters.late,
                    ReferenceVerdict::Unmatched => &mut counters.unmatched,
                    ReferenceVerdict::Routed => &mut counters.routed,
                } += 1;
            }
            for (_, view, outcome) in prefix.outcomes.iter().filter(|(offset, ..)| *offset < until) {
                let view = counters.views.entry(*view).or_default();
                view.rows += 1;
                view.rejected += u64::from(*outcome == RowOutcome::Rejected);
            }
            (*partition, counters)
        };
        self.prefixes.iter().map(count).collect()
    }

    /// Number of duplicate rows of a view below the token.
    pub(crate) fn duplicates(&self, v: &OffsetVector, view: ViewId) -> u64 {
        let count = |(partition, prefix): (&PartitionId, &Prefix)| {
            let below = prefix.outcomes.iter().filter(|(offset, ..)| *offset < v.get(*partition));
            below.filter(|(_, of, outcome)| *of == view && *outcome == RowOutcome::Duplicate).count() as u64
        };
        self.prefixes.iter().map(count).sum()
    }
}

/// Whether an earlier row of the key has the same id and partition, is at most `id_retention` behind the partition's
/// maximum event time before `row`, and is at most [`limits::ID_OFFSETS_MAX`] offsets before it.
fn is_duplicate(row: &ReferenceRow, rows: &[ReferenceRow], max_before: Timestamp, id_retention: Span) -> bool {
    let Some(id) = &row.id else { return false };
    rows.iter().any(|first| {
        let behind = i128::from(max_before.0) - i128::from(first.ts.0);
        let is_copy = first.id.as_ref() == Some(id) && first.at.partition == row.at.partition;
        is_copy && behind <= i128::from(id_retention.0) && row.at.offset - first.at.offset <= limits::ID_OFFSETS_MAX
    })
}

/// The plan that applies to a record: that of the newest entry that begins at or before it.
fn in_force(
    control: &BTreeMap<ControlIndex, Activation>,
    partition: PartitionId,
    offset: Offset,
) -> Option<&Arc<Plan>> {
    control.values().rev().find(|activation| activation.at.get(partition) <= offset).map(|activation| &activation.plan)
}
