//! Folds the log record by record under a prefix of the control log.
//!
//! Each record is classified once, because its outcome does not depend on later records. Rows are never merged.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::plan::{BackfillPlan, SourcePlan};
use featuregrid_protocol::plan::{LatenessClock, Plan};
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::{key, limits};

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
    /// For a backfill and an entry, the plan that yields the rows of the backfill for records under that entry.
    decoding_plans: BTreeMap<(ControlIndex, ControlIndex), Plan>,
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
        Self { control, prefixes: BTreeMap::new(), views: BTreeMap::new(), decoding_plans: BTreeMap::new() }
    }

    /// Classifies the unprocessed records below `until`.
    pub(crate) fn advance(&mut self, partition: PartitionId, records: &[ReferenceRecord], until: Offset) {
        let prefix = self.prefixes.entry(partition).or_default();
        while let Some(record) = records.get(prefix.processed).filter(|record| record.offset < until) {
            prefix.processed += 1;
            // Records before genesis are ignored.
            let Some(plan) = in_force(&self.control, partition, record.offset) else { continue };
            let max_before = prefix.steps.last().map_or(Timestamp::MIN, |step| step.max);
            let mut classified = classify(plan, partition, record, max_before, &[]);
            let repeated = may_repeat(&self.control, partition, &prefix.steps, record.offset, classified.accepted_time);
            if !repeated.is_empty() {
                classified = classify(plan, partition, record, max_before, &repeated);
            }
            let max = classified.accepted_time.map_or(max_before, |ts| ts.max(max_before));
            prefix.steps.push(Step { offset: record.offset, verdict: classified.verdict, max });
            let source = &plan.sources[partition.source()];
            let erased = erased_after(self.control.values(), partition, record.offset);
            for (view, keyed) in classified.views {
                let outcome = keyed.map_or(RowOutcome::Rejected, |ReferenceKeyedRow { key, row }| {
                    let row = ReferenceRow { is_erased: names_entity(&erased, plan, view, &key), ..row };
                    add_row(self.views.entry(view).or_default().entry(key).or_default(), row, source, max_before)
                });
                prefix.outcomes.push((record.offset, view, outcome));
            }
            if classified.accepted_time.is_none() {
                continue;
            }
            for (began, backfill, end) in switched_backfills(&self.control) {
                let start = backfill.request.partitions.get(&partition).map_or(0, |read| read.start.next);
                if !backfill.reads(partition.source()) || !(start..end.get(partition)).contains(&record.offset) {
                    continue;
                }
                let decoding = self.decoding_plans.entry((began.index, plan.index));
                let decoding = decoding.or_insert_with(|| backfill.decoding_plan(plan));
                let admitted = ReferenceRecord { admit: true, ..record.clone() };
                let earlier = self.control.range(..began.index).map(|(_, activation)| activation);
                let skipped = [erased_after(earlier, partition, record.offset), repeated.clone()].concat();
                for (prepared, keyed) in classify(decoding, partition, &admitted, max_before, &skipped).views {
                    let view = backfill.views.iter().find(|view| view.id == prepared).map(|it| backfill.served_id(it));
                    let (Some(view), Some(ReferenceKeyedRow { key, row })) = (view, keyed) else { continue };
                    let is_erased = names_entity(&erased, decoding, prepared, &key);
                    let rows = self.views.entry(view).or_default().entry(key).or_default();
                    let source = &began.sources[partition.source()];
                    add_row(rows, ReferenceRow { backfill: Some(began.index), is_erased, ..row }, source, max_before);
                }
            }
        }
    }

    /// Whether a row belongs to the columns that began at entry `since`.
    pub(crate) fn follows(&self, row: &ReferenceRow, since: ControlIndex) -> bool {
        let backfill = switched_backfills(&self.control).find(|(began, ..)| began.index == since);
        let live_from = match backfill {
            Some((.., end)) => end.get(row.at.partition),
            // Records before genesis have no rows.
            None if since == ControlIndex(0) => 0,
            None => self.activation_offset(since, row.at.partition),
        };
        row.backfill.map_or(row.at.offset >= live_from, |backfill| backfill == since)
    }

    /// Where entry `index` begins in a partition.
    fn activation_offset(&self, index: ControlIndex, partition: PartitionId) -> Offset {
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

/// The keys of the erasures that follow a record.
fn erased_after<'c>(
    entries: impl Iterator<Item = &'c Activation>,
    partition: PartitionId,
    offset: Offset,
) -> Vec<&'c ErasureKey> {
    entries.flat_map(|entry| entry.erased.iter().filter(move |_| offset < entry.at.get(partition))).collect()
}

