//! The plan after each control entry. Nodes, tools and the simulator all follow the control log through it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::compile::prepared_id;
use crate::backfill::{BackfillEnd, BackfillRequest, PartitionBackfill};
use crate::control::{ActivationPoint, ControlChange, ControlEntry};
use crate::diagnostics::errors::DefinitionErrors;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::plan::{BackfillPlan, EarlierTimeRules, FeaturePlan, Plan, SourcePast, SourcePlan, ViewBackfill, ViewPlan};

const FILE: &str = "definitions of the cluster";

/// The plan from `entry` on, which was activated at `at` and `level`.
///
/// # Errors
/// Its text does not compile, although the node that proposed it has checked that.
pub fn next_plan(
    previous: Option<&Plan>,
    entry: &ControlEntry,
    level: FormatLevel,
    at: &ActivationPoint,
) -> Result<Plan, DefinitionErrors> {
    let index = entry.index;
    let mut plan = match (&entry.change, previous) {
        (ControlChange::Backfill { request, .. }, Some(served)) => begin(served, request, index, level, at)?,
        (ControlChange::EndBackfill { end, .. }, Some(served)) => match served.backfill() {
            Some(backfill) if *end == BackfillEnd::Switched => switch(served, backfill, index, at),
            _ => Plan { index, backfills: served.backfills.after_end(false), ..served.clone() },
        },
        (change, _) => super::compile(change.definitions(), FILE, previous, index)?,
    };
    if let ControlChange::TruncatedGenesis { newest_deleted, .. } = &entry.change {
        for (id, source) in (0..).map(SourceId).zip(&mut plan.sources) {
            source.past.newest_deleted = newest_deleted.get(&id).copied().unwrap_or(source.past.newest_deleted);
        }
        plan.cover_from_start();
    }
    for (source, before) in plan.sources.iter_mut().zip(previous.iter().flat_map(|plan| &plan.sources)) {
        let spans = |source: &SourcePlan| (source.lateness_horizon(), source.id_retention());
        if spans(source) != spans(before) {
            let (lateness_horizon, id_retention) = spans(before);
            let maxima = at.maxima.clone();
            source.past.earlier_rules.push(EarlierTimeRules { lateness_horizon, id_retention, maxima });
        }
    }
    Ok(plan.activated_at(level, at))
}

/// The served plan with prepared views, and with the new sources that they need.
fn begin(
    served: &Plan,
    request: &BackfillRequest,
    index: ControlIndex,
    level: FormatLevel,
    at: &ActivationPoint,
) -> Result<Plan, DefinitionErrors> {
    let mut target = super::compile_backfill(request, FILE, served, index)?;
    target.sources.iter_mut().for_each(|source| source.level = level);
    let is_read = |partition: &PartitionId| {
        target.views.iter().any(|view| view.source == partition.source() && view.is_backfilled_at(index))
    };
    let unlisted = at.offsets.0.keys().map(|partition| (*partition, PartitionBackfill::from_offset(0)));
    let mut partitions: BTreeMap<_, _> = unlisted.chain(request.partitions.clone()).collect();
    partitions.retain(|partition, _| is_read(partition));
    let views = target.views.iter().filter(|view| view.is_backfilled_at(index));
    let views = views.map(|view| prepared(view, index, &partitions)).collect();
    partitions.retain(|partition, it| partition.is_import() || it.start.next < at.offsets.get(*partition));

    let mut plan = Plan { index, backfills: served.backfills.after_end(false), ..served.clone() };
    let pending = |source: &SourcePlan| SourcePlan {
        past: SourcePast { is_pending: true, ..source.past.clone() },
        ..source.clone()
    };
    plan.sources.extend(target.sources.iter().skip(served.sources.len()).map(pending));
    plan.backfills.count += 1;
    plan.backfills.running = Some(Arc::new(BackfillPlan {
        index,
        number: plan.backfills.count,
        at: at.clone(),
        request: request.clone(),
        target,
        views,
        first_view: plan.views.len(),
        partitions,
    }));
    Ok(plan)
}

/// The hidden view for the ladders of `view` that begin at entry `index`.
fn prepared(view: &ViewPlan, index: ControlIndex, partitions: &BTreeMap<PartitionId, PartitionBackfill>) -> ViewPlan {
    let id = prepared_id(view.id, index);
    // New ladders follow the existing ones.
    let existing = view.ladders.iter().take_while(|ladder| ladder.columns.iter().any(|it| it.since < index)).count();
    let moved =
        |feature: &FeaturePlan| Some(FeaturePlan { ladder: feature.ladder.checked_sub(existing)?, ..feature.clone() });
    let own = partitions.iter().filter(|(partition, _)| partition.source() == view.source);
    let intervals = own.map(|(partition, it)| (*partition, it.start.next..Offset::MAX)).collect();
    ViewPlan {
        id,
        ladders: view.ladders[existing..].to_vec(),
        features: view.features.iter().filter_map(moved).collect(),
        derived: Vec::new(),
        backfilled: Some(ViewBackfill { since: index, ids: id, intervals }),
        ..view.clone()
    }
}

/// The target of the backfill as entry `index`.
fn switch(served: &Plan, backfill: &BackfillPlan, index: ControlIndex, at: &ActivationPoint) -> Plan {
    let mut plan = Plan { index, backfills: served.backfills.after_end(true), ..backfill.target.clone() };
    // A new sink sends nothing for the events before the switch (trace G8).
    for sink in plan.sinks.iter_mut().filter(|sink| sink.since == backfill.index) {
        Arc::make_mut(sink).since = index;
    }
    for view in &mut plan.views {
        let prepared = backfill.views.iter().find(|prepared| prepared.name == view.name);
        let (Some(own), Some(read)) = (&mut view.backfilled, prepared.and_then(|it| it.backfilled.as_ref())) else {
            continue;
        };
        own.intervals.extend(read.intervals.iter().map(|(of, read)| (*of, read.start..at.offsets.get(*of))));
    }
    plan
}
