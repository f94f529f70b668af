//! Decides whether a second delivery of an event could be counted, although the first one was processed.
//!
//! A view recognizes a copy by its `event_id` and its join keys, for as long as it remembers the id. After that, the
//! copy is usually late, so it is never counted. [`CopyRisk`] lists the definitions for which this does not hold.

use std::collections::BTreeSet;

use super::{DerivedPlan, FieldSlot, JoinKey, LookupPlan, Plan, RecordPart, SourceKind, SourcePlan, ViewPlan};
use crate::expression::{Expression, ExpressionKind};
use crate::ids::SourceId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRisk<'p> {
    /// The source has no `event_id`, or takes it from the record's place in the log.
    NoId,
    /// A copy may get another join key in this view, or pass its filter although the original did not.
    ChangingKey { view: &'p str, input: ChangingInput },
    /// The event time is the time of the append, so a copy is never late.
    NewEventTime,
    /// `dedup_window` lets an id expire while a copy would still be in time.
    ShortWindow,
}

impl<'p> CopyRisk<'p> {
    /// The first of the variants that applies to a source, or `None` if a copy cannot be counted.
    #[must_use]
    pub fn of(plan: &'p Plan, id: SourceId) -> Option<Self> {
        let source = &plan.sources[id];
        if !source.has_stable_ids() {
            return Some(Self::NoId);
        }
        for view in plan.views.iter().filter(|view| plan.sources.root_source(view.source) == id) {
            if let Some(input) = ChangingInput::of(plan, view) {
                return Some(Self::ChangingKey { view: &view.name, input });
            }
        }
        if source.has_append_times() {
            return Some(Self::NewEventTime);
        }
        (source.id_retention() < source.lateness_horizon()).then_some(Self::ShortWindow)
    }
}

impl SourcePlan {
    /// Whether two deliveries of an event have the same id.
    #[must_use]
    pub fn has_stable_ids(&self) -> bool {
        self.event_id.as_ref().is_some_and(|id| id.from != RecordPart::Record)
    }

    /// Whether the event time is the timestamp of the record.
    #[must_use]
    pub fn has_append_times(&self) -> bool {
        self.event_timestamp.from == RecordPart::Record
    }
}

/// A warning for each view in which `event_id` does not prevent a copy from being counted.
#[must_use]
pub fn copy_warnings(plan: &Plan) -> Vec<String> {
    let views = plan.views.iter().filter(|view| plan.source_of(view).has_stable_ids());
    let warnings = views.filter_map(|view| {
        Some(format!(
            "the join key or `where` of view `{}` uses {}, which can differ if an event of `{}` is sent twice, so the \
             copy is counted despite its `event_id`; nodes therefore refuse retried pushes and deliveries from \
             Pub/Sub or Firehose for this source",
            view.name,
            ChangingInput::of(plan, view)?.description(),
            plan.source_of(view).root_name()
        ))
    });
    warnings.collect()
}

/// An input of a view's join key or filter that can differ between two deliveries of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangingInput {
    /// The record's timestamp, partition or offset, directly or as the time or key of a lookup.
    Record,
    /// A lookup in data that can change.
    Lookup,
}

impl ChangingInput {
    fn of(plan: &Plan, view: &ViewPlan) -> Option<Self> {
        let source = plan.source_of(view);
        let derived = plan.sources.derived(view.source);
        let lookups: Vec<&LookupPlan> = derived
            .into_iter()
            .flat_map(|derived| deciding_lookups(derived, view).into_iter().map(|lookup| &derived.lookups[lookup]))
            .collect();

        let mut slots: BTreeSet<FieldSlot> = view.keys.iter().flat_map(|(_, key)| key.slots()).collect();
        slots.extend(view.filter.iter().flat_map(Expression::inputs).map(|(slot, _)| slot));
        slots.extend(lookups.iter().flat_map(|lookup| lookup.slots()));
        let is_of_record =
            |slot: &FieldSlot| *slot < source.record_fields() && source.fields[*slot].from == RecordPart::Record;
        let uses_append_time = source.has_append_times() && (!lookups.is_empty() || uses_event_time(view));

        if uses_append_time || slots.iter().any(is_of_record) {
            return Some(Self::Record);
        }
        lookups.iter().any(|lookup| !has_fixed_past(plan, &lookup.view)).then_some(Self::Lookup)
    }

    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Record => "the record's timestamp or position",
            Self::Lookup => "a lookup",
        }
    }
}

fn uses_event_time(view: &ViewPlan) -> bool {
    let computed_keys = view.keys.iter().filter_map(|(_, key)| match key {
        JoinKey::Computed(expression) => Some(expression),
        JoinKey::Field(_) => None,
    });
    let mut is_used = false;
    for expression in computed_keys.chain(&view.filter) {
        expression.visit(&mut |part| is_used |= matches!(part.kind, ExpressionKind::EventTime));
    }
    is_used
}

/// The lookups that determine a view's join key and filter, including those that supply the keys of other lookups.
fn deciding_lookups(derived: &DerivedPlan, view: &ViewPlan) -> BTreeSet<usize> {
    // Measure 0 counts all rows of the view.
    let mut lookups: BTreeSet<usize> = derived.inputs_of_measure(view, 0).iter().map(|input| input.lookup).collect();
    // A lookup only needs the results of earlier ones.
    for lookup in (0..derived.lookups.len()).rev() {
        if lookups.contains(&lookup) {
            lookups.extend(derived.needs(lookup).into_iter().map(|input| derived.inputs[input].lookup));
        }
    }
    lookups
}

/// Whether a lookup at a past time always has the same result. That holds only for an undated table from files, whose
/// rows take effect when they are loaded. Anything else can receive late data, or is read at the event's arrival.
fn has_fixed_past(plan: &Plan, looked_up: &str) -> bool {
    let kind = plan.view(looked_up).map(|view| &plan.source_of(view).kind);
    matches!(kind, Some(SourceKind::Table(table)) if table.files.is_some() && table.dated.is_none())
}

#[cfg(test)]
mod tests;
