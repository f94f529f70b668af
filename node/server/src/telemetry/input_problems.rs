//! Tracks problems with input records: counts bad, rounded and absent field values, and remembers a recent example of
//! each kind of problem for `featuregrid status`.
//!
//! A log reader asks its `ProblemSampler` about every record, which is cheap, and passes only the selected records to
//! `InputProblems`. A slot is the index of a field, and a slot is "unseen" while no event has contained its path.

use std::collections::BTreeMap;

use featuregrid_actors::decode::{
    AbsenceReport, PLACEHOLDER_IN_EVENT, RawRecord, RecordDecoder, RecordOutcome, RoundingTally, SchemaComparison,
    is_event_with_placeholder,
};
use featuregrid_base::clock;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::plan::FieldSlot;
use featuregrid_protocol::time::{Timestamp, epoch};
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, MetricLabels, family, of};
use super::names;

/// Explaining a record may parse it again. Beyond this rate, dead letters get only the generic text of their reason.
const EXPLANATIONS_PER_SECOND: u32 = 100;
/// The number of offsets between two records that are sampled for missing paths and implausible event times.
const SAMPLE_OFFSETS: u64 = 1024;

#[derive(Debug)]
pub struct InputProblems {
    bad: Family<MetricLabels, IntCounter, fn() -> IntCounter>,
    rounded: Family<MetricLabels, IntCounter, fn() -> IntCounter>,
    absent: Family<MetricLabels, IntCounter, fn() -> IntCounter>,
    state: Mutex<ProblemState>,
}

#[derive(Debug, Default)]
struct ProblemState {
    /// The current second of the rate limit, as Unix time.
    second: i64,
    /// The number of explanations made during `second`.
    explained: u32,
    sources: BTreeMap<SourceId, SourceProblems>,
}

/// The problems of one source. Each new plan resets them, so a problem disappears with the definitions that caused it.
#[derive(Debug, Default)]
struct SourceProblems {
    /// The version of the definitions under which the problems were found.
    index: ControlIndex,
    /// The cached series of `InputProblems::bad` for each field.
    counters: BTreeMap<FieldSlot, IntCounter>,
    /// The latest example for each reason and field: the second in which it was recorded, and its text.
    examples: BTreeMap<(&'static str, Option<FieldSlot>), (i64, InputQuotation)>,
    /// The fields that no event has contained, each with an explanation. `None` before the first event.
    unseen: Option<Vec<(FieldSlot, InputQuotation)>>,
    /// A status line for each field whose path has stopped occurring.
    stopped: BTreeMap<FieldSlot, String>,
    schemas: SchemaComparison,
    /// Whether a tombstone (a record without a value) was seen. Only the first one causes a warning.
    has_tombstone: bool,
    /// The status line about the first event that contained Debezium's placeholder.
    placeholder: Option<String>,
    rounding: RoundingTally,
    /// The status lines that describe `rounding`.
    rounding_lines: Vec<String>,
}

/// Selects the records of one partition that need attention: all that are refused or have a bad value, and a sample.
#[derive(Debug, Default)]
pub struct ProblemSampler {
    /// The number of unseen slots at the last sample. A change triggers a new sample.
    unseen: usize,
    next_sample: u64,
    /// Whether a tombstone has been selected since the last sample.
    has_tombstone: bool,
    /// Whether an event with Debezium's placeholder has been selected since the last sample.
    has_placeholder: bool,
}

impl ProblemSampler {
    #[inline]
    pub fn selects(&mut self, decoder: &RecordDecoder, record: &RawRecord<'_>, outcome: RecordOutcome) -> bool {
        let unseen = decoder.unseen_slots().len();
        if unseen != self.unseen || record.offset >= self.next_sample {
            *self = Self { unseen, next_sample: record.offset + SAMPLE_OFFSETS, ..Self::default() };
            return true;
        }

        match outcome {
            RecordOutcome::Late | RecordOutcome::Dead(_) => true,
            RecordOutcome::Tombstone => {
                let is_first = !self.has_tombstone;
                self.has_tombstone = true;
                is_first
            }
            _ if !self.has_placeholder && is_event_with_placeholder(decoder.source_plan(), record) => {
                self.has_placeholder = true;
                true
            }
            // A fault is a field value that was needed and could not be used.
            _ => !decoder.faults().is_empty() || decoder.new_schema().is_some(),
        }
    }
}

impl InputProblems {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let bad = family(registry, &names::FIELDS_BAD, IntCounter::default as fn() -> IntCounter);
        let rounded = family(registry, &names::FIELDS_ROUNDED, IntCounter::default as fn() -> IntCounter);
        let absent = family(registry, &names::FIELDS_ABSENT, IntCounter::default as fn() -> IntCounter);
        Self { bad, rounded, absent, state: Mutex::default() }
    }

