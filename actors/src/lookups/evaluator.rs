//! Which reads the lookups of an event need, and what their answers mean (PROTOCOLS L R5, R7 and R8).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::definition::result_meaning;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::lookups::{LoaderCounts, LookupMark};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{DerivedPlan, FieldSlot, Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use super::event::{EventLookups, InputState, LookupStep};
use crate::aggregate::AnswerSpec;
use crate::decode::{DecodedField, LookupArguments, ParsedRecord};
use crate::shard::ResultSelection;

/// Kafka cuts timestamps to milliseconds, and the times of rows are finer.
const REST_OF_MILLISECOND: Span = Span(999);

pub struct LookupEvaluator {
    pub(super) definitions: Arc<Plan>,
    source: SourceId,
    derived: DerivedPlan,
    /// The plan whose views are read. It may lack those of a running backfill.
    readable: Arc<Plan>,
    /// False in a fill, which has no present.
    is_live: bool,
    lookups: Vec<CompiledLookup>,
    /// The slots of [`EventLookups::fields`].
    slots: Vec<FieldSlot>,
}

struct CompiledLookup {
    /// The indexes of the inputs that its key and its request values use.
    needs: Vec<usize>,
    inputs: Range<usize>,
    /// `None` if none of its results can be read yet.
    view: Option<LookedUpView>,
}

struct LookedUpView {
    arguments: LookupArguments,
    selection: ResultSelection,
    /// Those of the selection.
    results: Vec<LookedUpResult>,
    /// Whether it is an undated table from a topic.
    follows_arrival: bool,
    /// Whether a repair may remove `inexact_input` from its results.
    is_repaired: bool,
}

struct LookedUpResult {
    input: usize,
    /// For an entity that is not found.
    without_events: Value,
    /// See [`Plan::input_whole_from`].
    whole_from: Timestamp,
    /// Whether it began without the past, so that a fill may see more events.
    lacks_history: bool,
    /// The times for which a running backfill changes it.
    outdated: Option<Range<Timestamp>>,
}

/// One read of [`LookupEvaluator::selection`].
#[derive(Clone, Debug)]
pub struct LookupRead {
    pub key: Vec<u8>,
    /// `None` is the present, which a fill never reads.
    pub time: Option<Timestamp>,
    pub sent: TypedRequestColumns,
}

impl LookupEvaluator {
    /// For the lookups that `definitions` give a source, in the state of `served`. `None` unless it is derived.
    pub(super) fn live(definitions: Arc<Plan>, source: SourceId, served: Arc<Plan>) -> Option<Self> {
        Self::new(definitions, source, served, true)
    }

    fn new(definitions: Arc<Plan>, source: SourceId, readable: Arc<Plan>, is_live: bool) -> Option<Self> {
        let derived = definitions.derived(source)?.clone();
        let slots = derived.lookups.iter().flat_map(|lookup| lookup.slots()).filter(|slot| *slot < derived.inherited);
        let slots = Vec::from_iter(BTreeSet::from_iter(slots));
        let mut evaluator = Self { definitions, source, derived, readable, is_live, lookups: Vec::new(), slots };
        evaluator.lookups = (0..evaluator.derived.lookups.len()).map(|lookup| evaluator.compile(lookup)).collect();
        Some(evaluator)
    }

    /// For past events, whose reads a training set answers as happened. `None` unless the source is derived.
    #[must_use]
    pub fn of_past(plan: &Arc<Plan>, source: SourceId) -> Option<Self> {
        let mut readable = Plan::clone(plan);
        readable.views.retain(|view| plan.looked_up(source).any(|it| it.id == view.id));
        readable.joined_views.clear();
        readable.services.clear();
        readable.sinks.clear();
        Self::new(Arc::clone(plan), source, Arc::new(readable), false)
    }

    fn compile(&self, lookup: usize) -> CompiledLookup {
        let [start, end] = [lookup, lookup + 1].map(|of| self.derived.inputs.partition_point(|it| it.lookup < of));
        let plan = &self.derived.lookups[lookup];
        let view = self.readable.view_index(&plan.view).and_then(|index| {
            let view = &self.readable.views[index];
            let table = self.readable.source_of(view).table.as_ref().filter(|_| view.table.is_some());
            let (selected, results): (Vec<usize>, _) =
                (start..end).filter_map(|input| self.find_result(view, input)).unzip();
            (!selected.is_empty()).then(|| LookedUpView {
                arguments: LookupArguments::new(plan, &view.request),
                selection: ResultSelection { view: index, results: selected.into() },
                results,
                follows_arrival: table.is_some_and(|table| table.files.is_none() && table.dated.is_none()),
                is_repaired: view.uses_lookups()
                    && (self.is_live || self.readable.source_of(view).past.derived.is_recorded),
            })
        });
        CompiledLookup { needs: self.derived.needs(lookup), inputs: start..end, view }
    }

