//! Decides which reads the lookups of an event need, and interprets their answers (`docs/internals/protocols.md`,
//! section L, rules R5, R7 and R8).
//!
//! A derived source extends each event of its parent with values from other views. A *lookup* reads one table or view
//! for one event, and each result that it uses is an *input*. The same code serves the *live* loader, which handles new
//! events, and *fills*, which compute the lookups of past events. An input is *open* if it is to be computed, and
//! *recorded* if an earlier run has stored a value.
//!
//! The caller starts an event with `begin`, then alternates `next_read` and `accept` until the event is complete. Each
//! lookup has a *step*, which names its next read, and is `Done` when no further step applies. A *miss* is a read that
//! finds nothing.
//!
//! ```text
//! step        reads                       follows
//! AtEvent     at the event's time
//! AfterWait   at that time plus `wait`    a miss, if the lookup has a `wait`
//! FirstLoad   the table's first load      a miss before the table's known versions
//! Later       the view's present values   a read at a time that the view does not cover (only live)
//! ```
//!
//! A value that may differ from an exact read gets a *mark*. If several apply, the last in this list wins:
//!
//! ```text
//! Inexact     approximate, and a fill would do no better
//! Rounded     read at a rounded time
//! Later       read at the present instead of the event's time, or without the versions of that time
//! Inherited   read from an approximate result, which a fill may improve
//! Unfilled    the view was not served yet, or a backfill was changing it
//! ```
//!
//! A *repair*, which is an automatic backfill, recomputes the values marked `Rounded` or worse.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::definition::result_meaning;
use featuregrid_protocol::derived::{LoaderCounts, LookupMark};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{DerivedPlan, FieldSlot, KnownVersions, Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use super::event::{EventLookups, InputState, LookupStep};
use super::read_time::{ArrivalRule, ClockLead, arrival};
use crate::aggregate::AnswerSpec;
use crate::decode::{DecodedField, LookupArguments, ParsedRecord};
use crate::shard::ResultSelection;
use crate::window::{AsOf, LookupTime};

pub struct LookupEvaluator {
    /// The plan that declares the lookups.
    pub(super) definitions: Arc<Plan>,
    source: SourceId,
    derived: DerivedPlan,
    /// The plan whose views are read. It may lack those of a running backfill.
    readable: Arc<Plan>,
    /// True in the live loader. False in a fill, which cannot read present values.
    is_live: bool,
    /// For past events, the time up to which the event history has the rows of topics.
    loaded_until: Option<Timestamp>,
    lookups: Vec<CompiledLookup>,
    /// The indexes of the parent source's fields that keys and request values use.
    slots: Vec<FieldSlot>,
}

struct CompiledLookup {
    /// The indexes of the inputs that its key and its request values use.
    needs: Vec<usize>,
    /// The indexes of the inputs that this lookup produces.
    inputs: Range<usize>,
    /// The view to read, or `None` if none of the lookup's results can be read yet.
    view: Option<LookedUpView>,
}

struct LookedUpView {
    arguments: LookupArguments,
    selection: ResultSelection,
    /// One entry for each result in `selection`.
    results: Vec<LookedUpResult>,
    arrival: ArrivalRule,
    /// `None` unless the rows were loaded by a cluster.
    versions: Option<KnownVersions>,
    /// Whether the view itself uses lookups that a repair may correct. A reading that depends on approximate lookups
    /// has the flag `inexact_input`.
    is_repairable: bool,
    /// Whether the view is a table whose topic has lost records to retention.
    has_lost_rows: bool,
}

struct LookedUpResult {
    input: usize,
    /// The value to use if the entity is not found.
    without_events: Value,
    /// The time from which the result has all its events. Earlier reads are partial in any case, because the source
    /// never received some events.
    whole_from: Timestamp,
    /// Whether the feature was added without a backfill, so that a fill may see more events.
    lacks_history: bool,
    /// The event times for which a running backfill changes this result.
    outdated: Option<Range<Timestamp>>,
}

/// One read of [`LookupEvaluator::selection`].
#[derive(Clone, Debug)]
pub struct LookupRead {
    pub key: Vec<u8>,
    /// The evaluation time. `None` means the present, which a fill never reads.
    pub time: Option<LookupTime>,
    /// The request values: the parameters that the view expects from its reader.
    pub sent: TypedRequestColumns,
}

impl LookupRead {
    /// The time for a live read of `view`. `clock` is the present.
    #[must_use]
    pub fn as_of(&self, plan: &Plan, view: &ViewPlan, clock: Timestamp) -> AsOf {
        let is_replayed = view.table.is_none() && plan.source_of(view).level >= FormatLevel::LOOKUP_CUTOFFS;
        match self.time {
            Some(time) if is_replayed => AsOf::Lookup(time),
            Some(time) => AsOf::At(time.at),
            None => AsOf::Now { clock },
        }
    }
}

impl LookupEvaluator {
    /// An evaluator that makes the lookups declared in `definitions` against the views of `served`. Returns `None`
    /// unless the source is derived.
    pub(super) fn live(definitions: Arc<Plan>, source: SourceId, served: Arc<Plan>) -> Option<Self> {
        Self::new(definitions, source, served, true)
    }

    fn new(definitions: Arc<Plan>, source: SourceId, readable: Arc<Plan>, is_live: bool) -> Option<Self> {
        let derived = definitions.sources.derived(source)?.clone();
        // The first `derived.inherited` fields of a derived source are those of its parent.
        let slots = derived.lookups.iter().flat_map(|lookup| lookup.slots()).filter(|slot| *slot < derived.inherited);
        let slots = Vec::from_iter(BTreeSet::from_iter(slots));
        let mut evaluator =
            Self { definitions, source, derived, readable, is_live, loaded_until: None, lookups: Vec::new(), slots };
        evaluator.lookups = (0..evaluator.derived.lookups.len()).map(|lookup| evaluator.compile(lookup)).collect();
        Some(evaluator)
    }

    /// An evaluator for past events, whose reads the training engine answers by event time ("as happened"). Returns
    /// `None` unless the source is derived.
    #[must_use]
    pub fn of_past(plan: &Arc<Plan>, source: SourceId) -> Option<Self> {
        let mut readable = Plan::clone(plan);
        readable.views.retain(|view| plan.derivations().looked_up(source).any(|other| other.id == view.id));
        readable.joined_views.clear();
        readable.services.clear();
        readable.sinks.clear();
        Self::new(Arc::clone(plan), source, Arc::new(readable), false)
    }

    /// Makes a fill mark its reads of a topic's rows that are later than `time`.
    pub fn set_loaded_until(&mut self, time: Timestamp) {
        self.loaded_until = Some(time);
    }

    fn compile(&self, lookup: usize) -> CompiledLookup {
        // The inputs are sorted by lookup.
        let [start, end] =
            [lookup, lookup + 1].map(|bound| self.derived.inputs.partition_point(|input| input.lookup < bound));
        let view = self.compile_view(lookup, start..end);
        CompiledLookup { needs: self.derived.needs(lookup), inputs: start..end, view }
    }

    /// Prepares the read that produces `inputs`. Returns `None` if none of them can be read yet.
    fn compile_view(&self, lookup: usize, inputs: Range<usize>) -> Option<LookedUpView> {
        let plan = &self.derived.lookups[lookup];
        let index = self.readable.view_index(&plan.view)?;
        let view = &self.readable.views[index];
        let source = self.readable.source_of(view);
        let (selected, results): (Vec<usize>, Vec<_>) =
            inputs.filter_map(|input| self.find_result(view, input)).unzip();
        if selected.is_empty() {
            return None;
        }

        // For past events, a repair only matters if the view is computed from the lookups that the cluster has stored
        // (`past.derived.is_recorded`).
        Some(LookedUpView {
            arguments: LookupArguments::new(plan, &view.request),
            selection: ResultSelection { view: index, results: selected.into() },
            results,
            arrival: ArrivalRule::of(source),
            versions: source.past.known_versions,
            has_lost_rows: view.table.is_some() && source.past.lost_rows.is_some(),
            is_repairable: view.uses_lookups() && (self.is_live || source.past.derived.is_recorded),
        })
    }

    /// Finds input `at` among the results of `view`, and returns the result's index and details. Returns `None` if the
    /// view lacks the result or defines it differently.
    fn find_result(&self, view: &ViewPlan, at: usize) -> Option<(usize, LookedUpResult)> {
        let input = &self.derived.inputs[at];
        let result = view.result_index(&input.result)?;
        let (wanted, wanted_result) = self.definitions.derivations().result_of_input(&self.derived, input)?;
        let wanted_meaning = result_meaning(self.definitions.source_of(wanted), wanted, wanted_result);

        let outdated = self.outdated_times(view, at);
        let feature = view.features.get(result);
        // The definition changes that added the features behind the result. `has_switched` is true if such a change had
        // a completed backfill.
        let mut starts = view.features_behind(result).map(|used| view.ladders[used.ladder].columns[used.column].since);
        let found = LookedUpResult {
            input: at,
            lacks_history: self.is_live && starts.any(|since| !self.readable.backfills.has_switched(since)),
            without_events: feature.map_or(Value::Null, |feature| AnswerSpec::of(view, feature).without_events().value),
            whole_from: self.definitions.feature_coverage().input_whole_from(&self.derived, input),
            outdated,
        };

        // The two plans may define a result of the same name differently.
        let readable_meaning = result_meaning(self.readable.source_of(view), view, result);
        (readable_meaning == wanted_meaning).then_some((result, found))
    }

    /// The event times for which a running backfill changes the value that `input` reads from `view`.
    fn outdated_times(&self, view: &ViewPlan, input: usize) -> Option<Range<Timestamp>> {
        let backfill = self.readable.backfill()?;
        let is_table_reloading = backfill.stages(view);
        if is_table_reloading {
            return Some(Timestamp::MIN..Timestamp::MAX);
        }
        backfill.fills.get(&self.source)?.outdated.get(&self.derived.inputs[input].id).cloned()
    }

    /// The plan by which selections are numbered. For the past, it has only the views that are looked up.
    #[must_use]
    pub fn readable(&self) -> &Arc<Plan> {
        &self.readable
    }

    #[must_use]
    pub fn lookups(&self) -> Range<usize> {
        0..self.lookups.len()
    }

    /// Whether no key or request value depends on a lookup.
    #[must_use]
    pub fn has_one_round(&self) -> bool {
        self.lookups.iter().all(|lookup| lookup.needs.is_empty())
    }

    /// The view and results that a lookup reads, or `None` if they cannot be read yet.
    #[must_use]
    pub fn selection(&self, lookup: usize) -> Option<&ResultSelection> {
        self.lookups[lookup].view.as_ref().map(|view| &view.selection)
    }

    /// An upper bound of the memory that the texts, lists and vectors among the looked-up values of one event take.
    #[must_use]
    pub fn answer_bytes_max(&self) -> usize {
        let reads = self.readable.reads();
        let selections = self.lookups().filter_map(|lookup| self.selection(lookup));
        let of_result = |view, result| {
            reads.variable_bytes_max(view, result) + reads.readable(view).result_type(result).vector_bytes()
        };
        selections.flat_map(|selection| selection.results.iter().map(|result| of_result(selection.view, *result))).sum()
    }

    /// Starts the lookups of an accepted event, which has the fields of the source or of its parent.
    #[must_use]
    pub fn begin(&self, event: &ParsedRecord<'_>) -> EventLookups {
        let shift = if enabled(Mutation::L7IncludesEvent) { Span::TICK } else { Span(0) };
        let time = event.event_time.unwrap_or_default() + shift;
        EventLookups {
            time,
            arrival: arrival(time, event.log_timestamp),
            received: None,
            fields: self.slots.iter().map(|slot| event.fields[*slot].clone().into_owned()).collect(),
            steps: self.lookups().map(|_| LookupStep::AtEvent).collect(),
            inputs: self.derived.inputs.iter().map(|input| InputState::open(input.id)).collect(),
            missed: 0,
            backdated: 0,
            may_have_had_row: 0,
            premature_by: None,
        }
    }

    /// The next read of a lookup whose event arrived `age` ago. The same read is returned until its answer is accepted.
    /// A lookup that needs no read is marked as done, so call this for all lookups in order.
    pub fn next_read(&self, event: &mut EventLookups, lookup: usize, age: Span) -> Option<LookupRead> {
        let CompiledLookup { needs, inputs, view } = &self.lookups[lookup];
        let wait = self.derived.lookups[lookup].wait;
        let step = event.steps[lookup];
        let has_needed_inputs =
            || needs.iter().all(|input| event.steps[self.derived.inputs[*input].lookup] == LookupStep::Done);
        let delay = view.as_ref().map_or(Span(0), |view| view.lead(event).delay());
        let is_waiting = match step {
            LookupStep::AtEvent => delay > Span(0) && age < delay,
            LookupStep::AfterWait => age < delay + wait,
            LookupStep::FirstLoad | LookupStep::Later | LookupStep::Done => false,
        };
        if step == LookupStep::Done || is_waiting || !has_needed_inputs() {
            return None;
        }

        // If the key or a request value has changed, the recorded results no longer apply.
        if needs.iter().any(|input| event.inputs[*input].has_changed) {
            for input in &mut event.inputs[inputs.clone()] {
                input.is_open = true;
                input.is_recorded = false;
            }
        }

        let has_open_input = event.inputs[inputs.clone()].iter().any(|input| input.is_open);
        let Some(view) = view.as_ref().filter(|_| has_open_input) else {
            event.steps[lookup] = LookupStep::Done;
            return None;
        };
        let Some((key, sent)) = self.arguments(event, needs, view) else {
            // Without a usable key, all results are null.
            let mark = flagged_mark(event, needs.iter().copied());
            for input in &mut event.inputs[inputs.clone()] {
                input.set(Value::Null, mark);
            }
            event.steps[lookup] = LookupStep::Done;
            return None;
        };

        let first_read = view.first_read(event);
        let time = match step {
            LookupStep::AtEvent => Some(first_read),
            LookupStep::AfterWait => Some(LookupTime { at: first_read.at + wait, cutoff: first_read.cutoff + wait }),
            LookupStep::FirstLoad => view.versions.map(|versions| LookupTime::at(versions.first_load)),
            LookupStep::Later | LookupStep::Done => None,
        };
        Some(LookupRead { key, time, sent })
    }

    /// Computes the key and the request values of a read from the event's fields and the inputs `needs`. Returns `None`
    /// if there is no usable key.
    fn arguments(
        &self,
        event: &EventLookups,
        needs: &[usize],
        view: &LookedUpView,
    ) -> Option<(Vec<u8>, TypedRequestColumns)> {
        let source = self.definitions.source(self.source)?;
        let mut fields = vec![DecodedField::Missing; source.fields.len()];
        for (slot, field) in self.slots.iter().zip(&event.fields) {
            fields[*slot] = field.borrowed();
        }
        for input in needs {
            fields[self.derived.inputs[*input].slot] = DecodedField::of_value(&event.inputs[*input].known.value);
        }

        let (key, sent) = view.arguments.of_event(source, &fields, event.time)?;
        // Respell the key as the looked-up view does. A null key encodes as empty.
        let parts = key::parts(&key);
        let key = self
            .readable
            .key_encoder()
            .encode_read_key(&self.readable.views[view.selection.view], parts.iter().map(String::as_str));
        (!key.is_empty()).then_some((key, sent))
    }

    /// Takes the answer to [`Self::next_read`], with a reading for each result of the selection. `edge` tells whether
    /// the view had to round the evaluation time. Either schedules a further read, or stores the values.
    pub fn accept(&self, event: &mut EventLookups, lookup: usize, edge: EdgePrecision, readings: Vec<FeatureReading>) {
        let CompiledLookup { needs, view: Some(view), .. } = &self.lookups[lookup] else { return };
        let step = event.steps[lookup];
        let is_absent = readings.iter().any(|reading| reading.status == ValueStatus::NotFound);
        let is_miss = is_absent || readings.iter().all(|reading| reading.value == Value::Null);
        let waited = if step == LookupStep::AtEvent { Span(0) } else { self.derived.lookups[lookup].wait };
        let coverage = view.coverage(event, waited);
        let may_lack_row =
            is_absent && coverage == VersionCoverage::MayLackRow && self.derived.lookups[lookup].backdate;
        event.may_have_had_row |= u32::from(may_lack_row) << lookup;
        let is_out_of_range = readings.iter().any(|reading| reading.status == ValueStatus::OutOfRange);
        let is_rounded = edge == EdgePrecision::Rounded;

        let is_timed_read = matches!(step, LookupStep::AtEvent | LookupStep::AfterWait | LookupStep::FirstLoad);
        let needs_present_values = is_timed_read && is_out_of_range && self.is_live;
        event.steps[lookup] = if needs_present_values && !enabled(Mutation::L10OutOfRangeIsNull) {
            // The view cannot be evaluated at that time, so fall back to its present values.
            LookupStep::Later
        } else if is_miss && !is_rounded {
            self.step_after_miss(lookup, step, may_lack_row)
        } else {
            // Even a miss at a rounded time is final: the exact time may have had a value, which a repair will find.
            LookupStep::Done
        };
        if event.steps[lookup] != LookupStep::Done {
            return;
        }

        // The answer is final. `missed` has one bit for each lookup.
        event.missed |= u32::from(is_miss) << lookup;
        // Even a miss in the first load is a guess, because the row may have been deleted since the event.
        let is_backdated = step == LookupStep::FirstLoad;
        event.backdated |= u32::from(is_backdated) << lookup;
        // A row that was found only after the wait may have replaced a version that the topic no longer had.
        let is_guess = (event.may_have_had_row >> lookup) & 1 == 1;
        // The live loader leaves these to a repair, whose fill reports how many events they concern.
        let lacks_versions = is_guess || coverage == VersionCoverage::Unknown || view.lead(event) == ClockLead::TooLong;
        let premature_by = self.premature_by(event, lookup, view, waited);
        event.premature_by = event.premature_by.max(premature_by);
        // All values of the lookup share two marks: one for the time of the read, and one from the inputs of its key.
        let time_mark = if step == LookupStep::Later || premature_by.is_some() || (lacks_versions && self.is_live) {
            Some(LookupMark::Later)
        } else if self.is_live {
            is_rounded.then_some(LookupMark::Rounded)
        } else {
            // A repair would only repeat this fill, so use a mark that requests none.
            (is_rounded || is_out_of_range || lacks_versions).then_some(LookupMark::Inexact)
        };
        let shared_mark = time_mark.max(flagged_mark(event, needs.iter().copied()));
        Self::store_readings(event, view, readings, shared_mark);
    }

    /// If a fill has read rows that may still change, how much later they will be final.
    fn premature_by(&self, event: &EventLookups, lookup: usize, view: &LookedUpView, waited: Span) -> Option<Span> {
        let loaded_until = self.loaded_until.filter(|_| view.arrival != ArrivalRule::Ignored)?;
        let cutoff = view.first_read(event).cutoff;
        // A repetition may miss the row, and then needs the whole `wait`.
        (cutoff + waited > loaded_until).then(|| cutoff + self.derived.lookups[lookup].wait - loaded_until)
    }

    /// Stores the final readings of a lookup in its open inputs. Each new value gets at least `shared_mark`.
    fn store_readings(
        event: &mut EventLookups,
        view: &LookedUpView,
        readings: Vec<FeatureReading>,
        shared_mark: Option<LookupMark>,
    ) {
        for (result, reading) in view.results.iter().zip(readings) {
            let input = &mut event.inputs[result.input];
            let lacks_events = reading.partial_coverage && event.time >= result.whole_from;
            if !input.is_open {
                continue;
            }
            // The live loader saw data that this fill lacks, so keep the recorded value.
            if input.is_recorded && lacks_events {
                // The live loader may have lacked a table's lost rows too, before the loss was known.
                let least = view.has_lost_rows.then_some(LookupMark::Inexact);
                // Cap the mark, so that no further repair is requested.
                input.known.mark = input.known.mark.clamp(least, Some(LookupMark::Inexact));
                continue;
            }

            let result_mark = result.mark(view, &reading, event.time, lacks_events);
            let value =
                if reading.status == ValueStatus::NotFound { result.without_events.clone() } else { reading.value };
            input.set(value, shared_mark.max(result_mark));
        }
    }

    /// The retry after a read has found nothing. `may_lack_row` means that the table may have had a row which its
    /// topic no longer contained.
    fn step_after_miss(&self, lookup: usize, step: LookupStep, may_lack_row: bool) -> LookupStep {
        let plan = &self.derived.lookups[lookup];
        match step {
            LookupStep::AtEvent if plan.wait > Span(0) => LookupStep::AfterWait,
            LookupStep::AtEvent | LookupStep::AfterWait if may_lack_row => LookupStep::FirstLoad,
            _ => LookupStep::Done,
        }
    }

    /// Tells a live evaluator which versions the table of a lookup has. Other evaluators find that in their plan.
    pub(super) fn set_known_versions(&mut self, lookup: usize, versions: Option<KnownVersions>) {
        if let Some(view) = &mut self.lookups[lookup].view {
            view.versions = versions;
        }
    }

    /// The number of lookups of a complete event that were not taken from its record.
    #[must_use]
    pub fn count_computed(&self, event: &EventLookups) -> u64 {
        self.lookups
            .iter()
            .filter(|lookup| event.inputs[lookup.inputs.clone()].iter().any(|input| input.is_open))
            .count() as u64
    }

    pub(super) fn count_marks(&self, event: &EventLookups, counts: &mut LoaderCounts) {
        counts.missed += u64::from(event.missed.count_ones());
        for lookup in &self.lookups {
            match flagged_mark(event, lookup.inputs.clone()) {
                Some(LookupMark::Later) => counts.later += 1,
                Some(LookupMark::Rounded) => counts.rounded += 1,
                Some(LookupMark::Inherited | LookupMark::Unfilled) => counts.unfilled += 1,
                Some(LookupMark::Awaited | LookupMark::Inexact) | None => {}
            }
        }
    }
}

/// Whether a looked-up source has the versions that its rows had at an event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VersionCoverage {
    Complete,
    /// Topics lose their oldest versions first. So a row that is found is right, but an absent one may have existed.
    MayLackRow,
    Unknown,
}

