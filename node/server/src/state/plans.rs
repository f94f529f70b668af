//! The active definitions and all earlier ones, shared across the node. The ownership task adds activations.
//!
//! Each change of the definitions is a numbered *entry* in the control log, and a *plan* is its compiled form. An
//! *activation* puts an entry into force at certain log offsets. An *amendment* changes only metadata: the plan keeps
//! its `index`, and its `revision` becomes the number of the amendment.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ownership::control::{ActivationHistory, ActiveEntry, StoredControlLog};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::{DeclaredPlaces, Plan, ViewSeniority};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug)]
pub struct PlanRegistry {
    history: watch::Sender<Arc<ActivationHistory>>,
    /// The source text of each entry.
    texts: Mutex<BTreeMap<ControlIndex, Arc<str>>>,
    level: Mutex<FormatLevel>,
    entries: Mutex<BTreeMap<ControlIndex, Arc<ActiveEntry>>>,
    index_at_start: ControlIndex,
    places: HistorySummary<DeclaredPlaces>,
    seniority: HistorySummary<ViewSeniority>,
    view_ranks: Mutex<Option<(ControlIndex, Arc<[usize]>)>>,
}

/// Caches a value that is computed from all plans, with the revision of the definitions for which it holds.
#[derive(Debug, Default)]
struct HistorySummary<T>(Mutex<Option<(ControlIndex, Arc<T>)>>);

impl<T> HistorySummary<T> {
    fn get(&self, history: &ActivationHistory, compute: impl FnOnce(Vec<&Plan>) -> T) -> Arc<T> {
        let revision = history.latest().plan.revision();
        let mut cached = self.0.lock();
        cached.take_if(|(known, _)| *known != revision);
        let plans = || history.iter().map(|activation| &*activation.plan).collect();
        Arc::clone(&cached.get_or_insert_with(|| (revision, Arc::new(compute(plans())))).1)
    }
}

impl PlanRegistry {
    /// Starts with the first definitions of a cluster, at the newest format level.
    #[must_use]
    pub fn new(genesis: Arc<Plan>, text: &str) -> Self {
        let texts = Mutex::new([(genesis.index, text.into())].into());
        Self {
            history: watch::Sender::new(Arc::new(ActivationHistory::new(genesis))),
            texts,
            level: Mutex::new(FormatLevel::NEWEST),
            entries: Mutex::default(),
            index_at_start: ControlIndex(0),
            places: HistorySummary::default(),
            seniority: HistorySummary::default(),
            view_ranks: Mutex::default(),
        }
    }

    /// Starts with the control log that was read at startup.
    pub(crate) fn of_log(log: &StoredControlLog) -> Self {
        Self {
            history: watch::Sender::new(Arc::new(log.history.clone())),
            texts: Mutex::new(log.texts.clone()),
            level: Mutex::new(log.position().level),
            entries: Mutex::new(log.entries.clone()),
            index_at_start: log.history.latest().index,
            places: HistorySummary::default(),
            seniority: HistorySummary::default(),
            view_ranks: Mutex::default(),
        }
    }

    /// The index of the plan that was active at startup. This node never restores a key range under an earlier plan.
    pub(crate) fn index_at_start(&self) -> ControlIndex {
        self.index_at_start
    }

    /// Every activation, as of now.
    #[must_use]
    pub fn history(&self) -> Arc<ActivationHistory> {
        Arc::clone(&self.history.borrow())
    }

    /// The active definitions.
    #[must_use]
    pub fn latest(&self) -> Arc<Plan> {
        Arc::clone(&self.history.borrow().latest().plan)
    }

    /// Which objects have first declared each topic and each path.
    pub(crate) fn places(&self) -> Arc<DeclaredPlaces> {
        self.places.get(&self.history(), |plans| DeclaredPlaces::of(plans))
    }

    pub(crate) fn seniority(&self) -> Arc<ViewSeniority> {
        self.seniority.get(&self.history(), |plans| ViewSeniority::of(plans))
    }

    /// Caches [`ViewSeniority::ranks`], which each push needs.
    pub(crate) fn view_ranks(&self, plan: &Plan) -> Arc<[usize]> {
        let mut cached = self.view_ranks.lock();
        cached.take_if(|(index, _)| *index != plan.index);
        Arc::clone(&cached.get_or_insert_with(|| (plan.index, self.seniority().ranks(plan).into())).1)
    }

    /// The format level in force, which determines the data formats that nodes may use. The level can rise while the
    /// node runs.
    #[must_use]
    pub fn format_level(&self) -> FormatLevel {
        *self.level.lock()
    }

