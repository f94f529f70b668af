//! Starts repairs of derived sources (`docs/internals/protocols.md`, section L, rule R11), which enrich the events of a
//! *parent* source with looked-up values and store them in a *derived log*.
//!
//! A lookup that could not be made exactly for its event's time, for example after an outage, is stored with a *mark*.
//! A repair is an automatic backfill that recomputes such lookups. Only the coordinator, the owner of the first range,
//! starts one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::derived::{DueRepair, RepairEnd, RepairSchedule};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_actors::tables::LoadError;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::tasks::TaskKind;
use featuregrid_object_store::read::try_list;
use featuregrid_protocol::backfill::{BackfillEnd, FillRequest};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use super::DerivedSources;
use crate::cluster::ownership::ApplyError;
use crate::planning::{ChangePlanner, ChangeRequest, PlannedChange};
use crate::services::DEFAULT_ACTIVATION;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

type DueRepairs = BTreeMap<SourceId, DueRepair>;

struct RepairTask<'a> {
    node: &'a DerivedSources,
    schedule: RepairSchedule,
    /// The sources that need a repair.
    marked: BTreeMap<SourceId, MarkedSource>,
}

#[derive(Default)]
struct MarkedSource {
    /// The parent's end offsets when the marks were found. The repair waits until the derived log reaches them, because
    /// it would otherwise miss most of a backlog.
    backlog: Option<OffsetVector>,
    /// Why the last attempt has failed permanently.
    failure: Option<String>,
}

struct RepairError {
    end: RepairEnd,
    error: ClassifiedError,
}

pub(super) async fn run(node: Arc<DerivedSources>) {
    let schedule = RepairSchedule::new(node.repair_pause, node.repairs_per_day);
    let mut task = RepairTask { node: &node, schedule, marked: BTreeMap::new() };
    loop {
        clock::next_tick(CHECK_INTERVAL).await;
        task.check().await;
    }
}

impl RepairTask<'_> {
    /// Runs a repair if one is due and the schedule allows it.
    async fn check(&mut self) {
        let history = self.node.services.plans.history();
        let served = &history.latest().plan;
        let due = self.find_due(&history);
        if !due.is_empty() && self.schedule.budget.is_behind(&history) {
            return self.restore_budget(&history).await;
        }

        let began = clock::monotonic();
        self.schedule.note_erasure(began, self.node.erasures.needs_rewrite());
        let selected = self.schedule.select(began, due.clone());
        for source in served.derivations().derived_sources() {
            let waiting = due.get(&source).filter(|_| !selected.contains_key(&source));
            self.report(served, source, waiting);
        }
        if selected.is_empty() {
            return;
        }

        let (end, failure) = match self.repair(served, &selected).await {
            Ok(()) => (RepairEnd::Switched, None),
            Err(RepairError { end, error }) if error.is_permanent() => {
                tracing::warn!(sources = ?names(served, &selected), %error, "the repair failed, so approximate lookups remain and are still flagged");
                (end, Some(error.to_string()))
            }
            Err(RepairError { end, error }) => {
                tracing::info!(sources = ?names(served, &selected), %error, "the repair will be retried");
                (end, None)
            }
        };
        self.schedule.note(began, clock::monotonic(), &selected, end);
        for source in selected.into_keys() {
            self.marked.insert(source, MarkedSource { backlog: None, failure: failure.clone() });
            self.report(served, source, None);
        }
    }

    /// The sources that this node should repair, and whose loaders have caught up.
    fn find_due(&mut self, history: &ActivationHistory) -> DueRepairs {
        let Self { node, marked, .. } = self;
        let services = &node.services;
        let served = &history.latest().plan;
        // No other backfill may be running, and the node must have caught up with the log after its start.
        let may_repair =
            services.is_coordinator() && served.backfill().is_none() && services.progress.rebuild.has_ended();

        let mut all = DueRepairs::new();
        for source in served.derivations().derived_sources() {
            // `heads` describes the last segment of each partition of the derived log, and shows whether marks remain.
            let due = if may_repair { DueRepair::of(history, source, &node.heads(source)) } else { None };
            let Some(due) = due else {
                marked.remove(&source);
                continue;
            };

            // `with_derived_ends` assigns each derived partition the end offset of its parent's partition.
            let parent_ends = || served.derivations().with_derived_ends(services.progress.log_ends());
            let backlog = marked.entry(source).or_default().backlog.get_or_insert_with(parent_ends);
            if node.log_ends(source).0.iter().all(|(partition, end)| *end >= backlog.get(*partition)) {
                all.insert(source, due);
            }
        }
        all
    }

    /// Charges the repairs of earlier coordinators, unless the store does not answer.
    async fn restore_budget(&mut self, history: &ActivationHistory) {
        let Some(listed) = try_list(&*self.node.services.objects, ObjectPrefix::Control).await else { return };
        let ages = BTreeMap::from_iter(listed.into_iter().map(|object| (object.key, object.age)));
        let age_of = |index| ages.get(&ObjectKey::Control(index)).copied();
        self.schedule.budget.catch_up(history, clock::monotonic(), age_of);
    }

    /// Sets or clears the warning of `featuregrid tables`: the last failure, and the delay of a `waiting` repair.
    fn report(&self, served: &Plan, source: SourceId, waiting: Option<&DueRepair>) {
        let failure = self.marked.get(&source).and_then(|marked| marked.failure.clone());
        let delay = waiting.and_then(|due| self.schedule.delay(clock::monotonic(), source, due));
        let delay = delay.filter(|delay| delay.is_notable()).map(|delay| delay.to_string());

        let reasons = Vec::from_iter(failure.into_iter().chain(delay));
        let outcome = (!reasons.is_empty()).then(|| Err(LoadError::Refused(reasons.join("; ").into())));
        self.node.report(&served.sources[source].name, TaskKind::Repairs, outcome);
    }

    /// Plans and activates the backfill of a repair, and waits until it has ended.
    async fn repair(&mut self, served: &Arc<Plan>, selected: &DueRepairs) -> Result<(), RepairError> {
        let services = &self.node.services;
        let planned = plan_for_possible_views(self.node, served, selected).await.map_err(|error| {
            let end = if error.is_permanent() { RepairEnd::Refused } else { RepairEnd::Postponed };
            RepairError { end, error }
        })?;

        let begun =
            services.activate(&planned.change, served.revision(), DEFAULT_ACTIVATION).await.map_err(|error| {
                let end = match error {
                    ApplyError::Timeout(_) => RepairEnd::Interrupted,
                    ApplyError::Refused(_) | ApplyError::Superseded | ApplyError::Ended => RepairEnd::Postponed,
                };
                RepairError { end, error: ClassifiedError::unavailable(error) }
            })?;
        let index = begun.index;
        self.schedule.budget.note_own(index);
        tracing::info!(sources = ?names(served, selected), %index, "a repair is replacing approximate lookups");

        // The next entry in the control log ends the backfill.
        let history = services.plans.wait_for(ControlIndex(index.0 + 1)).await;
        let next_entry = history
            .iter()
            .find(|activation| activation.index > index)
            .and_then(|activation| services.plans.entry(activation.index));
        outcome_of(next_entry.as_ref().map(|active| &active.entry.change)).map_err(|error| {
            let end = if error.is_permanent() { RepairEnd::Failed } else { RepairEnd::Interrupted };
            RepairError { end, error }
        })
    }
}