impl LookedUpView {
    fn first_read(&self, event: &EventLookups) -> LookupTime {
        self.arrival.read_time(event.time, event.arrival)
    }

    fn lead(&self, event: &EventLookups) -> ClockLead {
        match event.received {
            Some(received) => self.arrival.lead(self.first_read(event).cutoff, received),
            None => ClockLead::None,
        }
    }

    /// The coverage of the first read, and of another one that is later by `waited`.
    fn coverage(&self, event: &EventLookups, waited: Span) -> VersionCoverage {
        let Some(versions) = self.versions else { return VersionCoverage::Complete };
        let cutoff = self.first_read(event).cutoff;
        match self.arrival {
            ArrivalRule::Ignored | ArrivalRule::FollowsLoads => VersionCoverage::Complete,
            _ if versions.gaps.contains(cutoff) || versions.gaps.contains(cutoff + waited) => VersionCoverage::Unknown,
            ArrivalRule::SelectsRow if cutoff < versions.from => VersionCoverage::MayLackRow,
            ArrivalRule::CutsOffChanges { .. } if cutoff < versions.first_load => VersionCoverage::Unknown,
            _ => VersionCoverage::Complete,
        }
    }
}

impl LookedUpResult {
    /// The mark that a reading of this result causes for an event at `time`.
    fn mark(
        &self,
        view: &LookedUpView,
        reading: &FeatureReading,
        time: Timestamp,
        lacks_events: bool,
    ) -> Option<LookupMark> {
        if self.outdated.as_ref().is_some_and(|times| times.contains(&time)) {
            return Some(LookupMark::Unfilled);
        }

        let repair_may_help = (reading.inexact_input && view.is_repairable) || (lacks_events && self.lacks_history);
        if repair_may_help {
            return Some(LookupMark::Inherited);
        }

        let has_flag = reading.inexact_input || reading.rounded || reading.status == ValueStatus::Overflow;
        (has_flag || lacks_events).then_some(LookupMark::Inexact)
    }
}

/// The most severe mark among these inputs, if it causes a flag. A value is no more certain than the key under which it
/// was read.
fn flagged_mark(event: &EventLookups, inputs: impl Iterator<Item = usize>) -> Option<LookupMark> {
    inputs.filter_map(|input| event.inputs[input].known.mark).max().filter(|mark| mark.is_flagged())
}
