//! Counts the lookups that had found a value, and find nothing when a fill repeats them. If a join key or a filter
//! needs the value, the event leaves its views, and neither a flag nor a dead letter shows that.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

use super::EventLookups;

#[derive(Debug)]
pub struct LostHits<'p> {
    plan: &'p Plan,
    source: SourceId,
    /// The number of events, by the index of the lookup.
    counts: BTreeMap<usize, u64>,
}

impl<'p> LostHits<'p> {
    #[must_use]
    pub fn new(plan: &'p Plan, source: SourceId) -> Self {
        Self { plan, source, counts: BTreeMap::new() }
    }

    /// Adds events whose lookups are complete.
    pub fn add(&mut self, events: &[EventLookups]) {
        let Some(derived) = self.plan.sources.derived(self.source) else { return };
        for event in events {
            for lookup in (0..derived.lookups.len()).filter(|lookup| event.has_missed(*lookup)) {
                // All misses have the same values, so a changed value was a hit.
                let mut inputs = derived.inputs.iter().zip(&event.inputs);
                if inputs.any(|(input, state)| input.lookup == lookup && state.is_recorded && state.has_changed) {
                    *self.counts.entry(lookup).or_default() += 1;
                }
            }
        }
    }

    /// One warning for each lookup that has lost hits.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let Some(derived) = self.plan.sources.derived(self.source) else { return Vec::new() };
        let mut warnings = Vec::new();
        for (index, count) in &self.counts {
            let lookup = &derived.lookups[*index];
            let mut warning = format!(
                "lookup `{}` has found nothing for {count} of the events that had a value before the last fill, because `{}` has nothing before their time; views whose key or filter needs the value have dropped these events",
                lookup.name, lookup.view
            );
            // In a view of the parent, `wait` would find the event itself.
            let reads_parent = self.plan.view(&lookup.view).is_some_and(|view| view.source == derived.parent);
            if lookup.wait.0 == 0 && !reads_parent {
                warning += "; to include what has the same time as the event, add `wait: 1s` to the lookup";
            }
            warnings.push(warning);
        }
        warnings
    }
}