    /// The index of an input among the results of a readable view; `None` if that defines it in another way.
    fn find_result(&self, view: &ViewPlan, at: usize) -> Option<(usize, LookedUpResult)> {
        let input = &self.derived.inputs[at];
        let result = view.result_index(&input.result)?;
        let (wanted, wanted_result) = self.definitions.result_of_input(&self.derived, input)?;
        let meaning = result_meaning(self.definitions.source_of(wanted), wanted, wanted_result);
        let outdated = self.readable.backfill().and_then(|backfill| match backfill.stages(view) {
            true => Some(Timestamp::MIN..Timestamp::MAX),
            false => backfill.fills.get(&self.source)?.outdated.get(&input.id).cloned(),
        });
        let feature = view.features.get(result);
        let mut starts = view.features_behind(result).map(|it| view.ladders[it.ladder].columns[it.column].since);
        let found = LookedUpResult {
            input: at,
            lacks_history: self.is_live && starts.any(|since| !self.readable.backfills.has_switched(since)),
            without_events: feature.map_or(Value::Null, |it| AnswerSpec::of(view, it).without_events().value),
            whole_from: self.definitions.input_whole_from(&self.derived, input),
            outdated,
        };
        (result_meaning(self.readable.source_of(view), view, result) == meaning).then_some((result, found))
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

    /// `None` if the lookup has no reads.
    #[must_use]
    pub fn selection(&self, lookup: usize) -> Option<&ResultSelection> {
        self.lookups[lookup].view.as_ref().map(|view| &view.selection)
    }

    /// `event` is an accepted one, with the fields of the source or of its parent.
    #[must_use]
    pub fn begin(&self, event: &ParsedRecord<'_>) -> EventLookups {
        let own = if enabled(Mutation::L7IncludesEvent) { Span::TICK } else { Span(0) };
        let time = event.event_time.unwrap_or_default() + own;
        let logged = Some(event.log_timestamp).filter(|logged| *logged < Timestamp::MAX);
        EventLookups {
            time,
            arrival: logged.map_or(time, |logged| time.max(logged.floor(Span::millis(1)) + REST_OF_MILLISECOND)),
            fields: self.slots.iter().map(|slot| event.fields[*slot].clone().into_owned()).collect(),
            steps: self.lookups().map(|_| LookupStep::AtEvent).collect(),
            inputs: self.derived.inputs.iter().map(|input| InputState::open(input.id)).collect(),
            missed: 0,
        }
    }

    /// The read that a lookup needs if its event arrived `age` ago; the same one until its answer is accepted. A lookup
    /// that needs none is completed, so call this for all of them in their order.
    pub fn next_read(&self, event: &mut EventLookups, lookup: usize, age: Span) -> Option<LookupRead> {
        let CompiledLookup { needs, inputs, view } = &self.lookups[lookup];
        let wait = self.derived.lookups[lookup].wait;
        let step = event.steps[lookup];
        let has_key = || needs.iter().all(|input| event.steps[self.derived.inputs[*input].lookup] == LookupStep::Done);
        if step == LookupStep::Done || step == LookupStep::AfterWait && age < wait || !has_key() {
            return None;
        }
        if needs.iter().any(|input| event.inputs[*input].has_changed) {
            for input in &mut event.inputs[inputs.clone()] {
                input.is_open = true;
                input.is_recorded = false;
            }
        }
        event.steps[lookup] = LookupStep::Done;
        let view = view.as_ref().filter(|_| event.inputs[inputs.clone()].iter().any(|input| input.is_open))?;
        let Some((key, sent)) = self.arguments(event, needs, view) else {
            let mark = flagged_mark(event, needs.iter().copied());
            event.inputs[inputs.clone()].iter_mut().for_each(|input| input.set(Value::Null, mark));
            return None;
        };
        event.steps[lookup] = step;
        let first = if view.follows_arrival { event.arrival } else { event.time };
        let time = match step {
            LookupStep::AtEvent => Some(first),
            LookupStep::AfterWait => Some(first + wait),
            LookupStep::PresentRow | LookupStep::Later | LookupStep::Done => None,
        };
        Some(LookupRead { key, time, sent })
    }

    fn arguments(
        &self,
        event: &EventLookups,
        needs: &[usize],
        view: &LookedUpView,
    ) -> Option<(Vec<u8>, TypedRequestColumns)> {
        let source = self.definitions.source(self.source)?;
        let mut fields = vec![DecodedField::Missing; source.fields.len()];
        self.slots.iter().zip(&event.fields).for_each(|(slot, field)| fields[*slot] = field.borrowed());
        for input in needs {
            fields[self.derived.inputs[*input].slot] = DecodedField::of_value(&event.inputs[*input].known.value);
        }
        let (key, sent) = view.arguments.of_event(source, &fields, event.time)?;
        let parts = key::parts(&key);
        let key =
            self.readable.encode_read_key(&self.readable.views[view.selection.view], parts.iter().map(String::as_str));
        (!key.is_empty()).then_some((key, sent))
    }

    /// Takes the answer to [`Self::next_read`], with a reading for each result of the selection.
    pub fn accept(&self, event: &mut EventLookups, lookup: usize, edge: EdgePrecision, readings: Vec<FeatureReading>) {
        let CompiledLookup { needs, view: Some(view), .. } = &self.lookups[lookup] else { return };
        let step = event.steps[lookup];
        let is_miss = readings.iter().all(|it| it.value == Value::Null)
            || readings.iter().any(|it| it.status == ValueStatus::NotFound);
        let is_out_of_range = readings.iter().any(|it| it.status == ValueStatus::OutOfRange);
        let is_rounded = edge == EdgePrecision::Rounded;
        event.steps[lookup] = match step {
            LookupStep::AtEvent | LookupStep::AfterWait
                if is_out_of_range && self.is_live && !enabled(Mutation::L10OutOfRangeIsNull) =>
            {
                LookupStep::Later
            }
            // The exact time may have had a value, so only a repair can tell whether the second read counts.
            _ if !is_miss || is_rounded => LookupStep::Done,
            LookupStep::AtEvent if self.derived.lookups[lookup].wait > Span(0) => LookupStep::AfterWait,
            LookupStep::AfterWait if view.follows_arrival && self.is_live && !enabled(Mutation::L9NoLastRead) => {
                LookupStep::PresentRow
            }
            _ => LookupStep::Done,
        };
        if event.steps[lookup] != LookupStep::Done {
            return;
        }
        event.missed |= u32::from(is_miss) << lookup;
        let of_time = match step {
            LookupStep::Later => Some(LookupMark::Later),
            LookupStep::PresentRow if !is_miss => Some(LookupMark::Awaited),
            _ if !self.is_live && (is_rounded || is_out_of_range) => Some(LookupMark::Inexact),
            _ => is_rounded.then_some(LookupMark::Rounded),
        };
        let shared = of_time.max(flagged_mark(event, needs.iter().copied()));
        for (result, reading) in view.results.iter().zip(readings) {
            let input = &mut event.inputs[result.input];
            let lacks_events = reading.partial_coverage && event.time >= result.whole_from;
            let was_awaited = input.known.mark == Some(LookupMark::Awaited) && !enabled(Mutation::L13DropsAwaited);
            if !input.is_open {
                continue;
            }
            // The loader has seen more than this fill (trace L13).
            if input.is_recorded && (lacks_events || is_miss && was_awaited) {
                input.known.mark = input.known.mark.min(Some(LookupMark::Inexact));
                continue;
            }
            let own = if result.outdated.as_ref().is_some_and(|times| times.contains(&event.time)) {
                Some(LookupMark::Unfilled)
            } else if reading.inexact_input && view.is_repaired || lacks_events && result.lacks_history {
                Some(LookupMark::Inherited)
            } else {
                let has_flag = reading.inexact_input || reading.rounded || reading.status == ValueStatus::Overflow;
                (has_flag || lacks_events).then_some(LookupMark::Inexact)
            };
            let value =
                if reading.status == ValueStatus::NotFound { result.without_events.clone() } else { reading.value };
            input.set(value, shared.max(own));
        }
    }

    /// The number of lookups of a complete event that were not taken from its record.
    #[must_use]
    pub fn count_computed(&self, event: &EventLookups) -> u64 {
        self.lookups.iter().filter(|it| event.inputs[it.inputs.clone()].iter().any(|input| input.is_open)).count()
            as u64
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

/// The gravest mark of some inputs. A value is no more certain than the key under which it was read.
fn flagged_mark(event: &EventLookups, inputs: impl Iterator<Item = usize>) -> Option<LookupMark> {
    inputs.filter_map(|input| event.inputs[input].known.mark).max().filter(|mark| mark.is_flagged())
}
