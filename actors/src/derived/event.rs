//! The progress of the lookups for one event of a derived source.
//!
//! Each lookup reads a table or view, and produces one or more *inputs*. An input that is approximate has a *mark*. A
//! *fill*, which recomputes the lookups of past events, starts from the values recorded earlier.
//!
//! Marks are ordered by severity. `Inexact` is permanent. The more severe ones need a *repair*, which is an automatic
//! backfill.

use featuregrid_protocol::derived::{LookupId, LookupMark, LookupValue};
use featuregrid_protocol::plan::FillPlan;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;
use smallvec::SmallVec;

use crate::decode::DecodedField;

#[derive(Clone, Debug)]
pub struct EventLookups {
    pub(super) time: Timestamp,
    /// When the event reached the log. Lookups see the rows that topics had by this time.
    pub(super) arrival: Timestamp,
    /// When the live loader had the event, by its own clock. `None` in a fill.
    pub(super) received: Option<Timestamp>,
    /// The event's fields that keys and request values use.
    pub(super) fields: Box<[DecodedField<'static>]>,
    /// The next step of each lookup.
    pub(super) steps: SmallVec<LookupStep, 8>,
    pub(super) inputs: Box<[InputState]>,
    /// A bit for each lookup whose last read has found nothing.
    pub(super) missed: u32,
    /// A bit for each lookup that has taken the row of a table's first load.
    pub(super) backdated: u32,
    /// A bit for each lookup whose first read has found no row, although its table may have had one.
    pub(super) may_have_had_row: u32,
    /// How much too early a fill has made a lookup of this event.
    pub(super) premature_by: Option<Span>,
}

/// The next read of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LookupStep {
    /// The first read, at the event's time.
    AtEvent,
    /// A second read after a miss, at a time that is later by `wait`.
    AfterWait,
    /// The row of a table's first load, after a miss at a time whose versions are unknown.
    FirstLoad,
    /// The present values, because the view can no longer or not yet be evaluated at the requested time.
    Later,
    Done,
}

#[derive(Clone, Debug)]
pub(super) struct InputState {
    /// The current value and its mark.
    pub(super) known: LookupValue,
    /// Whether the value is still to be computed. Reads leave the other inputs unchanged.
    pub(super) is_open: bool,
    /// Whether the record already had a value.
    pub(super) is_recorded: bool,
    /// Whether the recorded value needed no repair, so that views rely on it.
    was_trusted: bool,
    /// Whether the latest `set` changed the value.
    pub(super) has_changed: bool,
}

impl InputState {
    pub(super) fn open(id: LookupId) -> Self {
        Self {
            known: LookupValue::unfilled(id),
            is_open: true,
            is_recorded: false,
            was_trusted: false,
            has_changed: false,
        }
    }

    pub(super) fn set(&mut self, value: Value, mark: Option<LookupMark>) {
        self.has_changed = self.known.value != value;
        self.known.value = value;
        self.known.mark = mark;
    }
}

impl EventLookups {
    /// Starts from the values that were `recorded` for the event. A value is recomputed only if it needs a repair or
    /// `fill` asks for that.
    pub fn recall(&mut self, recorded: &[LookupValue], fill: &FillPlan) {
        for input in &mut self.inputs {
            let Some(stored) = recorded.iter().find(|value| value.id == input.known.id) else { continue };
            let is_recomputed = fill.recomputed.get(&stored.id).is_some_and(|times| times.contains(&self.time));
            let is_outdated = fill.outdated.get(&stored.id).is_some_and(|times| times.contains(&self.time));

            // The backfill changes the view of an outdated value, so the value is inexact until a new read replaces it.
            let mark = stored.mark.max(is_outdated.then_some(LookupMark::Inexact));
            // An unfilled null is only a placeholder for a lookup that was never made.
            let is_placeholder = stored.mark == Some(LookupMark::Unfilled) && stored.value == Value::Null;
            *input = InputState {
                known: LookupValue { mark, ..stored.clone() },
                is_open: is_recomputed || stored.needs_repair(),
                is_recorded: !is_placeholder,
                was_trusted: !stored.needs_repair(),
                has_changed: false,
            };
        }

        if self.inputs.iter().all(|input| !input.is_open) {
            self.steps.fill(LookupStep::Done);
        }
    }

    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }

    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.steps.iter().all(|step| *step == LookupStep::Done)
    }

    #[must_use]
    pub fn has_missed(&self, lookup: usize) -> bool {
        (self.missed >> lookup) & 1 == 1
    }

    #[must_use]
    pub fn is_backdated(&self, lookup: usize) -> bool {
        (self.backdated >> lookup) & 1 == 1
    }

    /// Turns `Inherited` marks (the looked-up result was itself flagged) into the permanent `Inexact`, for views whose
    /// flags no repair will remove.
    pub fn settle_inherited(&mut self) {
        for input in self.inputs.iter_mut().filter(|input| input.known.mark == Some(LookupMark::Inherited)) {
            input.known.mark = Some(LookupMark::Inexact);
        }
    }

    /// Whether a recorded value has changed that needed no repair.
    #[must_use]
    pub fn is_corrected(&self) -> bool {
        self.inputs.iter().any(|input| input.was_trusted && input.has_changed)
    }

    /// The approximate memory use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let texts = self.fields.iter().map(|field| if let DecodedField::Text(text) = field { text.len() } else { 0 });
        let fixed = size_of::<Self>() + size_of_val(&*self.fields) + size_of_val(&*self.inputs);
        fixed + texts.sum::<usize>() + self.answer_bytes()
    }

    /// The part of [`Self::bytes`] in the looked-up values.
    #[must_use]
    pub fn answer_bytes(&self) -> usize {
        self.inputs.iter().map(|input| input.known.value.bytes()).sum()
    }

    #[must_use]
    pub fn into_values(self) -> Vec<LookupValue> {
        self.inputs.into_iter().map(|input| input.known).collect()
    }
}
