//! The changes of the definitions, and the backfills that carry them out.

use std::sync::Arc;

use featuregrid_actors::backfill::BackfillStretch;
use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::{self, ActivationPoint, OffsetVector};
use featuregrid_protocol::time::Span;

use super::world::{ReplacementWorld, only_range};
use crate::definitions::plan_after;
use crate::report::CheckResult;

/// The keys of the source that change.
#[derive(Clone, Copy)]
pub(super) struct SourceSettings {
    event_timestamp: &'static str,
    pub(super) dedup_window: Span,
}

impl SourceSettings {
    pub(super) const FIRST: Self = Self { event_timestamp: "a", dedup_window: Span::seconds(100) };

    fn text(self) -> String {
        let Self { event_timestamp, dedup_window } = self;
        format!(
            "project: simulated
entities: {{ event: {{ join_keys: [key] }} }}
sources:
  events:
    kafka: {{ topic: events }}
    format: json
    fields: {{ key: key }}
    event_id: id
    event_timestamp: {event_timestamp}
    allowed_lateness: 20s
    dedup_window: {dedup_window}
feature_views:
  counted: {{ entity: event, source: events, missing: empty, features: {{ n: {{ count: true, window: lifetime }} }} }}
"
        )
    }

    pub(super) fn genesis(self) -> Arc<Plan> {
        let genesis = ControlChange::genesis(FormatLevel::NEWEST, 1, OffsetVector::default(), self.text());
        plan_after(None, genesis, &ActivationPoint::default())
    }
}

impl ReplacementWorld {
    /// Lets the other time of the events count. This also replaces a running backfill.
    pub(super) fn replace(&mut self) -> CheckResult {
        self.note("replacements");
        let event_timestamp = if self.served.event_timestamp == "a" { "b" } else { "a" };
        let successor = PartitionId(0).in_source(SourceId(self.plan().sources.len() as u16));
        let ends = OffsetVector([(successor, self.log_end())].into());
        let request = BackfillRequest { replace: ["events".to_owned()].into(), ends, ..BackfillRequest::default() };
        self.begin_backfill(SourceSettings { event_timestamp, ..self.served }, request)
    }

    pub(super) fn rebuild(&mut self) -> CheckResult {
        self.note("rebuilds");
        let request = BackfillRequest { rebuild: ["counted".to_owned()].into(), ..BackfillRequest::default() };
        self.begin_backfill(self.served, request)
    }

    /// The compiler must refuse this, because a later backfill would count the earlier retries (trace M8).
    pub(super) fn shorten_memory_of_ids(&mut self) -> CheckResult {
        let shorter = SourceSettings { dedup_window: Span::seconds(20), ..self.served };
        if DefinitionSet::of_text(shorter.text(), "").plan_after(&self.plan(), FormatLevel::NEWEST).is_err() {
            self.note("refusals");
            return Ok(());
        }
        self.served = shorter;
        self.activate(ControlChange::Definitions {
            definitions: shorter.text(),
            start_offsets: OffsetVector::default(),
        })
    }

    fn begin_backfill(&mut self, target: SourceSettings, request: BackfillRequest) -> CheckResult {
        self.target = target;
        let request = BackfillRequest { definitions: target.text().into(), ..request };
        self.activate(ControlChange::backfill(
            FormatLevel::NEWEST,
            self.served.text(),
            OffsetVector::default(),
            request,
        ))
    }

    pub(super) fn cancel(&mut self) -> CheckResult {
        if self.plan().backfill().is_none() {
            return Ok(());
        }
        self.note("cancellations");
        self.activate(ControlChange::EndBackfill { definitions: self.served.text(), end: BackfillEnd::Cancelled })
    }

    /// Reads the past as far as each node can, and switches when both are complete.
    pub(super) fn continue_backfill(&mut self) -> CheckResult {
        let plan = self.plan();
        let Some(backfill) = plan.backfill() else { return Ok(()) };
        for node in 0..self.shards.len() {
            for partition in backfill.partitions.keys() {
                self.read_past(node, backfill, *partition);
            }
        }

        let mut all = (0..self.shards.len()).map(|node| self.positions(node));
        if !all.all(|it| backfill.is_complete(it) && position::offsets(it).covers(&backfill.request.ends)) {
            return Ok(());
        }
        self.note("switches");
        self.served = self.target;
        self.activate(ControlChange::EndBackfill { definitions: self.served.text(), end: BackfillEnd::Switched })
    }

    fn read_past(&mut self, node: usize, backfill: &BackfillPlan, partition: PartitionId) {
        let positions = [(only_range(), self.positions(node).clone())].into();
        let Some(stretch) = BackfillStretch::next(&self.history, partition, &positions) else { return };
        let mut decoder = stretch.decoder(&self.history, backfill, 0);
        self.records(decoder.next_offset()..stretch.until).for_each(|record| _ = decoder.records.record(&record));
        decoder.records.advance_to(stretch.until);

        let shard = &mut self.shards[node];
        shard.apply(&decoder.frame(), &shard.ranges().collect());
    }

    fn activate(&mut self, change: ControlChange) -> CheckResult {
        let reached = ActivationPoint::furthest((0..self.shards.len()).flat_map(|node| self.positions(node)));
        self.at.raise(&reached);
        let plan = plan_after(Some(&self.plan()), change, &self.at);
        Arc::make_mut(&mut self.history).activate(plan.index, self.at.offsets.clone(), Arc::clone(&plan));

        if self.shards.iter_mut().any(|shard| !shard.switch(Arc::clone(&plan), &self.at.offsets).is_empty()) {
            return Err(self.violation("no_rows_lost", format!("a range cannot switch to {}", plan.index)));
        }
        Ok(())
    }
}
