//! The plans (compiled definitions) that a shard knows, by their index in the control log. Old plans are needed because
//! rows from before the activation of a new plan still arrive under the older one.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::shared::SharedList;

#[derive(Debug, Default)]
pub(super) struct KnownPlans {
    /// All plans up to the latest restore of a range, oldest first. The list is shared with the rest of the node.
    history: SharedList<Arc<Plan>>,
    /// The plans that were registered with this shard one by one.
    added: BTreeMap<ControlIndex, Arc<Plan>>,
}

impl KnownPlans {
    pub(super) fn get(&self, index: ControlIndex) -> Option<&Arc<Plan>> {
        self.added.get(&index).or_else(|| self.history.find_sorted(&index, |plan| plan.index))
    }

    pub(super) fn add(&mut self, plan: Arc<Plan>) {
        self.added.insert(plan.index, plan);
    }

    /// Adopts `history` if it is longer, and so newer, than the current list.
    pub(super) fn add_history(&mut self, history: SharedList<Arc<Plan>>) {
        if history.len() > self.history.len() {
            self.history = history;
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.add_history(other.history);
        self.added.extend(other.added);
    }
}
