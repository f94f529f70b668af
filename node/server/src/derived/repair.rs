//! Starts repairs of derived sources (`docs/internals/protocols.md`, section L, rule R11), which enrich the events of a
//! *parent* source with looked-up values and store them in a *derived log*.
//!
//! A lookup that could not be made exactly for its event's time, for example after an outage, is stored with a *mark*.
//! A repair is an automatic backfill that recomputes such lookups. Only the coordinator, the owner of the first range,
//! starts one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::derived::{DueRepair, RepairSchedule};
use featuregrid_actors::tables::LoadError;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::tasks::TaskKind;
use featuregrid_protocol::backfill::{BackfillEnd, FillRequest};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use super::DerivedSources;
use crate::planning::{ChangePlanner, ChangeRequest, PlannedChange};
use crate::services::DEFAULT_ACTIVATION;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

struct SourceRepairs {
    /// Decides when the next repair may begin.
    schedule: RepairSchedule,
    /// The parent's end offsets when the marks were found. The repair waits until the derived log reaches them, because
    /// it would otherwise miss most of a backlog.
    backlog: Option<OffsetVector>,
}

pub(super) async fn run(node: Arc<DerivedSources>) {
    let mut all: BTreeMap<SourceId, SourceRepairs> = BTreeMap::new();
    loop {
        clock::next_tick(CHECK_INTERVAL).await;
        for source in node.services.plans.latest().derivations().derived_sources() {
            let new = || SourceRepairs { schedule: RepairSchedule::new(node.repair_pause), backlog: None };
            all.entry(source).or_insert_with(new).check(&node, source).await;
        }
    }
}

impl SourceRepairs {
    /// Runs a repair of `source` if one is due and the schedule allows it.
    async fn check(&mut self, node: &DerivedSources, source: SourceId) {
        let services = &node.services;
        let history = services.plans.history();
        let served = &history.latest().plan;
        let name = &served.sources[source].name;

        // No other backfill may be running, and the node must have caught up with the log after its start.
        let may_repair =
            services.is_coordinator() && served.backfill().is_none() && services.progress.rebuild.has_ended();
        // `heads` describes the last segment of each partition of the derived log, and shows whether marks remain.
        let due = if may_repair { DueRepair::of(&history, source, &node.heads(source)) } else { None };
        let Some(due) = due else {
            self.backlog = None;
            // Reporting `None` clears any failure that `featuregrid tables` shows for an earlier repair.
            return node.report(name, TaskKind::Repairs, None);
        };

        // `with_derived_ends` assigns each derived partition the end offset of its parent's partition.
        let backlog =
            self.backlog.get_or_insert_with(|| served.derivations().with_derived_ends(services.progress.log_ends()));
        let has_caught_up = node.log_ends(source).0.iter().all(|(partition, end)| *end >= backlog.get(*partition));
        let began = clock::monotonic();
        if !has_caught_up || !self.schedule.allows(began, &due) {
            return;
        }

        self.backlog = None;
        // A success or a permanent failure is reported and noted in the schedule, which delays the next repair. A
        // transient error is not noted, so that a later check can try again without that delay.
        let failure = match repair(node, served, name, &due).await {
            Ok(()) => None,
            Err(error) if error.is_permanent() => Some(error.to_string()),
            Err(error) => return tracing::info!(source = name, %error, "the repair is tried again"),
        };
        if let Some(why) = &failure {
            tracing::warn!(source = name, why, "approximate lookups stay, with their flags");
        }
        node.report(name, TaskKind::Repairs, failure.map(|why| Err(LoadError::Refused(why.into()))));
        self.schedule.note(began, clock::monotonic(), &due);
    }
}

/// Plans and activates the backfill of a repair, and waits until it has ended.
async fn repair(
    node: &DerivedSources,
    served: &Arc<Plan>,
    source: &str,
    due: &DueRepair,
) -> Result<(), ClassifiedError> {
    let services = &node.services;
    let planned = plan_for_possible_views(node, served, source, due).await;
    let begun = services.activate(&planned?.change, served.revision(), DEFAULT_ACTIVATION).await;
    let index = begun.map_err(ClassifiedError::unavailable)?.index;
    tracing::info!(source, %index, "a repair replaces approximate lookups");

    // The next entry in the control log ends the backfill.
    let history = services.plans.wait_for(ControlIndex(index.0 + 1)).await;
    let next_entry = history
        .iter()
        .find(|activation| activation.index > index)
        .and_then(|activation| services.plans.entry(activation.index));
    outcome_of(next_entry.as_ref().map(|active| &active.entry.change))
}

/// Plans a repair of all views of `due`. If that is refused, plans one for the views that can be repaired.
async fn plan_for_possible_views(
    node: &DerivedSources,
    served: &Arc<Plan>,
    source: &str,
    due: &DueRepair,
) -> Result<PlannedChange, ClassifiedError> {
    let refusal = match plan(node, served, source, due.views.clone()).await {
        Err(error) if error.is_permanent() && due.views.len() > 1 => error,
        outcome => return outcome,
    };

    // The stored events may not reach back far enough to rebuild every view, so try each view alone.
    let mut possible = BTreeSet::new();
    for view in &due.views {
        let is_possible = plan(node, served, source, [view.clone()].into()).await.is_ok();
        if is_possible {
            possible.insert(view.clone());
        }
    }
    if possible.is_empty() { Err(refusal) } else { plan(node, served, source, possible).await }
}

/// The outcome of a repair, given the next change in the control log. A transient error causes a prompt retry.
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

/// Plans a backfill that leaves the definitions unchanged, repairs `source`, and recomputes the views in `rebuild`.
async fn plan(
    node: &DerivedSources,
    served: &Arc<Plan>,
    source: &str,
    rebuild: BTreeSet<String>,
) -> Result<PlannedChange, ClassifiedError> {
    let request = ChangeRequest {
        definitions: DefinitionSet::of_text(&*node.services.plans.text(served.index), ""),
        rebuild,
        fill: FillRequest { repair: [source.to_owned()].into(), ..FillRequest::default() },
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
