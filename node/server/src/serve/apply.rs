//! The `Apply` and `GetDefinitions` calls. New definitions are validated here and activated by the ownership task.

use std::time::Instant;

use featuregrid_actors::ownership::control::PlanActivation;
use featuregrid_base::clock;
use featuregrid_protocol::definition::{self, ChangeRefusal};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{CoverageStart, Plan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::service::event_micros;
use crate::cluster::ownership::{AppliedDefinitions, ApplyError, RequestedChange};
use crate::node::Node;

pub(super) async fn apply(
    node: &Node,
    request: v1::ApplyRequest,
    deadline: Instant,
) -> Result<v1::ApplyResponse, Status> {
    let before = node.plans.latest();
    // Applying identical definitions is a no-op, so a repeated deployment does not pause ingest.
    if let Some(now) = node.plans.history().iter().find(|it| it.index == before.index)
        && *node.plans.text(now.index) == *request.definitions
    {
        return Ok(v1::ApplyResponse { control_index: now.index.0, at: offsets(node, &now.at), paused_micros: 0 });
    }
    match definition::compile_change(&request.definitions, &request.file, &before, node.plans.format_level()) {
        Ok(_) => {}
        Err(ChangeRefusal::Invalid(errors)) => return Err(Status::invalid_argument(errors.to_string())),
        Err(refusal) => return Err(Status::failed_precondition(refusal.to_string())),
    }
    let change = RequestedChange::Definitions { text: request.definitions, after: before.index };
    let within = deadline.saturating_duration_since(Instant::now());
    let AppliedDefinitions { index, at, paused: stood } =
        node.ownership.apply(change, within).await.map_err(to_status)?;
    Ok(v1::ApplyResponse { control_index: index.0, at: offsets(node, &at), paused_micros: stood.0 })
}

/// Every version, oldest first.
pub(super) fn definitions(node: &Node) -> v1::GetDefinitionsResponse {
    let version = |it: &PlanActivation| v1::Definitions {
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
fn offsets(node: &Node, at: &OffsetVector) -> Vec<v1::ActivationOffset> {
    let plan = node.plans.latest();
    let offset = |partition: PartitionId| v1::ActivationOffset {
        source: plan.source(partition.source()).map_or_else(String::new, |source| source.name.clone()),
        partition: partition.number(),
        offset: at.get(partition),
    };
    node.partitions().into_iter().map(offset).collect()
}

fn to_status(error: ApplyError) -> Status {
    match error {
        ApplyError::Refused(_) | ApplyError::Ended => Status::unavailable(error.to_string()),
        ApplyError::Superseded => Status::aborted(error.to_string()),
        ApplyError::Timeout(_) => Status::deadline_exceeded(error.to_string()),
    }
}