    /// Notes the record that `decoder` processed last, and returns its explanation if one was made. `is_new` is false
    /// for a record that is read again, which must not be counted again.
    #[cold]
    pub fn observe(
        &self,
        decoder: &RecordDecoder,
        record: &RawRecord<'_>,
        outcome: RecordOutcome,
        is_new: bool,
    ) -> Option<InputQuotation> {
        let now = clock::wall().0 / 1_000_000;
        let source = decoder.source_plan();
        let mut state = self.state.lock();
        let ProblemState { second, explained, sources } = &mut *state;
        if *second != now {
            *second = now;
            *explained = 0;
        }

        // The problems of a decoder with an outdated plan go into a temporary, and are not reported.
        let mut outdated = SourceProblems::default();
        let current = SourceProblems::current(sources, decoder);
        let is_current = current.is_some();
        let problems = current.unwrap_or(&mut outdated);

        if is_new {
            self.count_faults(decoder, problems);
        }

        // `Timestamp::MIN` means that no event time was decoded.
        let has_event = outcome.is_accepted() && decoder.last_event_time() > Timestamp::MIN;
        if has_event && is_current && decoder.erased().is_none() {
            problems.update_unseen(decoder, record);
            problems.warn_of_first_placeholder(decoder, record);
        }

        problems.schemas.add(decoder);
        if outcome == RecordOutcome::Tombstone && is_current {
            problems.warn_of_first_tombstone(decoder, record);
        }

        // A view stops at the fault that makes it reject the record, so the last fault names the field for the example.
        let faulty_slot = decoder.faults().last().map(|fault| fault.slot);
        let reason = problem_of(decoder, outcome, has_event)?;

        let is_recent = problems.examples.get(&(reason, faulty_slot)).is_some_and(|(written, _)| *written == now);
        // A refused record needs an explanation for its dead letter. Otherwise, one example per second is enough.
        let is_redundant = is_recent && outcome.refusal().is_none();
        if *explained >= EXPLANATIONS_PER_SECOND || is_redundant {
            return None;
        }
        *explained += 1;

        let text = explain(decoder, record, outcome)?;
        let partition = decoder.partition().number();
        let example =
            text.after(&format!("{} partition {partition} offset {} ({reason}): ", source.name, record.offset));
        problems.examples.insert((reason, faulty_slot), (now, example));
        Some(text)
    }

    /// Counts the unusable field values of the record that `decoder` processed last.
    fn count_faults(&self, decoder: &RecordDecoder, problems: &mut SourceProblems) {
        let source = decoder.source_plan();
        for fault in decoder.faults() {
            let counter = problems.counters.entry(fault.slot).or_insert_with(|| {
                let field_name = source.slots().nth(fault.slot).map_or("", |field| field.name.as_str());
                of(&self.bad, &names::FIELDS_BAD, &[source.name.as_str(), field_name])
            });
            counter.inc();
        }
    }

    /// Adds the rounding statistics of the numbers that `decoder` has read since the last call.
    pub fn add_rounding(&self, decoder: &RecordDecoder, tally: &RoundingTally) {
        let source = decoder.source_plan();
        for (field, count) in tally.rounded(source) {
            of(&self.rounded, &names::FIELDS_ROUNDED, &[source.name.as_str(), field.name.as_str()]).inc_by(count);
        }

        if let Some(problems) = SourceProblems::current(&mut self.state.lock().sources, decoder) {
            problems.rounding.add(tally);
            let lines = problems.rounding.lines(source).into_iter();
            problems.rounding_lines = lines.map(|line| format!("{}: {line}", source.name)).collect();
        }
    }

