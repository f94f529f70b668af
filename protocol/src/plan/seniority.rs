//! The order in which a cluster's views were added.
//!
//! A pushed event without a record key gets the key of one of its views. That key selects the partition, in which
//! duplicates are recognized, so it must not change when views are added or renamed.

use super::{Plan, ViewPlan};
use crate::format_level::FormatLevel;

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyedView {
    name: String,
    source: String,
    join_keys: Vec<String>,
}

impl KeyedView {
    fn of(plan: &Plan, view: &ViewPlan) -> Self {
        let join_keys = view.keys.iter().map(|(name, _)| name.clone()).collect();
        Self { name: view.name.clone(), source: plan.source_of(view).name.clone(), join_keys }
    }

    fn has_key_of(&self, other: &Self) -> bool {
        self.source == other.source && self.join_keys == other.join_keys
    }
}

/// The views in force, oldest first. A view with the same source and join keys inherits the rank of a removed one.
#[derive(Clone, Debug, Default)]
pub struct ViewSeniority(Vec<KeyedView>);

impl ViewSeniority {
    /// `history` has all plans of the cluster, oldest first.
    pub fn of<'p>(history: impl IntoIterator<Item = &'p Plan>) -> Self {
        history.into_iter().fold(Self::default(), |seniority, plan| seniority.after(plan))
    }

    fn after(&self, plan: &Plan) -> Self {
        let in_force = Vec::from_iter(plan.views.iter().map(|view| KeyedView::of(plan, view)));
        // Earlier releases choose by name alone, and may still run.
        if plan.views.iter().all(|view| plan.source_of(view).level < FormatLevel::FIVE) {
            return Self(in_force);
        }

        let mut unranked = in_force.clone();
        let mut ranked = Vec::new();
        for earlier in &self.0 {
            let has_stayed = in_force.contains(earlier);
            let is_heir = |view: &KeyedView| if has_stayed { view == earlier } else { view.has_key_of(earlier) };
            ranked.extend(unranked.iter().position(is_heir).map(|at| unranked.remove(at)));
        }
        ranked.append(&mut unranked);
        Self(ranked)
    }

    /// The rank of each view of `plan`, which is lower for an older view.
    #[must_use]
    pub fn ranks(&self, plan: &Plan) -> Vec<usize> {
        let rank = |view: &ViewPlan| self.0.iter().position(|ranked| ranked.name == view.name).unwrap_or(usize::MAX);
        plan.views.iter().map(rank).collect()
    }

    /// The join keys of the source's oldest view that has any.
    fn default_key(&self, source: &str) -> Option<String> {
        let oldest = self.0.iter().find(|view| view.source == source && !view.join_keys.is_empty())?;
        Some(oldest.join_keys.join(", "))
    }

    /// A warning for each source with `event_id` whose pushed events get another key in `target`.
    #[must_use]
    pub fn key_warnings(&self, served: &Plan, target: &Plan) -> Vec<String> {
        let later = self.after(target);
        let sources = target.sources.followed().map(|(_, source)| source);
        let pushed =
            sources.filter(|source| source.event_id.is_some() && !source.has_table_log() && !source.is_derived());
        let warnings = pushed.filter_map(|source| {
            let name = &source.name;
            served.sources.id_of(name)?;
            let consequence = "so an event that is also sent with the former key counts twice";
            match (self.default_key(name), later.default_key(name)) {
                (Some(before), Some(after)) if before != after => Some(format!(
                    "pushes to `{name}` without a record key will get the key `{after}` instead of `{before}`, {consequence}; keep a view by `{before}`, or let pushes set the key"
                )),
                (Some(before), None) if has_views(target, name) => Some(format!(
                    "pushes to `{name}` without a record key will get their `event_id` as the key instead of `{before}`, {consequence}; keep a view by `{before}`, or let pushes set the key"
                )),
                (None, Some(after)) => Some(format!(
                    "pushes to `{name}` without a record key will get the key `{after}` instead of their `event_id`, {consequence}; apply this while no sender is retrying, or let pushes set the key"
                )),
                _ => None,
            }
        });
        warnings.collect()
    }
}

/// Whether the source, or a source that is derived from it, has a view.
fn has_views(plan: &Plan, source: &str) -> bool {
    plan.views.iter().any(|view| plan.source_of(view).root_name() == source)
}
