//! Decides whether a second delivery of an event could be counted, although the first one was processed.
//!
//! A view recognizes a copy by its `event_id` and its join keys, for as long as it remembers the id. After that, the
//! copy is usually late, so it is never counted. [`CopyRisk`] lists the definitions for which this does not hold.

use std::collections::BTreeSet;

use super::{DerivedPlan, Plan, RecordPart, SourceKind, SourcePlan, ViewPlan};
use crate::ids::SourceId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRisk<'p> {
    /// The source has no `event_id`, or takes it from the record's place in the log.
    NoId,
    /// The join key or the filter of this view uses a lookup whose result can change between two deliveries.
    ChangingLookup { view: &'p str },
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
        if let Some(view) = views_with_changing_lookups(plan).find(|view| plan.sources.root_source(view.source) == id) {
            return Some(Self::ChangingLookup { view: &view.name });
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
    let warning = |view: &ViewPlan| {
        format!(
            "the join key or `where` of view `{}` uses a lookup, so if an event of `{}` is sent twice and the looked-up \
             value changes in between, the copy is counted despite its `event_id`; nodes therefore refuse retried \
             pushes and deliveries from Pub/Sub or Firehose for this source",
            view.name,
            plan.source_of(view).root_name()
        )
    };
    views_with_changing_lookups(plan).filter(|view| plan.source_of(view).has_stable_ids()).map(warning).collect()
}

fn views_with_changing_lookups(plan: &Plan) -> impl Iterator<Item = &ViewPlan> {
    plan.views.iter().filter(move |view| {
        let Some(derived) = plan.sources.derived(view.source) else { return false };
        let has_append_times = plan.source_of(view).has_append_times();
        let can_change = |lookup: usize| has_append_times || !has_fixed_past(plan, &derived.lookups[lookup].view);
        deciding_lookups(derived, view).into_iter().any(can_change)
    })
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
