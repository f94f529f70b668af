//! Appends the events of a batch in order, and reports the outcome of each event, for `PushMany` and events over HTTP.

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

use super::check::{EventChecker, InvalidEvents, new_record};
use super::lateness::{self, AppendedEvent, PushLateness};
use super::stage::PushStage;
use super::{find_source, read_failure_status, require_running};
use crate::node::Node;
use crate::routing::ReadError;
use crate::serve::push_outcome::PushOutcome;

/// The number of events checked between two yields, about a quarter of a millisecond. Reads share the same threads.
const CHECKS_PER_TURN: u32 = 64;

/// What is needed of an event after its append.
struct BatchEvent {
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
    events: Vec<BatchEvent>,
    reply: v1::PushManyResponse,
    without_id: u32,
}

/// A batch whose append is durable.
pub(in crate::serve) struct PushedBatch {
    pub(in crate::serve) reply: v1::PushManyResponse,
    /// The number of valid events that lack the `event_id` of their source.
    pub(in crate::serve) without_id: u32,
    /// Whether this node has applied the events before the deadline. If not, the reply lists no late events.
    pub(in crate::serve) is_visible: bool,
}

pub(in crate::serve) struct FailedBatch {
    pub(in crate::serve) status: Status,
    /// As in [`PushedBatch`]. Such events would count again if the batch were repeated.
    pub(in crate::serve) without_id: u32,
}

/// What the caller must be told if the batch fails.
struct BatchProgress {
    stage: PushStage,
    without_id: u32,
}

pub(in crate::serve) async fn push_many(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::PushManyRequest,
    deadline: Instant,
) -> Result<v1::PushManyResponse, Status> {
    let pushed = push_batch(node, caller, request, InvalidEvents::Refused, deadline).await;
    let pushed = pushed.map_err(|failed| failed.status)?;
    if !pushed.is_visible {
        return Err(PushOutcome::Appended.explain(&read_failure_status(ReadError::Behind)));
    }
    Ok(pushed.reply)
}

pub(in crate::serve) async fn push_batch(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::PushManyRequest,
    invalid_events: InvalidEvents,
    deadline: Instant,
) -> Result<PushedBatch, FailedBatch> {
    let mut progress = BatchProgress { stage: PushStage::Checking, without_id: 0 };
    let pushed = push_in_stages(node, caller, request, invalid_events, deadline, &mut progress).await;
    pushed.map_err(|status| FailedBatch { without_id: progress.without_id, status: progress.stage.explain(status) })
}

async fn push_in_stages(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::PushManyRequest,
    invalid_events: InvalidEvents,
    deadline: Instant,
    progress: &mut BatchProgress,
) -> Result<PushedBatch, Status> {
    // Refuse the call if this node's clock is known to be wrong.
    node.clock.require_right()?;
    node.require_appendable()?;
    // Lateness is inferred from the positions of this node, so its initial replay must have finished.
    if tokio::time::timeout_at(deadline.into(), node.rebuilt()).await.is_err() {
        return Err(read_failure_status(ReadError::Rebuilding));
    }

    let plan = node.router.plan();
    let source = find_source(node, &plan, caller, &request.source)?;
    let CheckedBatch { records, events, mut reply, without_id } =
        check(node, &plan, source, request, invalid_events, deadline).await?;
    progress.without_id = without_id;
    super::redact(
        &plan,
        caller,
        reply.invalid.iter_mut().chain(&mut reply.warnings).map(|problem| &mut problem.message),
    );
    if records.is_empty() {
        return Ok(PushedBatch { reply, without_id, is_visible: true });
    }

    // Ingest does not report which events were late. This is inferred from each partition's maximum event time and
    // count of late records, before the append and after the events are applied.
    let before = lateness::positions(node, &OffsetVector::default(), deadline).await;
    let appended_at = progress.stage.append_all(Arc::clone(&node.log), records, deadline).await?;
    let token = offsets_after(&appended_at);
    reply.appended = events.len() as u32;
    reply.token = Some(encode::token(&token));
    if !is_applied_in_time(node, &token, deadline).await? {
        return Ok(PushedBatch { reply, without_id, is_visible: false });
    }
    let after = lateness::positions(node, &token, deadline).await;

    let history = node.plans.history();
    let appended = events.iter().zip(appended_at).map(|(&BatchEvent { oldest, newest, logged, .. }, at)| {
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

    Ok(PushedBatch { reply, without_id, is_visible: true })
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

/// Waits until the node's state has reached `token`. Fails if one of its partitions is halted.
async fn is_applied_in_time(node: &Node, token: &OffsetVector, deadline: Instant) -> Result<bool, Status> {
    let is_visible = node.reaches(token, deadline).await;
    for partition in token.0.keys() {
        require_running(node, *partition)?;
    }
    Ok(is_visible)
}

async fn check(
    node: &Node,
    plan: &Arc<Plan>,
    source: SourceId,
    request: v1::PushManyRequest,
    invalid_events: InvalidEvents,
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
    let mut checker = EventChecker::new(node, plan, source, invalid_events);
    for (index, event) in (0..).zip(request.events) {
        if index % CHECKS_PER_TURN == 0 {
            tokio::task::yield_now().await;
        }
        let mut record = new_record(node, plan, source, event)?;
        checker.load_schemas(node, &record, deadline).await?;
        let times = match checker.check(&mut record, |_| {}) {
            Ok(checked) => {
                if !checked.warnings.is_empty() {
                    batch.reply.warnings.push(v1::EventProblem { index, message: checked.warnings.join("; ") });
                }
                batch.without_id += u32::from(checked.lacks_id);
                checked.times
            }
            Err(message) => {
                batch.reply.invalid.push(v1::EventProblem { index, message });
                if invalid_events == InvalidEvents::Refused {
                    continue;
                }
                None
            }
        };

        // A dead letter has no event time, nor has a record that explodes an empty list. With these bounds it is never
        // late, and never raises the partition's maximum.
        let (oldest, newest) = times.unwrap_or((Timestamp::MAX, Timestamp::MIN));
        let logged = (!record.admit).then_some(record.timestamp);
        batch.events.push(BatchEvent { index, oldest, newest, logged });
        batch.records.push(record);
    }

    batch.reply.missing_fields = checker.missing_fields();
    Ok(batch)
}
