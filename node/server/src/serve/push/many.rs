//! The `PushMany` call: appends the valid events of a batch in order, and reports the outcome of each event.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::CallerIdentity;
use featuregrid_base::convert::encode;
use featuregrid_base::log::NewRecord;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourceKind};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::check::{EventChecker, new_record};
use super::lateness::{self, AppendedEvent, PushLateness};
use super::stage::PushStage;
use super::{find_source, read_failure_status, require_running};
use crate::node::Node;
use crate::routing::ReadError;

/// The number of events checked between two yields, about a quarter of a millisecond. Reads share the same threads.
const CHECKS_PER_TURN: u32 = 64;

/// What is needed of an event after its append.
struct ValidEvent {
    /// The event's position in the request.
    index: u32,
    /// The event times of the record's oldest and newest row.
    oldest: Timestamp,
    newest: Timestamp,
    /// The log timestamp, or `None` if the event bypasses the lateness check.
    logged: Option<Timestamp>,
}

#[derive(Default)]
struct CheckedBatch {
    records: Vec<NewRecord>,
    events: Vec<ValidEvent>,
    reply: v1::PushManyResponse,
}

pub(in crate::serve) async fn push_many(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::PushManyRequest,
    deadline: Instant,
) -> Result<v1::PushManyResponse, Status> {
    // The stage tells the client of a failed call whether its events were appended.
    let mut stage = PushStage::Checking;
    let pushed = push_in_stages(node, caller, request, deadline, &mut stage).await;
    pushed.map_err(|status| stage.explain(status))
}

async fn push_in_stages(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::PushManyRequest,
    deadline: Instant,
    stage: &mut PushStage,
) -> Result<v1::PushManyResponse, Status> {
    // Refuse the call if this node's clock is known to be wrong.
    node.clock.require_right()?;
    node.require_appendable()?;
    // Lateness is inferred from the positions of this node, so its initial replay must have finished.
    if tokio::time::timeout_at(deadline.into(), node.rebuilt()).await.is_err() {
        return Err(read_failure_status(ReadError::Rebuilding));
    }

    let plan = node.router.plan();
    let source = find_source(node, &plan, caller, &request.source)?;
    let CheckedBatch { records, events, mut reply } = check(node, &plan, source, request, deadline).await?;
    super::redact(
        &plan,
        caller,
        reply.invalid.iter_mut().chain(&mut reply.warnings).map(|problem| &mut problem.message),
    );
    if records.is_empty() {
        return Ok(reply);
    }

    // Ingest does not report which events were late. This is inferred from each partition's maximum event time and
    // count of late records, before the append and after the events are applied.
    let before = lateness::positions(node, &OffsetVector::default(), deadline).await;
    let appended_at = stage.append_all(Arc::clone(&node.log), records, deadline).await?;
    let token = offsets_after(&appended_at);
    wait_until_applied(node, &token, deadline).await?;
    let after = lateness::positions(node, &token, deadline).await;

    let history = node.plans.history();
    let appended = events.iter().zip(appended_at).map(|(&ValidEvent { oldest, newest, logged, .. }, at)| {
        let plan_at_event = history.plan_at(at.partition, at.offset);
        // An event may also fail to count because imported files cover its time.
        let bypasses_lateness = logged.is_none();
        let by_import = PushLateness::of_import(plan_at_event, at, oldest, bypasses_lateness);
        AppendedEvent { at, oldest, newest, logged, by_import }
    });
    let source_plan = &plan.sources[source];
    let verdicts = PushLateness::of_batch(source_plan, &appended.collect::<Vec<_>>(), before, &after);
    for (event, verdict) in events.iter().zip(verdicts) {
        // An event that was in time has no warning.
        let Some(message) = verdict.warning(source_plan) else { continue };
        let list = if verdict == PushLateness::Unknown { &mut reply.maybe_late } else { &mut reply.late };
        list.push(v1::EventProblem { index: event.index, message });
    }

    Ok(v1::PushManyResponse { appended: events.len() as u32, token: Some(encode::token(&token)), ..reply })
}

/// The offsets that a state must have reached to include the records at all these positions.
fn offsets_after(positions: &[Position]) -> OffsetVector {
    let mut offsets = OffsetVector::default();
    for at in positions {
        let next = offsets.0.entry(at.partition).or_default();
        *next = (at.offset + 1).max(*next);
    }
    offsets
}

/// Waits until the node's state has reached `token`. A halted partition is reported in preference to a timeout.
async fn wait_until_applied(node: &Node, token: &OffsetVector, deadline: Instant) -> Result<(), Status> {
    let is_visible = node.reaches(token, deadline).await;
    for partition in token.0.keys() {
        require_running(node, *partition)?;
    }
    if is_visible { Ok(()) } else { Err(read_failure_status(ReadError::Behind)) }
}

async fn check(
    node: &Node,
    plan: &Arc<Plan>,
    source: SourceId,
    request: v1::PushManyRequest,
    deadline: Instant,
) -> Result<CheckedBatch, Status> {
    let refuse = |why| Status::invalid_argument(format!("`{}` {why}; push its rows one by one", request.source));
    match plan.sources[source].kind {
        SourceKind::Table(_) => return Err(refuse("is a table")),
        SourceKind::ChangingRows(..) => return Err(refuse("has `row_key`")),
        SourceKind::Events | SourceKind::Derived(_) => {}
    }

    let mut batch = CheckedBatch::default();
    batch.reply.deprecations = super::deprecations(plan, &request.source);
    let mut checker = EventChecker::new(node, plan, source);
    for (index, event) in (0..).zip(request.events) {
        if index % CHECKS_PER_TURN == 0 {
            tokio::task::yield_now().await;
        }
        let mut record = new_record(node, plan, source, event)?;
        checker.load_schemas(node, &record, deadline).await?;
        match checker.check(&mut record, |_| {}) {
            Err(message) => batch.reply.invalid.push(v1::EventProblem { index, message }),
            Ok(checked) => {
                if !checked.warnings.is_empty() {
                    batch.reply.warnings.push(v1::EventProblem { index, message: checked.warnings.join("; ") });
                }
                // A record that explodes an empty list has no event time. With these bounds it is never late, and never
                // raises the partition's maximum.
                let (oldest, newest) = checked.times.unwrap_or((Timestamp::MAX, Timestamp::MIN));
                let logged = (!record.admit).then_some(record.timestamp);
                batch.events.push(ValidEvent { index, oldest, newest, logged });
                batch.records.push(record);
            }
        }
    }

    batch.reply.missing_fields = checker.missing_fields();
    Ok(batch)
}