    pub(crate) fn set_format_level(&self, level: FormatLevel) {
        *self.level.lock() = level;
    }

    /// The source text of an entry, as last amended; empty if it was never activated.
    #[must_use]
    pub fn text(&self, index: ControlIndex) -> Arc<str> {
        let revision = self.history().plan(index).map_or(index, |plan| plan.revision());
        self.texts.lock().get(&revision).cloned().unwrap_or_default()
    }

    /// The texts of all activated entries and amendments, as they were written.
    pub(crate) fn texts(&self) -> BTreeMap<ControlIndex, Arc<str>> {
        self.texts.lock().clone()
    }

    #[must_use]
    pub fn entry(&self, index: ControlIndex) -> Option<Arc<ActiveEntry>> {
        self.entries.lock().get(&index).cloned()
    }

    /// Whether the key ranges of the cluster have ever been split.
    pub fn has_split(&self) -> bool {
        self.entries.lock().values().any(|active| matches!(active.entry.change, ControlChange::Split { .. }))
    }

    /// Records a control entry. Must be called before the entry is activated.
    pub(crate) fn add_entry(&self, active: ActiveEntry) {
        self.entries.lock().insert(active.entry.index, Arc::new(active));
    }

    /// The offset at which a partition begins, if an entry lists it.
    #[must_use]
    pub fn start_offset(&self, partition: PartitionId) -> Option<Offset> {
        self.entries.lock().values().find_map(|active| active.entry.change.start_offsets().0.get(&partition).copied())
    }

    /// Waits until `index` is activated here, which may be later than on other nodes, and returns all activations.
    pub async fn wait_for(&self, index: ControlIndex) -> Arc<ActivationHistory> {
        let mut changes = self.history.subscribe();
        let known = changes.wait_for(|history| history.latest().index >= index).await;
        // `self` holds the sender, so the channel stays open.
        known.map_or_else(|_| self.history(), |history| Arc::clone(&history))
    }

    /// Waits for an activation or an amendment after `plan`.
    pub(crate) async fn wait_for_change(&self, plan: &Plan) {
        self.wait_for_revision(ControlIndex(plan.revision().0 + 1)).await;
    }

    /// Waits for an activation or an amendment at `index` or later.
    pub(crate) async fn wait_for_revision(&self, index: ControlIndex) {
        // `self` holds the sender, so the channel stays open.
        let _ = self.history.subscribe().wait_for(|history| history.latest().plan.revision() >= index).await;
    }

    /// Records an amendment, which changes only the metadata of the definitions.
    pub(crate) fn amend(&self, index: ControlIndex, text: &Arc<str>) {
        self.texts.lock().insert(index, Arc::clone(text));
        // A copy is amended, so that reads do not wait while the text is parsed.
        let mut history = ActivationHistory::clone(&self.history());
        history.amend(index, text);
        self.history.send_replace(Arc::new(history));
    }

    /// Records the activation of an entry at these offsets.
    pub(crate) fn activate(&self, index: ControlIndex, at: OffsetVector, plan: Arc<Plan>, text: impl Into<Arc<str>>) {
        self.texts.lock().insert(index, text.into());
        self.history.send_modify(|history| Arc::make_mut(history).activate(index, at, plan));
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;

    use super::*;

    #[tokio::test]
    async fn waiter_receives_activated_definitions() {
        let text = featuregrid_fixtures::DEFINITIONS;
        let plan = |index| Arc::new(definition::compile(text, "fraud.yaml", None, ControlIndex(index)).unwrap());
        let plans = Arc::new(PlanRegistry::new(plan(0), text));
        let before = plans.history();
        let asker = Arc::clone(&plans);
        #[expect(clippy::disallowed_methods, reason = "the test awaits it")]
        let asked = tokio::spawn(async move { asker.wait_for(ControlIndex(2)).await.latest().index });
        tokio::task::yield_now().await;
        plans.activate(ControlIndex(1), OffsetVector::default(), plan(1), "one");
        plans.activate(ControlIndex(2), OffsetVector::default(), plan(2), "two");
        assert_eq!(asked.await.unwrap(), ControlIndex(2));
        assert_eq!((before.latest().index, plans.latest().index), (ControlIndex(0), ControlIndex(2)));
        assert_eq!([0, 1, 2, 3].map(|index| plans.text(ControlIndex(index)).to_string()), [text, "one", "two", ""]);
    }
}
