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
use crate::judge::{Keyed, Row, Verdict, judge};
use crate::log::Record;

/// The rows of one view by canonical key bytes, in no particular order.
pub(crate) type Keys = BTreeMap<Vec<u8>, Vec<Row>>;

#[derive(Debug)]
pub(crate) struct Fold {
    /// Every ACTIVE entry up to the cut.
    control: BTreeMap<ControlIndex, Activation>,
    prefixes: BTreeMap<PartitionId, Prefix>,
    views: BTreeMap<ViewId, Keys>,
}

/// The classified prefix of a partition.
#[derive(Debug, Default)]
struct Prefix {
    /// Number of records processed.
    looked_at: usize,
    steps: Vec<Step>,
    /// The outcome of each record in every view that it matched.
    taken: Vec<(Offset, ViewId, Fate)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Applied,
    Duplicate,
    Rejected,
}

#[derive(Debug)]
struct Step {
    offset: Offset,
    verdict: Verdict,
    /// The partition's maximum event time, including this record.
    max: Timestamp,
}

impl Fold {
    pub(crate) fn new(control: BTreeMap<ControlIndex, Activation>) -> Self {
        Self { control, prefixes: BTreeMap::new(), views: BTreeMap::new() }
    }

    /// Classifies the unprocessed records below `until`.
    pub(crate) fn advance(&mut self, partition: PartitionId, records: &[Record], until: Offset) {
        let prefix = self.prefixes.entry(partition).or_default();
        while let Some(record) = records.get(prefix.looked_at).filter(|record| record.offset < until) {
            prefix.looked_at += 1;
            // Records before genesis are ignored.
            let Some(plan) = in_force(&self.control, partition, record.offset) else { continue };
            let max_before = prefix.steps.last().map_or(Timestamp::MIN, |step| step.max);
            let judged = judge(plan, partition, record, max_before);
            let max = judged.moves_prefix.map_or(max_before, |ts| ts.max(max_before));
            prefix.steps.push(Step { offset: record.offset, verdict: judged.verdict, max });
            let source = &plan.sources[usize::from(partition.source().0)];
            // After this span every duplicate is late: the maximum event time is at most the skew ahead of the append
            // time.
            let known_for = match source.lateness_clock {
                LatenessClock::EventTime => source.allowed_lateness,
                LatenessClock::AppendTime => source.allowed_lateness + source.max_skew,
            };
            for (view, keyed) in judged.views {
                let fate = keyed.map_or(Fate::Rejected, |Keyed { key, row }| {
                    let rows = self.views.entry(view).or_default().entry(key).or_default();
                    if is_duplicate(&row, rows, max_before, known_for) {
                        return Fate::Duplicate;
                    }
                    rows.push(row);
                    Fate::Applied
                });
                prefix.taken.push((record.offset, view, fate));
            }
        }
    }

    /// Where entry `index` begins in a partition.
    pub(crate) fn begins(&self, index: ControlIndex, partition: PartitionId) -> Offset {
        self.control.get(&index).map_or(0, |activation| activation.at.get(partition))
    }

    /// The rows of a view, those at or after any token included.
    pub(crate) fn keys(&self, view: ViewId) -> Option<&Keys> {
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
                    Verdict::Tombstone => &mut counters.tombstones,
                    Verdict::Dead => &mut counters.dead_lettered,
                    Verdict::Late => &mut counters.late,
                    Verdict::Unmatched => &mut counters.unmatched,
                    Verdict::Routed => &mut counters.routed,
                } += 1;
            }
            for (_, view, fate) in prefix.taken.iter().filter(|(offset, ..)| *offset < until) {
                let view = counters.views.entry(*view).or_default();
                view.rows += 1;
                view.rejected += u64::from(*fate == Fate::Rejected);
            }
            (*partition, counters)
        };
        self.prefixes.iter().map(count).collect()
    }

    /// Number of duplicate rows of a view below the token.
    pub(crate) fn duplicates(&self, v: &OffsetVector, view: ViewId) -> u64 {
        let count = |(partition, prefix): (&PartitionId, &Prefix)| {
            let below = prefix.taken.iter().filter(|(offset, ..)| *offset < v.get(*partition));
            below.filter(|(_, of, fate)| *of == view && *fate == Fate::Duplicate).count() as u64
        };
        self.prefixes.iter().map(count).sum()
    }
}

/// Whether an earlier row of the key has the same id and partition, is at most `known_for` behind the partition's
/// maximum event time before `row`, and is at most [`limits::ID_OFFSETS_MAX`] offsets before it.
fn is_duplicate(row: &Row, rows: &[Row], max_before: Timestamp, known_for: Span) -> bool {
    let Some(id) = &row.id else { return false };
    rows.iter().any(|first| {
        let behind = i128::from(max_before.0) - i128::from(first.ts.0);
        let is_copy = first.id.as_ref() == Some(id) && first.at.partition == row.at.partition;
        is_copy && behind <= i128::from(known_for.0) && row.at.offset - first.at.offset <= limits::ID_OFFSETS_MAX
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