fn names(served: &Plan, selected: &DueRepairs) -> BTreeSet<String> {
    selected.keys().map(|source| served.sources[*source].name.clone()).collect()
}

/// Plans a repair of all views of the `selected` sources. If that is refused, plans one for the views that can be
/// repaired.
async fn plan_for_possible_views(
    node: &DerivedSources,
    served: &Arc<Plan>,
    selected: &DueRepairs,
) -> Result<PlannedChange, ClassifiedError> {
    let views = BTreeSet::from_iter(selected.values().flat_map(|due| &due.views).cloned());
    let refusal = match plan(node, served, selected, views.clone()).await {
        Err(error) if error.is_permanent() && views.len() > 1 => error,
        outcome => return outcome,
    };

    // The stored events may not reach back far enough to rebuild every view, so try each view alone.
    let mut possible = BTreeSet::new();
    for view in views {
        let is_possible = plan(node, served, selected, [view.clone()].into()).await.is_ok();
        if is_possible {
            possible.insert(view);
        }
    }
    if possible.is_empty() { Err(refusal) } else { plan(node, served, selected, possible).await }
}

/// The outcome of a repair, given the next change in the control log.
fn outcome_of(next_change: Option<&ControlChange>) -> Result<(), ClassifiedError> {
    match next_change {
        Some(ControlChange::EndBackfill { end, .. }) => match end {
            BackfillEnd::Switched => Ok(()),
            BackfillEnd::Cancelled => Err(ClassifiedError::refused("it was cancelled")),
            BackfillEnd::Failed(why) => Err(ClassifiedError::refused(why)),
        },
        _ => Err(ClassifiedError::unavailable("another change has replaced it")),
    }
}

/// Plans a backfill that leaves the definitions unchanged, repairs `selected`, and recomputes the views in `rebuild`.
async fn plan(
    node: &DerivedSources,
    served: &Arc<Plan>,
    selected: &DueRepairs,
    rebuild: BTreeSet<String>,
) -> Result<PlannedChange, ClassifiedError> {
    let request = ChangeRequest {
        definitions: DefinitionSet::of_text(&*node.services.plans.text(served.index), ""),
        rebuild,
        fill: FillRequest { repair: names(served, selected), ..FillRequest::default() },
        ..ChangeRequest::default()
    };
    ChangePlanner::new(&node.services).plan(Arc::clone(served), &request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_or_failed_repair_is_permanent_and_a_replaced_one_is_retried() {
        let ended = |end| outcome_of(Some(&ControlChange::EndBackfill { definitions: String::new(), end }));

        assert_eq!(ended(BackfillEnd::Switched), Ok(()));
        assert!(ended(BackfillEnd::Cancelled).unwrap_err().is_permanent());
        assert_eq!(ended(BackfillEnd::Failed("a gap".into())), Err(ClassifiedError::refused("a gap")));
        assert!(!outcome_of(None).unwrap_err().is_permanent());
    }
}
