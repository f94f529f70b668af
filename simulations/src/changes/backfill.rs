//! Changes the definitions. The product decides whether that needs a backfill.

use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest, SourceBackfill};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::compile_backfill;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};

use super::world::{DEFINITIONS, ORDERS, OrderWorld, reference_plan};
use crate::definitions::{DefinitionParts, plan_after};

/// The most offsets that a backfill reads in one step.
const STEP_OFFSETS_MAX: i64 = 300;

impl OrderWorld {
    pub(super) fn propose(&mut self, parts: &DefinitionParts) {
        self.run.note(format!("{parts:?}"));
        // After an erasure, the views of other entities read its records too (trace X8).
        let rebuilt = self.plan.views.iter().filter(|_| !self.plan.erasures.is_empty());
        let request = BackfillRequest {
            definitions: parts.select(DEFINITIONS).into(),
            sources: [(ORDERS, SourceBackfill::at(self.replicas[0].position(ORDERS).max))].into(),
            rebuild: rebuilt.map(|view| view.name.clone()).collect(),
            ..BackfillRequest::default()
        };
        let target = compile_backfill(&request, "changes.yaml", &self.plan, ControlIndex(self.plan.index.0 + 1));
        if target.unwrap_or_else(|errors| unreachable!("{errors}")).needs_backfill(&self.plan) {
            self.run.mark("backfills");
            let served = self.parts.select(DEFINITIONS);
            self.activate(ControlChange::backfill(FormatLevel::NEWEST, served, OffsetVector::default(), request));
        }
    }

    /// Returns whether the replicas can switch.
    pub(super) fn continue_backfill(&mut self) -> bool {
        let Some(backfill) = self.plan.backfill() else { return true };
        for replica in &mut self.replicas {
            replica.backfill(ORDERS, &self.segments, self.run.random.between(1, STEP_OFFSETS_MAX).unsigned_abs());
        }
        self.replicas.iter().all(|replica| backfill.is_complete(replica.positions()))
    }

    pub(super) fn switch(&mut self, parts: DefinitionParts) {
        let definitions = parts.select(DEFINITIONS);
        self.activate(match self.plan.backfill() {
            Some(_) => ControlChange::EndBackfill { definitions, end: BackfillEnd::Switched },
            None => ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() },
        });
        self.reference_plan = reference_plan(&parts);
        self.parts = parts;
        self.served.clear();
    }

    pub(super) fn activate(&mut self, change: ControlChange) {
        self.catch_up();
        self.plan =
            plan_after(Some(&self.plan), change, &ActivationPoint::furthest(self.replicas[0].positions().iter()));
        self.run.note(format!("{} is active", self.plan.index));
        self.replicas.iter_mut().for_each(|replica| replica.activate(&self.plan));
    }
}
