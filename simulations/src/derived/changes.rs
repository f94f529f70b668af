//! Plans and activates control entries: the changes of users, and repairs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::backfill::fills::outdated_views;
use featuregrid_actors::lookups::DueRepair;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest, SourceBackfill};
use featuregrid_protocol::control::{ActivationPoint, ControlChange, ControlEntry};
use featuregrid_protocol::definition::{compile_backfill, next_plan};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{self, OffsetVector};
use featuregrid_protocol::time::Timestamp;

use super::world::{DerivedCheck, DerivedWorld, partitions};

/// The optional parts of `derived.yaml`, and `swapped` if two columns of the payments have changed places.
#[derive(Clone, Debug, Default)]
pub(super) struct DefinitionParts(BTreeSet<&'static str>);

impl DefinitionParts {
    pub(super) fn has(&self, part: &str) -> bool {
        self.0.contains(part)
    }

    fn toggled(&self, part: &'static str) -> Self {
        Self(&self.0 ^ &BTreeSet::from([part]))
    }

    fn text(&self) -> String {
        let lines = include_str!("../definitions/derived.yaml").lines().filter_map(|line| {
            let (line, parts) = line.split_once(" # ").unwrap_or((line, ""));
            parts.split_whitespace().all(|part| self.has(part)).then(|| line.trim_end())
        });
        Vec::from_iter(lines).join("\n").replacen("[user, amount,", "[amount, user,", self.has("swapped").into())
    }
}

pub(super) struct SimControlLog {
    pub(super) history: Arc<ActivationHistory>,
    pub(super) served: DefinitionParts,
    /// Those of the last backfill.
    target: DefinitionParts,
    /// The point in the last decision, and its time.
    at: ActivationPoint,
    pub(super) activated: Timestamp,
}

impl SimControlLog {
    /// Most clusters get their derived sources later.
    pub(super) fn new(seed: u64) -> Self {
        let served = DefinitionParts(["enriched", "chained"].into_iter().filter(|_| seed % 4 == 3).collect());
        let genesis = ControlChange::genesis(FormatLevel::NEWEST, 1, OffsetVector::default(), served.text());
        let at = ActivationPoint::default();
        let history = Arc::new(ActivationHistory::new(plan_after(None, genesis, &at)));
        Self { history, target: served.clone(), served, at, activated: Timestamp::MIN }
    }
}

fn plan_after(previous: Option<&Plan>, change: ControlChange, at: &ActivationPoint) -> Arc<Plan> {
    let index = ControlIndex(previous.map_or(0, |plan| plan.index.0 + 1));
    let entry = ControlEntry { index, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
    Arc::new(next_plan(previous, &entry, FormatLevel::NEWEST, at).unwrap_or_else(|errors| unreachable!("{errors}")))
}

impl DerivedWorld {
    /// A change replaces a repair, but not another change.
    pub(super) fn change_definitions(&mut self) -> DerivedCheck {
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

    pub(super) fn require_derived_source(&mut self) -> DerivedCheck {
        if self.plan().loaded_derived().next().is_some() {
            return Ok(());
        }
        self.mark("added_sources");
        self.toggle("enriched")
    }

    pub(super) fn toggle(&mut self, part: &'static str) -> DerivedCheck {
        self.propose(self.control.served.toggled(part), BackfillRequest::default())
    }

    pub(super) fn due_repairs(&self) -> Vec<(SourceId, DueRepair)> {
        let due = |source| {
            let heads: BTreeMap<_, _> = partitions(source).map(|it| (it, self.head(it))).collect();
            Some((source, DueRepair::of(&self.control.history, source, &heads)?))
        };
        self.plan().derived_sources().into_iter().filter_map(due).collect()
    }

    /// Each source has its own pauses, so the second one of a chain may be repaired first.
    pub(super) fn begin_repair(&mut self) -> DerivedCheck {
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

    fn propose(&mut self, parts: DefinitionParts, mut request: BackfillRequest) -> DerivedCheck {
        let served = self.plan();
        let clock = |source| SourceBackfill::at(position::t_max(self.nodes[self.owner].positions(), source));
        request.sources = (0..served.sources.len() as u16).map(SourceId).map(|it| (it, clock(it))).collect();
        request.definitions = parts.text();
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
                self.control.served.text(),
                start_offsets,
                request,
            ))
        } else {
            self.control.served = parts;
            self.activate(ControlChange::Definitions { definitions: request.definitions, start_offsets })
        }
    }

    pub(super) fn switch(&mut self) -> DerivedCheck {
        self.mark("switches");
        self.control.served = self.control.target.clone();
        self.end_backfill(BackfillEnd::Switched)
    }

    pub(super) fn cancel_backfill(&mut self) -> DerivedCheck {
        self.end_backfill(BackfillEnd::Cancelled)
    }

    fn end_backfill(&mut self, end: BackfillEnd) -> DerivedCheck {
        self.note(&format!("{end:?}"));
        self.activate(ControlChange::EndBackfill { definitions: self.control.served.text(), end })
    }

    fn activate(&mut self, change: ControlChange) -> DerivedCheck {
        let SimControlLog { history, at, activated, .. } = &mut self.control;
        at.raise(&ActivationPoint::furthest(self.nodes.iter().flat_map(|node| node.positions())));
        *activated = self.now;
        let plan = plan_after(Some(&history.latest().plan), change, at);
        Arc::make_mut(history).activate(plan.index, at.offsets.clone(), Arc::clone(&plan));
        let at = history.latest().at.clone();
        let places: Vec<_> = at.0.iter().map(|(partition, next)| (plan.partition_name(*partition), next)).collect();
        self.note(&format!("{} is active at {places:?}", plan.index));
        if plan.loaded_derived().flat_map(partitions).any(|it| self.head(it).end > at.get(it)) {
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
