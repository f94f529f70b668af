//! Summarizes the problems of many records: the first of each kind with its location, and how many there are.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::mem::discriminant;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::FieldSlot;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Builder;

use super::SchemaComparison;
use crate::decode::fault::{FaultKind, FieldFault};
use crate::decode::placeholder::{PLACEHOLDER_IN_EVENT, has_placeholder_column, is_event_with_placeholder};
use crate::decode::record::{ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_decoder::RecordDecoder;

/// A summary of input problems, for commands that read the user's own files and may therefore quote their content. The
/// size of the report depends on the definitions, not on the number of records.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct InputReport {
    /// The problems, in order of first occurrence.
    problems: Vec<RepeatedProblem>,
    /// The declared paths that no event of a source had so far, with their messages. A source gets an entry, possibly
    /// empty, with its first event.
    unseen: BTreeMap<SourceId, Vec<(FieldSlot, String)>>,
    /// For each source, why `explode` found no list in its first records. Shown only if the source has no events at
    /// all.
    without_rows: BTreeMap<SourceId, String>,
    records: u64,
    /// The number of records that at least one view accepted.
    routed: u64,
    /// The number of records that matched no view's filter, or belong to an erased key.
    unmatched: u64,
    /// The number of routed events with an implausible time, and what is wrong with the last one.
    implausible: (u64, Cow<'static, str>),
    /// For each source, its first tombstone, if a user may expect it to delete something.
    tombstones: BTreeMap<SourceId, Option<String>>,
    /// For each source, a warning about its first event that contains Debezium's placeholder.
    placeholders: BTreeMap<SourceId, String>,
    schemas: SchemaComparison,
}

#[derive(Debug, Serialize, Deserialize)]
struct RepeatedProblem {
    kind: ProblemKind,
    /// The location and explanation of the first occurrence.
    first: String,
    count: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ProblemKind {
    source: SourceId,
    /// What happened to the records, such as "rounded" or "partly used".
    effect: Cow<'static, str>,
    /// The faulty field, if any, and a hash of the fault's kind and the value's type.
    fault: Option<(FieldSlot, u64)>,
}

impl InputReport {
    /// Adds the record that `decoder` processed last. `place` names its file and line.
    pub fn record(
        &mut self,
        decoder: &RecordDecoder,
        record: &RawRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        if decoder.source_plan().repeats_parent() {
            return self.add_repeated(decoder, record, outcome, &place);
        }

        self.records += 1;
        let is_erased = decoder.erased().is_some();
        if is_erased {
            self.unmatched += 1;
            return;
        }

        self.add_faults(decoder, record, outcome, &place);
        self.add_outcome(decoder, record, outcome, &place);
        self.schemas.add(decoder);
        self.update_unseen(decoder, record, outcome);
    }

    /// Adds a record that was decoded a second time, for a derived source (one that adds lookups to a parent source).
    /// The record and any refusal of it have already been counted for the parent.
    fn add_repeated(
        &mut self,
        decoder: &RecordDecoder,
        record: &RawRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        if !outcome.is_accepted() || decoder.erased().is_some() {
            return;
        }

        self.add_faults(decoder, record, outcome, place);
        // The derived source's views may be the only ones that use the record. Count it as routed, so that `failure`
        // does not call the input unusable.
        if matches!(outcome, RecordOutcome::Routed(_)) && decoder.explainer().implausibility().is_none() {
            self.routed += 1;
        }
    }

    /// Counts a problem for each faulty field, or one for the whole record if it was refused for another reason.
    fn add_faults(
        &mut self,
        decoder: &RecordDecoder,
        record: &RawRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        let source = decoder.partition().source();
        let explainer = decoder.explainer();
        let refusal = outcome.refusal();
        for fault @ FieldFault { slot, kind, value, .. } in decoder.faults() {
            let effect = refusal.unwrap_or(if *kind == FaultKind::Rounded { "rounded" } else { "partly used" });
            let class = Xxh3Builder::new().hash_one((kind, discriminant(value)));
            let problem = ProblemKind { source, effect: effect.into(), fault: Some((*slot, class)) };
            self.count(problem, &place, || Some(explainer.explain_fault(record, fault)));
        }
        if let Some(effect) = refusal
            && decoder.faults().is_empty()
        {
            self.count(ProblemKind { source, effect: effect.into(), fault: None }, &place, || {
                explainer.explain_outcome(record, outcome)
            });
        }
    }

    /// Counts the outcome, and notes a missing `explode` list, an implausible time, a tombstone or a placeholder.
    fn add_outcome(
        &mut self,
        decoder: &RecordDecoder,
        record: &RawRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        let source = decoder.partition().source();
        let explainer = decoder.explainer();
        if explainer.finds_no_rows(outcome) {
            let explain = || format!("{}: {}", place(), explainer.explain_outcome(record, outcome).unwrap_or_default());
            self.without_rows.entry(source).or_insert_with(explain);
        }
        self.unmatched += u64::from(outcome == RecordOutcome::Unmatched);
        if let RecordOutcome::Routed(_) = outcome {
            self.routed += 1;
            if let Some(effect) = explainer.implausibility() {
                let (earlier_count, _) = self.implausible;
                self.implausible = (earlier_count + 1, effect.into());
                self.count(ProblemKind { source, effect: effect.into(), fault: None }, &place, || {
                    explainer.explain_implausible_time()
                });
            }
        }

        if outcome == RecordOutcome::Tombstone {
            let explain = || explainer.explain_tombstone().map(|text| format!("{}: {text}", place()));
            self.tombstones.entry(source).or_insert_with(explain);
        }
        if outcome.is_accepted() && is_event_with_placeholder(decoder.source_plan(), record) {
            self.add_placeholder(source, place);
        }
    }

    fn add_placeholder(&mut self, source: SourceId, place: impl Fn() -> String) {
        self.placeholders.entry(source).or_insert_with(|| format!("{}: {PLACEHOLDER_IN_EVENT}", place()));
    }

    /// Lists the paths that a source's first event lacks, and removes each path when a later event contains it.
    fn update_unseen(&mut self, decoder: &RecordDecoder, record: &RawRecord<'_>, outcome: RecordOutcome) {
        let has_had_event = decoder.last_event_time() > Timestamp::MIN;
        if !outcome.is_accepted() || !has_had_event {
            return;
        }

        let slots = decoder.unseen_slots();
        let unseen = self.unseen.entry(decoder.partition().source()).or_insert_with(|| {
            let explainer = decoder.explainer();
            slots.iter().map(|slot| (*slot, explainer.explain_unseen(record, *slot).reveal())).collect()
        });
        unseen.retain(|(slot, _)| slots.contains(slot));
    }

    /// Like [`Self::record`], for a record that was read from columns.
    pub fn event(
        &mut self,
        decoder: &RecordDecoder,
        event: &ParsedRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        if outcome.is_accepted() && has_placeholder_column(decoder.source_plan(), event.fields) {
            self.add_placeholder(decoder.partition().source(), &place);
        }
        self.record(decoder, &RawRecord { log_timestamp: event.log_timestamp, ..RawRecord::default() }, outcome, place);
    }

    /// Adds records about which there is nothing to report.
    pub fn add_plain(&mut self, routed: u64, unmatched: u64) {
        self.records += routed + unmatched;
        self.routed += routed;
        self.unmatched += unmatched;
    }

    /// Adds the report about the records that follow.
    pub fn append(&mut self, later: Self) {
        for problem in later.problems {
            match self.problems.iter_mut().find(|known| known.kind == problem.kind) {
                Some(known) => known.count += problem.count,
                None => self.problems.push(problem),
            }
        }

        // A path remains unseen only if the later records lack it too.
        for (source, unseen) in later.unseen {
            let is_unseen = |(slot, _): &(FieldSlot, String)| unseen.iter().any(|(other, _)| other == slot);
            self.unseen.entry(source).or_insert_with(|| unseen.clone()).retain(is_unseen);
        }
        for (source, reason) in later.without_rows {
            self.without_rows.entry(source).or_insert(reason);
        }
        for (source, first) in later.tombstones {
            self.tombstones.entry(source).or_insert(first);
        }
        for (source, first) in later.placeholders {
            self.placeholders.entry(source).or_insert(first);
        }

        self.records += later.records;
        self.routed += later.routed;
        self.unmatched += later.unmatched;
        let (later_count, later_effect) = later.implausible;
        if later_count > 0 {
            let (earlier_count, _) = self.implausible;
            self.implausible = (earlier_count + later_count, later_effect);
        }
        self.schemas.append(later.schemas);
    }

    /// Removes the problems of `source` from the report, and subtracts its `counters` from the totals.
    pub fn uncount(&mut self, source: SourceId, counters: &PartitionCounters) {
        self.problems.retain(|problem| problem.kind.source != source);
        self.records = self.records.saturating_sub(counters.records);
        self.routed = self.routed.saturating_sub(counters.routed);
        self.unmatched = self.unmatched.saturating_sub(counters.unmatched);
    }

    /// Counts one occurrence of a problem. `place` and `explain` are called only for the first one.
    fn count(&mut self, kind: ProblemKind, place: &dyn Fn() -> String, explain: impl FnOnce() -> Option<String>) {
        match self.problems.iter_mut().find(|problem| problem.kind == kind) {
            Some(problem) => problem.count += 1,
            None => {
                let first = format!("{}: {}", place(), explain().unwrap_or_default());
                self.problems.push(RepeatedProblem { kind, first, count: 1 });
            }
        }
    }

    /// One line for each kind of problem, then one for each path that no event has, then other warnings.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let problems = self.problems.iter().map(|RepeatedProblem { kind, first, count }| {
            format!("{first} ({}: {count} of {} records)", kind.effect, self.records)
        });
        problems
            .chain(self.missing_lists().cloned())
            .chain(self.unseen.values().flatten().map(|(_, message)| message.clone()))
            .chain(self.tombstones.values().flatten().cloned())
            .chain(self.placeholders.values().cloned())
            .chain(self.schemas.lines().cloned())
            .collect()
    }

    /// The `without_rows` messages of the sources that never had an event, and so have no entry in `unseen`.
    fn missing_lists(&self) -> impl Iterator<Item = &String> {
        self.without_rows.iter().filter(|(source, _)| !self.unseen.contains_key(*source)).map(|(_, message)| message)
    }

    /// Why the records cannot give a meaningful result. Events that the filters of all views exclude are usable.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        if self.routed > 0 {
            let (count, when) = &self.implausible;
            return (*count == self.routed).then(|| format!("all event times are {when}"));
        }

        let has_refused_records = self.unmatched < self.records && !self.problems.is_empty();
        let has_missing_list = self.missing_lists().next().is_some();
        (has_refused_records || has_missing_list).then(|| format!("none of the {} records could be used", self.records))
    }
}
