//! The order in which a cluster's views were added.
//!
//! A pushed event without a record key gets the key of one of its views. That key selects the partition, in which
//! duplicates are recognized, so a view that is added later must not change it.

use std::collections::BTreeMap;

use super::{Plan, ViewPlan};
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;

/// For each view in force, the entry that added it.
#[derive(Clone, Debug, Default)]
pub struct ViewSeniority(BTreeMap<String, ControlIndex>);

impl ViewSeniority {
    /// `history` has all plans of the cluster, oldest first.
    pub fn of<'p>(history: impl IntoIterator<Item = &'p Plan>) -> Self {
        history.into_iter().fold(Self::default(), |seniority, plan| seniority.after(plan))
    }

    fn after(self, plan: &Plan) -> Self {
        let added_by = |view: &ViewPlan| match self.0.get(&view.name) {
            Some(earlier) => *earlier,
            // Earlier releases choose by name alone. Their views are all equally old, so that no key changes.
            None if plan.source_of(view).level < FormatLevel::FIVE => ControlIndex(0),
            None => plan.index,
        };
        Self(plan.views.iter().map(|view| (view.name.clone(), added_by(view))).collect())
    }

    /// A value that is lower for a view that was added earlier. An unknown view has the highest.
    #[must_use]
    pub fn rank(&self, view: &ViewPlan) -> ControlIndex {
        self.0.get(&view.name).copied().unwrap_or(ControlIndex(u64::MAX))
    }
}
