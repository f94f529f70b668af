//! The `Apply` and `GetDefinitions` calls. New definitions are validated here and activated by the ownership task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::control::PlanActivation;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::codec;
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{CoverageStart, Plan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;

use super::service::event_micros;
use crate::changes::{ChangePlanner, ChangeRequest, PlannedChange};
use crate::cluster::ownership::AppliedDefinitions;
use crate::node::Node;
use crate::services::ACTIVATION_TIMEOUT;

const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn apply(
    node: &Node,
    request: v1::ApplyRequest,
    deadline: Option<Instant>,
) -> Result<v1::ApplyResponse, ClassifiedError> {
    let waited = tokio::time::timeout(LOG_TIMEOUT, node.progress.rebuild.begun()).await;
    waited.map_err(|_| {
        ClassifiedError::unavailable("the node has started without its brokers; try again when they answer")
    })?;
    let v1::ApplyRequest { definitions: text, file, backfill, dry_run, rebuild, allow_gap, cancel } = request;
    let served = node.plans.latest();
    let served_text = node.plans.text(served.index);
    if cancel {
        served.backfill().ok_or_else(|| ClassifiedError::refused("no backfill is running"))?;
        let change = ControlChange::EndBackfill { definitions: served_text.to_string(), end: BackfillEnd::Cancelled };
        let planned = PlannedChange::new(Arc::clone(&served), Plan::clone(&served), change);
        return carry_out(node, planned, false, deadline).await;
    }
    if !backfill && (allow_gap || !rebuild.is_empty()) {
        return Err(ClassifiedError::invalid("`rebuild` and `allow_gap` need `backfill`"));
    }
    let request = ChangeRequest { text, file, rebuild: rebuild.into_iter().collect(), allow_gap, import: None };
    let is_served = *served_text == *request.text && request.rebuild.is_empty();
    // A repeated deployment neither pauses ingest nor begins its backfill again.
    match served.backfill() {
        Some(running)
            if running.request.definitions == request.text
                && request.rebuild.is_subset(&running.request.rebuild)
                && (backfill || is_served) =>
        {
            return Ok(v1::ApplyResponse { backfills: true, ..in_force(node, &served, &running.target) });
        }
        None if is_served => return Ok(in_force(node, &served, &served)),
        _ => {}
    }
    if backfill {
        let planned = ChangePlanner::new(&node.services).plan(served, &request).await?;
        return carry_out(node, planned, dry_run, deadline).await;
    }
    let target = definition::compile_change(&request.text, &request.file, &served, node.plans.format_level())?;
    let change = ControlChange::Definitions { definitions: request.text, start_offsets: OffsetVector::default() };
    carry_out(node, PlannedChange::new(served, target, change), dry_run, deadline).await
}

/// Activates a change, unless this is a dry run, and describes it.
pub(super) async fn carry_out(
    node: &Node,
    PlannedChange { served, target, change, mut warnings, mut losses }: PlannedChange,
    dry_run: bool,
    deadline: Option<Instant>,
) -> Result<v1::ApplyResponse, ClassifiedError> {
    let backfills = change.starts_backfill();
    if let Some(source) = served.running_import().filter(|_| !matches!(change, ControlChange::EndBackfill { .. })) {
        losses.push(format!(
            "this change cancels the running import of `{}`, so its events do not count; wait until it has ended (`featuregrid status`), or repeat the import afterwards",
            source.name
        ));
    }
    let needs_confirmation = !losses.is_empty();
    warnings.extend(definition::side_effects(&served, &target));
    warnings.extend(losses);
    let response = v1::ApplyResponse { backfills, warnings, needs_confirmation, ..in_force(node, &served, &target) };
    if dry_run {
        return Ok(response);
    }
    let deadline = deadline.unwrap_or_else(|| Instant::now() + ACTIVATION_TIMEOUT);
    let AppliedDefinitions { index, at, paused } = node.activate(&change, served.index, deadline).await?;
    Ok(v1::ApplyResponse { control_index: index.0, at: offsets(node, &at), paused_micros: paused.0, ..response })
}

/// The version that is served, and the changes from there to `target`.
pub(super) fn in_force(node: &Node, served: &Plan, target: &Plan) -> v1::ApplyResponse {
    let history = node.plans.history();
    let changes = if target == served { Vec::new() } else { definition::changes(served, target) };
    v1::ApplyResponse {
        control_index: served.index.0,
        at: history.iter().rfind(|it| it.index == served.index).map(|it| offsets(node, &it.at)).unwrap_or_default(),
        changes: changes.iter().map(Into::into).collect(),
        partial_features: partial_features(target),
        ..v1::ApplyResponse::default()
    }
}

/// `GetBackfill` has the whole reason of a failure, for those who may see it.
fn without_quotation(mut entry: ControlEntry) -> ControlEntry {
    if let ControlChange::EndBackfill { end: BackfillEnd::Failed(why), .. } = &mut entry.change {
        *why = why.to_string().into();
    }
    entry
}

/// Every version, oldest first.
pub(super) fn definitions(node: &Node) -> v1::GetDefinitionsResponse {
    let stored = |it: &PlanActivation| node.plans.entry(it.index);
    let version = |it: &PlanActivation| v1::Definitions {
        entry: stored(it).and_then(|it| codec::encode(&without_quotation(it.entry.clone())).ok()).unwrap_or_default(),
        decision: stored(it).and_then(|it| codec::encode(&it.decision).ok()).unwrap_or_default(),
        control_index: it.index.0,
        text: node.plans.text(it.index).to_string(),
        at: offsets(node, &it.at),
        coverage: it.plan.coverage.iter().map(|start| coverage(&it.plan, start)).collect(),
    };
    v1::GetDefinitionsResponse {
        versions: node.plans.history().iter().map(version).collect(),
        format_level: node.plans.format_level().0,
    }
}

fn coverage(plan: &Plan, start: &CoverageStart) -> v1::CoverageStart {
    v1::CoverageStart {
        control_index: start.since.0,
        source: plan.source(start.source).map_or_else(String::new, |source| source.name.clone()),
        newest_missing_micros: event_micros(start.newest_missing),
    }
}

/// The features that have partial coverage if they are read now.
pub(super) fn partial_features(plan: &Plan) -> Vec<v1::PartialFeature> {
    let now = clock::wall();
    let features = plan.views.iter().flat_map(|view| view.features.iter().map(move |feature| (view, feature)));
    let partial = features.filter_map(|(view, feature)| {
        let whole_from = plan.whole_from(view, feature);
        (now < whole_from).then(|| v1::PartialFeature {
            view: view.name.clone(),
            feature: feature.name.clone(),
            whole_from_micros: (whole_from < Timestamp::MAX).then_some(whole_from.0),
        })
    });
    partial.collect()
}

/// The activation offset of each partition.
pub(super) fn offsets(node: &Node, at: &OffsetVector) -> Vec<v1::ActivationOffset> {
    let plan = node.plans.latest();
    let offset = |partition: PartitionId| v1::ActivationOffset {
        source: plan.source(partition.source()).map_or_else(String::new, |source| source.name.clone()),
        partition: partition.number(),
        offset: at.get(partition),
    };
    node.partitions().into_iter().map(offset).collect()
}
