//! The `Apply` and `GetDefinitions` calls. New definitions are validated here and activated by the ownership task.

use std::time::Instant;

use featuregrid_actors::ownership::control::PlanActivation;
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use crate::cluster::ownership::{AppliedDefinitions, ApplyError};
use crate::node::Node;

pub(super) async fn apply(
    node: &Node,
    request: v1::ApplyRequest,
    deadline: Instant,
) -> Result<v1::ApplyResponse, Status> {
    let before = node.router.plan();
    // Applying identical definitions is a no-op, so a repeated deployment does not pause ingest.
    if let Some(now) = node.plans.history().iter().find(|it| it.index == before.index)
        && *node.plans.text(now.index) == *request.definitions
    {
        return Ok(v1::ApplyResponse { control_index: now.index.0, at: offsets(node, &now.at), paused_micros: 0 });
    }
    let next = ControlIndex(before.index.0 + 1);
    let after = definition::compile(&request.definitions, &request.file, Some(&before), next)
        .map_err(|errors| Status::invalid_argument(errors.to_string()))?;
    if let Some(source) = after.sources.get(before.sources.len()) {
        return Err(Status::failed_precondition(format!(
            "source `{}` is new, and a running cluster cannot add a source; stop all nodes, then start them with this file",
            source.name
        )));
    }
    let within = deadline.saturating_duration_since(Instant::now());
    let AppliedDefinitions { index, at, paused: stood } =
        node.ownership.apply(request.definitions, within).await.map_err(to_status)?;
    Ok(v1::ApplyResponse { control_index: index.0, at: offsets(node, &at), paused_micros: stood.0 })
}

/// Every version, oldest first.
pub(super) fn definitions(node: &Node) -> v1::GetDefinitionsResponse {
    let version = |it: &PlanActivation| v1::Definitions {
        control_index: it.index.0,
        text: node.plans.text(it.index).to_string(),
        at: offsets(node, &it.at),
    };
    v1::GetDefinitionsResponse { versions: node.plans.history().iter().map(version).collect() }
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
