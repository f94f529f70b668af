//! Plans and activates control entries: the changes of users, and repairs.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::backfill::fills::outdated_views;
use featuregrid_actors::derived::DueRepair;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest, SourceBackfill};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::compile_backfill;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::position::{self, ActivationPoint, OffsetVector};
use featuregrid_protocol::time::Timestamp;

use super::world::{DerivedWorld, partitions};
use crate::definitions::{DefinitionParts, plan_after};
use crate::report::CheckResult;

/// With the part `swapped`, two columns of the payments have changed places.
fn text(parts: &DefinitionParts) -> String {
    let text = parts.select(include_str!("../definitions/derived.yaml"));
    text.replacen("[user, amount,", "[amount, user,", parts.has("swapped").into())
}

pub(super) struct SimControlLog {
    pub(super) history: Arc<ActivationHistory>,
    pub(super) served: DefinitionParts,
    /// The target definitions of the last backfill.
    target: DefinitionParts,
    /// The point in the last decision, and its time.
    at: ActivationPoint,
    pub(super) activated: Timestamp,
}

impl SimControlLog {
    /// Most clusters get their derived sources later.
    pub(super) fn new(seed: u64) -> Self {
        let served = DefinitionParts(["enriched", "chained"].into_iter().filter(|_| seed % 4 == 3).collect());
        let genesis = ControlChange::genesis(FormatLevel::NEWEST, 1, OffsetVector::default(), text(&served));
        let at = ActivationPoint::default();
        let history = Arc::new(ActivationHistory::new(plan_after(None, genesis, &at)));
        Self { history, target: served.clone(), served, at, activated: Timestamp::MIN }
    }
}

impl DerivedWorld {
    /// A change replaces a repair, but not another change.
    pub(super) fn change_definitions(&mut self) -> CheckResult {
        if self.plan().requested_backfill().is_some() {
            return Ok(());
        }
        let mut parts = self.control.served.clone();
        let mut request = BackfillRequest::default();
        match self.random.below(12) {
            0 | 1 => {
                // The producer changes its format at the offsets of the activation.
                self.catch_up(self.owner, &self.ends());
                self.mark("format_changes");
                parts = parts.toggled("swapped");
            }
            _ if !parts.has("enriched") => return self.require_derived_source(),
            2 | 3 => parts = parts.toggled("chained"),
            4 | 5 => parts = parts.toggled("largest"),
            6 | 7 => {
                self.mark("refills");
                request.fill.refill.insert("enriched".to_owned());
            }
            8 => request.rebuild.extend(self.random.pick(&["purchases", "by_user"]).map(|view| (*view).to_owned())),
            _ => parts = parts.toggled("owner"),
        }
        self.propose(parts, request)
    }

    pub(super) fn require_derived_source(&mut self) -> CheckResult {
        if self.plan().derivations().loaded_derived().next().is_some() {
            return Ok(());
        }
        self.mark("added_sources");
        self.toggle("enriched")
    }

    pub(super) fn toggle(&mut self, part: &'static str) -> CheckResult {
        self.propose(self.control.served.toggled(part), BackfillRequest::default())
    }

    pub(super) fn refill_all(&mut self) -> CheckResult {
        let plan = self.plan();
        let mut request = BackfillRequest::default();
        request.fill.refill =
            plan.derivations().derived_sources().iter().map(|id| plan.sources[*id].name.clone()).collect();
        self.propose(self.control.served.clone(), request)
    }

    pub(super) fn due_repairs(&self) -> Vec<(SourceId, DueRepair)> {
        let due = |source| {
            let heads: BTreeMap<_, _> = partitions(source).map(|it| (it, self.head(it))).collect();
            Some((source, DueRepair::of(&self.control.history, source, &heads)?))
        };
        self.plan().derivations().derived_sources().into_iter().filter_map(due).collect()
    }

    /// Each source has its own pauses, so the second one of a chain may be repaired first.
    pub(super) fn begin_repair(&mut self) -> CheckResult {
        let plan = self.plan();
        if plan.backfill().is_some() || self.is_slow(850) {
            return Ok(());
        }
        let all = self.due_repairs();
        let Some((source, due)) = self.random.pick(&all) else { return Ok(()) };
        let mut request = BackfillRequest { rebuild: due.views.clone(), ..BackfillRequest::default() };
        request.fill.repair.extend(plan.source(*source).map(|source| source.name.clone()));
        self.mark("repairs");
        self.propose(self.control.served.clone(), request)
    }

    fn propose(&mut self, parts: DefinitionParts, mut request: BackfillRequest) -> CheckResult {
        let served = self.plan();
        let clock = |source| SourceBackfill::at(position::t_max(self.nodes[self.owner].positions(), source));
        request.sources = served.sources.ids().map(|it| (it, clock(it))).collect();
        request.definitions = text(&parts).into();
        let target = loop {
            let target = compile_backfill(&request, "derived.yaml", &served, ControlIndex(served.index.0 + 1));
            let target = target.unwrap_or_else(|errors| unreachable!("{errors}"));
            let outdated = outdated_views(&served, &target, &request);
            if outdated.is_subset(&request.rebuild) {
                break target;
            }
            request.rebuild.extend(outdated);
        };
        self.note(&format!("{parts:?} with {:?} rebuilds {:?}", request.fill, request.rebuild));
        let start_offsets = OffsetVector::default();
        if target.needs_backfill(&served) {
            self.control.target = parts;
            self.activate(ControlChange::backfill(
                FormatLevel::NEWEST,
                text(&self.control.served),
                start_offsets,
                request,
            ))
        } else {
            self.control.served = parts;
            self.activate(ControlChange::Definitions { definitions: request.definitions.to_string(), start_offsets })
        }
    }

    pub(super) fn switch(&mut self) -> CheckResult {
        self.mark("switches");
        self.control.served = self.control.target.clone();
        self.end_backfill(BackfillEnd::Switched)
    }

    pub(super) fn cancel_backfill(&mut self) -> CheckResult {
        self.end_backfill(BackfillEnd::Cancelled)
    }

    fn end_backfill(&mut self, end: BackfillEnd) -> CheckResult {
        self.note(&format!("{end:?}"));
        self.activate(ControlChange::EndBackfill { definitions: text(&self.control.served), end })
    }

    fn activate(&mut self, change: ControlChange) -> CheckResult {
        let SimControlLog { history, at, activated, .. } = &mut self.control;
        at.raise(&ActivationPoint::furthest(self.nodes.iter().flat_map(|node| node.positions())));
        *activated = self.now;
        let plan = plan_after(Some(&history.latest().plan), change, at);
        Arc::make_mut(history).activate(plan.index, at.offsets.clone(), Arc::clone(&plan));
        let at = history.latest().at.clone();
        let places: Vec<_> =
            at.0.iter().map(|(partition, next)| (plan.sources.partition_name(*partition), next)).collect();
        self.note(&format!("{} is active at {places:?}", plan.index));
        if plan.derivations().loaded_derived().flat_map(partitions).any(|it| self.head(it).end > at.get(it)) {
            self.mark("segments_beyond_activations");
        }
        for node in &mut self.nodes {
            node.loaders.clear();
            if !node.shard.switch(Arc::clone(&plan), &at).is_empty() {
                return Err(self.violation("no_rows_lost", format!("a range cannot switch to {}", plan.index)));
            }
        }
        Ok(())
    }
}
