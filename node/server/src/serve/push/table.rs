//! Appends a row or a tombstone to the topic of a table, from where the table's loader reads it.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::NewRecord;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::event::{DecodedEvent, DescribedRows};
use super::stage::PushStage;
use crate::node::Node;

pub(super) async fn push(
    node: &Node,
    plan: &Arc<Plan>,
    table: SourceId,
    request: v1::PushRequest,
    deadline: Instant,
    stage: &mut PushStage,
) -> Result<v1::PushResponse, Status> {
    let source = &plan.sources[table];
    let name = &source.name;
    if source.past.is_pending {
        return Err(Status::not_found(format!("the active definitions have no table `{name}`")));
    }

    if source.topic.is_empty() {
        let why = format!("table `{name}` is loaded from {}; change those files", source.origin());
        return Err(Status::invalid_argument(why));
    }
    if !request.views.is_empty() || !request.service.is_empty() {
        let why = format!(
            "a row takes effect only once it is loaded; read its features after `featuregrid tables sync {name}`"
        );
        return Err(Status::invalid_argument(why));
    }
    if request.delete && (request.key.is_none() || !request.payload.is_empty()) {
        return Err(Status::invalid_argument("a deletion must have a key and no payload"));
    }

    let timestamp = clock::wall();
    let mut record = NewRecord {
        source: table,
        key: request.key,
        timestamp,
        payload: (!request.delete).then_some(request.payload),
        headers: request.headers.into_iter().map(|header| (header.name, header.value)).collect(),
        ..NewRecord::default()
    };
    let decoded = DecodedEvent::new(node, plan, &mut record, &[], DescribedRows::FirstAccepted, deadline).await?;

    let producer = node.table_sources.producer(plan, table);
    let (log, id_in_log) = producer.map_err(ClassifiedError::from)?;
    let at = stage.append(log, NewRecord { source: id_in_log, ..record }, deadline).await?;
    Ok(v1::PushResponse {
        partition: at.partition.number(),
        offset: at.offset,
        event_micros: timestamp.0,
        deprecations: super::deprecations(plan, name),
        warning: decoded.warnings.join("; "),
        ..v1::PushResponse::default()
    })
}