/// The keys of the earlier erasures whose events a record may repeat, judging by its `newest` event time.
fn may_repeat<'c>(
    control: &'c BTreeMap<ControlIndex, Activation>,
    partition: PartitionId,
    steps: &[Step],
    offset: Offset,
    newest: Option<Timestamp>,
) -> Vec<&'c ErasureKey> {
    let Some(newest) = newest else { return Vec::new() };
    let applies = |entry: &&Activation| {
        let end = entry.at.get(partition);
        let has_ids = |source: &SourcePlan| source.event_id.is_some() && source.level >= FormatLevel::FIVE;
        end <= offset
            && entry.plan.source(partition.source()).is_some_and(has_ids)
            && entry.plan.erasures.all().last().is_some_and(|erasure| newest < erasure.request.time)
            && steps.iter().rfind(|step| step.offset < end).is_some_and(|step| newest <= step.max)
    };
    control.values().filter(|entry| !entry.erased.is_empty()).filter(applies).flat_map(|entry| &entry.erased).collect()
}

/// Whether one of the keys is a part of the canonical key of an entity.
fn names_entity(keys: &[&ErasureKey], plan: &Plan, view: ViewId, entity: &[u8]) -> bool {
    keys.iter().any(|key| {
        let names = plan.views.iter().filter(|it| it.id == view).flat_map(|view| &view.keys);
        names.zip(key::parts(entity)).any(|((name, _), part)| *name == key.join_key && part == key.value)
    })
}

/// Each backfill that was switched to, with the plan that began it and the offsets of its switch.
fn switched_backfills(
    control: &BTreeMap<ControlIndex, Activation>,
) -> impl Iterator<Item = (&Plan, &BackfillPlan, &OffsetVector)> {
    control.values().zip(control.values().skip(1)).filter_map(|(began, next)| {
        let backfill = began.plan.backfill().filter(|it| next.plan.backfills.has_switched(it.index))?;
        Some((&*began.plan, backfill, &next.at))
    })
}

/// Adds a row to those of its key, unless an earlier one has the same id and partition, that id is still known, and it
/// is at most [`limits::ID_OFFSETS_MAX`] offsets before it.
fn add_row(
    rows: &mut Vec<ReferenceRow>,
    mut row: ReferenceRow,
    source: &SourcePlan,
    max_before: Timestamp,
) -> RowOutcome {
    // Without a window, every duplicate is late by then: the maximum is at most the skew ahead of the append time.
    let retention = source.dedup_window.unwrap_or(match source.lateness_clock {
        LatenessClock::EventTime => source.allowed_lateness,
        LatenessClock::AppendTime => source.allowed_lateness + source.max_skew,
    });
    let is_within =
        |max: Timestamp, from: Timestamp, span: Span| i128::from(max.0) - i128::from(from.0) <= span.0.into();
    let is_known = |from: Timestamp| {
        let had_expired = source.past.earlier_rules.iter().any(|rules| {
            let max = rules.maxima.get(&row.at.partition);
            max.is_some_and(|max| !is_within(max_before.min(*max), from, rules.id_retention))
        });
        is_within(max_before, from, retention) && !had_expired
    };
    let is_original = |first: &ReferenceRow| {
        let is_copy =
            first.id == row.id && first.at.partition == row.at.partition && first.known_as.0 == row.known_as.0;
        is_copy && is_known(first.known_as.1) && row.at.offset - first.at.offset <= limits::ID_OFFSETS_MAX
    };
    if row.id.is_some() && rows.iter().any(is_original) {
        return RowOutcome::Duplicate;
    }
    if source.dedup_window.is_some() || (source.level >= FormatLevel::THREE && !is_known(row.ts)) {
        row.known_as.1 = row.ts.max(max_before);
    }
    rows.push(row);
    RowOutcome::Applied
}

/// The plan that applies to a record: that of the newest entry that begins at or before it.
fn in_force(
    control: &BTreeMap<ControlIndex, Activation>,
    partition: PartitionId,
    offset: Offset,
) -> Option<&Arc<Plan>> {
    control.values().rev().find(|activation| activation.at.get(partition) <= offset).map(|activation| &activation.plan)
}
