//! Summarizes the problems of many records: the first of each kind with its location, and how many there are.

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::FieldSlot;
use featuregrid_protocol::time::Timestamp;

use super::SchemaComparison;
use crate::decode::fault::{FaultKind, FieldFault};
use crate::decode::field::DecodedField;
use crate::decode::record_decoder::{ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};

/// Its size depends on the definitions, not on the number of records.
#[derive(Debug, Default)]
pub struct InputReport {
    /// In order of first occurrence.
    problems: Vec<RepeatedProblem>,
    /// The paths that no event of a source had so far, with their messages.
    unseen: BTreeMap<SourceId, Vec<(FieldSlot, String)>>,
    /// For each source, why its first records had no rows. Shown only if it has no event at all.
    without_rows: BTreeMap<SourceId, String>,
    records: u64,
    routed: u64,
    unmatched: u64,
    /// Routed events with an implausible time, and what is wrong with the last one.
    implausible: (u64, &'static str),
    /// For each source, its first tombstone, if a user may expect it to delete something.
    tombstones: BTreeMap<SourceId, Option<String>>,
    schemas: SchemaComparison,
}

#[derive(Debug)]
struct RepeatedProblem {
    kind: ProblemKind,
    first: String,
    count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct ProblemKind {
    source: SourceId,
    /// What became of the records.
    effect: &'static str,
    fault: Option<(FieldSlot, FaultKind, Discriminant<DecodedField<'static>>)>,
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
        self.records += 1;
        let source = decoder.partition().source();
        let refusal = outcome.refusal();
        for fault @ FieldFault { slot, kind, value, .. } in decoder.faults() {
            let effect = refusal.unwrap_or(if *kind == FaultKind::Rounded { "rounded" } else { "partly used" });
            let kind = ProblemKind { source, effect, fault: Some((*slot, *kind, discriminant(value))) };
            self.count(kind, &place, || Some(decoder.explain_fault(record, fault)));
        }
        if let Some(effect) = refusal.filter(|_| decoder.faults().is_empty()) {
            self.count(ProblemKind { source, effect, fault: None }, &place, || decoder.explain(record, outcome));
        }
        if decoder.finds_no_rows(outcome) {
            let explain = || format!("{}: {}", place(), decoder.explain(record, outcome).unwrap_or_default());
            self.without_rows.entry(source).or_insert_with(explain);
        }
        self.unmatched += u64::from(outcome == RecordOutcome::Unmatched);
        if let RecordOutcome::Routed(_) = outcome {
            self.routed += 1;
            if let Some(effect) = decoder.implausibility() {
                self.implausible = (self.implausible.0 + 1, effect);
                self.count(ProblemKind { source, effect, fault: None }, &place, || decoder.explain_implausible_time());
            }
        }
        if outcome == RecordOutcome::Tombstone {
            let explain = || decoder.explain_tombstone().map(|text| format!("{}: {text}", place()));
            self.tombstones.entry(source).or_insert_with(explain);
        }
        self.schemas.add(decoder);
        if outcome.is_accepted() && decoder.last_event_time() > Timestamp::MIN {
            let slots = decoder.unseen_slots();
            let explain_all = || slots.iter().map(|slot| (*slot, decoder.explain_unseen(record, *slot))).collect();
            self.unseen.entry(source).or_insert_with(explain_all).retain(|(slot, _)| slots.contains(slot));
        }
    }

    /// Like [`Self::record`], for a record that was read from columns.
    pub fn event(
        &mut self,
        decoder: &RecordDecoder,
        event: &ParsedRecord<'_>,
        outcome: RecordOutcome,
        place: impl Fn() -> String,
    ) {
        self.record(decoder, &RawRecord { log_timestamp: event.log_timestamp, ..RawRecord::default() }, outcome, place);
    }

    /// Adds records about which there is nothing to report.
    pub fn add_plain(&mut self, routed: u64, unmatched: u64) {
        self.records += routed + unmatched;
        self.routed += routed;
        self.unmatched += unmatched;
    }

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
            .chain(self.schemas.lines().cloned())
            .collect()
    }

    fn missing_lists(&self) -> impl Iterator<Item = &String> {
        self.without_rows.iter().filter(|(source, _)| !self.unseen.contains_key(*source)).map(|(_, message)| message)
    }

    /// Why the records cannot give a meaningful result. Events that the filters of all views exclude are usable.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        if self.routed > 0 {
            let (count, when) = self.implausible;
            return (count == self.routed).then(|| format!("all event times are {when}"));
        }
        (self.unmatched < self.records && !self.problems.is_empty() || self.missing_lists().next().is_some())
            .then(|| format!("none of the {} records could be used", self.records))
    }
}