    /// Notes the paths that the last events of `decoder` have lacked. Only new events are counted.
    pub fn add_absence(&self, decoder: &RecordDecoder, reports: &[AbsenceReport], is_new: bool) {
        let source = decoder.source_plan();
        // The parent of a derived source reports the same paths.
        if source.is_derived() {
            return;
        }

        let mut state = self.state.lock();
        for report in reports {
            let Some(field) = source.slots().nth(report.slot) else { continue };
            if is_new {
                of(&self.absent, &names::FIELDS_ABSENT, &[source.name.as_str(), field.name.as_str()])
                    .inc_by(report.events);
            }

            let Some(problems) = SourceProblems::current(&mut state.sources, decoder) else { continue };
            if let Some(gap) = report.stopped_for {
                let line = format!(
                    "{}: {}: {} has stopped occurring, and was read as null in the last {gap} of the records; if it was renamed, declare both paths and combine them with `coalesce`",
                    source.name,
                    field.name,
                    field.location()
                );
                problems.stopped.insert(report.slot, line);
            } else if report.has_resumed {
                problems.stopped.remove(&report.slot);
            }
        }
    }

    /// One line for each problem of the wanted sources. Omits problems from definitions older than version `index`.
    #[must_use]
    pub fn lines(&self, index: ControlIndex, is_wanted: impl Fn(SourceId) -> bool) -> Vec<InputQuotation> {
        let mut lines = Vec::new();
        for (source, problems) in &self.state.lock().sources {
            if problems.index < index || !is_wanted(*source) {
                continue;
            }
            lines.extend(problems.examples.values().map(|(_, text)| text.clone()));
            lines.extend(problems.unseen.iter().flatten().map(|(_, text)| text.clone()));
            lines.extend(problems.stopped.values().chain(&problems.placeholder).cloned().map(InputQuotation::from));
            lines.extend(problems.schemas.lines().chain(&problems.rounding_lines).cloned().map(InputQuotation::from));
        }
        lines
    }
}

fn explain(decoder: &RecordDecoder, record: &RawRecord<'_>, outcome: RecordOutcome) -> Option<InputQuotation> {
    let explainer = decoder.explainer();
    explainer.explain(record, outcome).or_else(|| explainer.explain_implausible_time().map(Into::into))
}

/// Names the most serious problem of the record that `decoder` processed last. Returns `None` if the record is fine.
fn problem_of(decoder: &RecordDecoder, outcome: RecordOutcome, has_event: bool) -> Option<&'static str> {
    if let Some(reason) = outcome.refusal() {
        Some(reason)
    } else if !decoder.faults().is_empty() {
        Some("partly used")
    } else if decoder.explainer().finds_no_rows(outcome) {
        Some("no rows")
    } else if has_event {
        epoch::implausibility(decoder.last_event_time())
    } else {
        None
    }
}

impl SourceProblems {
    /// The problems of the decoder's source, or `None` if another decoder of the source already uses a newer plan.
    fn current<'s>(sources: &'s mut BTreeMap<SourceId, Self>, decoder: &RecordDecoder) -> Option<&'s mut Self> {
        let index = decoder.plan().index;
        let problems = sources.entry(decoder.partition().source()).or_default();
        if index > problems.index {
            *problems = Self { index, ..Self::default() };
        }
        (index == problems.index).then_some(problems)
    }

    fn warn_of_first_tombstone(&mut self, decoder: &RecordDecoder, record: &RawRecord<'_>) {
        if self.has_tombstone {
            return;
        }
        self.has_tombstone = true;
        if let Some(text) = decoder.explainer().explain_tombstone() {
            tracing::warn!(source = decoder.source_plan().name, offset = record.offset, "{text}");
        }
    }

    fn warn_of_first_placeholder(&mut self, decoder: &RecordDecoder, record: &RawRecord<'_>) {
        let source = decoder.source_plan();
        if self.placeholder.is_some() || !is_event_with_placeholder(source, record) {
            return;
        }
        let partition = decoder.partition().number();
        let line = format!("{} partition {partition} offset {}: {PLACEHOLDER_IN_EVENT}", source.name, record.offset);
        tracing::warn!("{line}");
        self.placeholder = Some(line);
    }

    /// Explains the fields that are missing from the first event, and removes each one as soon as an event contains it.
    fn update_unseen(&mut self, decoder: &RecordDecoder, record: &RawRecord<'_>) {
        let slots = decoder.unseen_slots();
        let source = &decoder.source_plan().name;
        let explain_slot =
            |slot: &FieldSlot| (*slot, decoder.explainer().explain_unseen(record, *slot).after(&format!("{source}: ")));
        let unseen = self.unseen.get_or_insert_with(|| slots.iter().map(explain_slot).collect());
        unseen.retain(|(slot, _)| slots.contains(slot));
    }
}
