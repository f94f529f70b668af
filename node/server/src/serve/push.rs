//! The `Push` call: appends an event to its source's log and returns the features before and after it.
//!
//! 1. `check` decodes the event, and rejects it if it is invalid or dated before 1980. A late event passes.
//!    `event` finds its keys and request values, and `default_key` its record key.
//! 2. `stage` appends the event, and remembers this so that a later error can tell the caller.
//! 3. The features are read as soon as the event is applied.
//! 4. `lateness` finds out whether the event came too late to count.
//!
//! `table` pushes a row of a table instead, and `many` a batch of events. `memory` bounds the pushes in flight.

mod check;
mod default_key;
mod event;
mod many;
pub(super) mod memory;
mod table;
mod lateness;
mod retry;
mod stage;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::joins::JoinedRead;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::sinks::{CallKind, DecisionCall};
use featuregrid_actors::window::AsOf;
use featuregrid_base::convert::encode;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{ObjectKind, Plan, PushReturns, SourceKind};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::{self, v1};
use prost::Message as _;
use tonic::{Code, Status};

pub(super) use self::check::InvalidEvents;
use self::check::new_record;
use self::event::{DecodedEvent, DescribedRows};
use self::lateness::PushLateness;
pub(super) use self::many::{PushedBatch, push_batch, push_many};
pub(super) use self::memory::limit_memory;
pub(super) use self::retry::{DELAY_MAX, PushRetry};
use self::stage::PushStage;
use super::decisions;
use super::request_values::CallRequestValues;
use super::requested::RequestedResults;
use super::resolved::{AnswerColumns, ResolvedRead};
use super::response::{ReplyLayout, ReplyOptions, write_spine};
use super::rights::{CallerRights, RecordRights};
use super::service::{read_status, stalled_load};
use crate::joins::{ReadConditions, ViewGroup};
use crate::node::Node;
use crate::routing::ReadError;

/// The features that a push asks for.
struct PushRead<'a> {
    caller: &'a CallerIdentity,
    requested: &'a RequestedResults,
    service: &'a str,
    decision_id: &'a str,
    with_spine: bool,
    /// The read of the requested views that are returned.
    read: JoinedRead<'a>,
    /// The request values by view, for the reads before and after the event.
    request_values: BTreeMap<usize, TypedRequestColumns>,
    /// The request values that nothing supplies.
    unsupplied: BTreeSet<&'a str>,
}

pub(super) async fn push(
    node: &Arc<Node>,
    caller: &CallerIdentity,
    request: v1::PushRequest,
    retry: Option<PushRetry>,
    deadline: Instant,
) -> Result<v1::PushResponse, Status> {
    let mut stage = PushStage::Checking;
    let pushed = push_in_stages(node, caller, request, retry, deadline, &mut stage).await;
    pushed.map_err(|status| {
        let mut message = status.message().to_owned();
        if status.code() == Code::InvalidArgument {
            redact(&node.router.plan(), caller, [&mut message]);
        }
        stage.explain(Status::with_metadata(status.code(), message, status.metadata().clone()))
    })
}

async fn push_in_stages(
    node: &Arc<Node>,
    caller: &CallerIdentity,
    request: v1::PushRequest,
    retry: Option<PushRetry>,
    deadline: Instant,
    stage: &mut PushStage,
) -> Result<v1::PushResponse, Status> {
    node.clock.require_right()?;
    node.require_appendable()?;
    let plan = node.router.plan();
    let source = find_source(node, &plan, caller, &request.source)?;
    CallerRights::new(caller, &plan, &[AccessRole::Read]).require_read(&request.views, &[], &request.service)?;
    decisions::check_id(&request.decision_id, &request.service).map_err(Status::invalid_argument)?;
    match plan.sources[source].kind {
        SourceKind::Table(_) | SourceKind::ChangingRows(..) => {
            return table::push(node, &plan, source, request, deadline, stage).await;
        }
        SourceKind::Events | SourceKind::Derived(_) => {}
    }
    if request.delete {
        return Err(Status::invalid_argument(format!(
            "`{}` is an event source, and only table rows can be deleted",
            request.source
        )));
    }

    let requested = match (request.views.is_empty(), request.service.is_empty()) {
        (true, true) => RequestedResults::default(),
        _ => RequestedResults::of(&plan, &request.views, &request.service)?,
    };
    let whole_read = JoinedRead::new(&plan, requested.selections());
    let views = whole_read.views();
    if request.with_spine {
        decisions::require_spine(&plan, caller, &views, /* is_push */ true)?;
    }
    let request_values = CallRequestValues::sent(&plan, views.clone(), 1, &request.request)?;
    let returns = if request.all_features { PushReturns::All } else { plan.sources[source].push.returns };
    if returns == PushReturns::All {
        event::require_keys(&plan, source, &whole_read)?;
    }

    let event = v1::PushedEvent { payload: request.payload, key: request.key, headers: request.headers };
    let mut record = new_record(node, &plan, source, event)?;
    let combines_views = returns == PushReturns::All || !whole_read.joined.is_empty();
    let described = if combines_views { DescribedRows::First } else { DescribedRows::FirstAccepted };
    let mut decoded = DecodedEvent::new(node, &plan, &mut record, &views, described, deadline).await?;
    let bypasses_lateness = record.admit;
    let log_timestamp = record.timestamp;
    // Ingest does not report lateness per event, so it is inferred from the partition's position before and after.
    let positions_before = lateness::positions(node, &OffsetVector::default(), deadline).await;
    if let Some(retry) = retry {
        let of_source = positions_before.iter().filter(|(partition, _)| partition.source() == source);
        let newest = of_source.map(|(_, position)| position.max).max().unwrap_or(log_timestamp);
        retry.check(&plan, source, decoded.has_id.then_some(decoded.oldest), newest, log_timestamp)?;
    }
    let at = stage.append(Arc::clone(&node.log), record, deadline).await?;
    require_running(node, at.partition)?;

    // The offsets that a state must have reached to include the event.
    let token = OffsetVector([(at.partition, at.offset + 1)].into());
    decoded.add_derived_keys(node, &plan, source, &views, at, deadline).await?;

    let is_returned =
        |selection: &ResultSelection| returns == PushReturns::All || decoded.matches(&plan, selection.view);
    let joined_read = JoinedRead::new(&plan, requested.selections().into_iter().filter(is_returned).collect());
    let omitted_views = omitted_views(&plan, &requested, &joined_read);
    let CallRequestValues { columns, unsupplied, .. } =
        request_values.fill(|view, declared| Some(vec![decoded.request_value(view, &declared.name)?]));
    let read = PushRead {
        caller,
        requested: &requested,
        service: &request.service,
        decision_id: &request.decision_id,
        with_spine: request.with_spine,
        read: joined_read,
        request_values: views.into_iter().zip(columns.iter().map(|values| values.repeated(2))).collect(),
        unsupplied,
    };
    let (before, after) = read_before_and_after(node, &plan, read, &decoded, &token, deadline).await?;

    let positions_after = lateness::positions(node, &token, deadline).await;
    let history = node.plans.history();
    let source_plan = &plan.sources[source];
    let plan_at_event = history.plan_at(at.partition, at.offset);
    let lateness = match PushLateness::of_import(plan_at_event, at, decoded.oldest, bypasses_lateness) {
        Some(before_import) => before_import,
        None if bypasses_lateness => PushLateness::InTime,
        None => PushLateness::of(source_plan, decoded.oldest, log_timestamp, at, &positions_before, &positions_after),
    };

    let mut warnings: Vec<String> = lateness.warning(source_plan).into_iter().chain(decoded.warnings).collect();
    if let Some(retry) = retry
        && let Some(position) = positions_after.get(&at.partition)
    {
        warnings.extend(retry.warning(source_plan, decoded.oldest, position.max));
    }
    redact(&plan, caller, &mut warnings);
    Ok(v1::PushResponse {
        partition: at.partition.number(),
        offset: at.offset,
        token: Some(encode::token(&token)),
        event_micros: decoded.ts.0,
        before: Some(before),
        after: Some(after),
        warning: warnings.join("; "),
        deprecations: deprecations(&plan, &source_plan.name),
        late: !matches!(lateness, PushLateness::InTime | PushLateness::Unknown),
        omitted_views,
        all_features: returns == PushReturns::All,
    })
}

/// The names of the views of which `read` lacks a requested feature. A joined view may bring some features of another.
fn omitted_views(plan: &Plan, requested: &RequestedResults, read: &JoinedRead<'_>) -> Vec<String> {
    let is_whole = |wanted: &ResultSelection| {
        let mut selections = read.direct.iter().chain(read.joined.iter().map(|(selection, _)| selection));
        let found = selections.find(|selection| selection.view == wanted.view);
        found.is_some_and(|found| wanted.results.iter().all(|result| found.index_of(*result).is_some()))
    };
    let omitted = requested.selections().into_iter().filter(|wanted| !is_whole(wanted));
    omitted.map(|selection| plan.reads().readable(selection.view).name().to_owned()).collect()
}

/// Removes the names that the caller may not see. A message about an event may name any view of its source.
pub(super) fn redact<'m>(plan: &Plan, caller: &CallerIdentity, problems: impl IntoIterator<Item = &'m mut String>) {
    let hidden = LazyCell::new(|| CallerRights::new(caller, plan, &AccessRole::ALL).hidden_names());
    for problem in problems {
        *problem = hidden.redact(problem);
    }
}

fn deprecations(plan: &Plan, source: &str) -> Vec<String> {
    plan.metadata.deprecation(ObjectKind::Source, source).into_iter().collect()
}

pub(super) fn find_source(node: &Node, plan: &Plan, caller: &CallerIdentity, name: &str) -> Result<SourceId, Status> {
    CallerRights::new(caller, plan, &[AccessRole::Push]).require(ObjectKind::Source, name)?;
    let source = plan.sources.id_of(name).filter(|id| !plan.sources[*id].has_ended()).ok_or_else(|| {
        Status::not_found(format!("there is no source `{name}`; available: {}", plan.sources.names()))
    })?;
    if plan.sources[source].stop_offsets().is_some() {
        let advice = "nothing was appended; push the event again after `featuregrid sources resume`";
        return Err(Status::failed_precondition(format!("source `{name}` is stopped; {advice}")));
    }
    plan.sources[source].require_own_events().map_err(Status::invalid_argument)?;
    RecordRights::new(node, caller, plan, source).require_appending(AccessRole::Push)?;
    Ok(source)
}

/// Fails if the partition to which an event was appended is halted.
fn require_running(node: &Node, partition: PartitionId) -> Result<(), Status> {
    let halted = |why| Err(Status::aborted(format!("was not applied, because its partition is halted: {why}")));
    node.progress.halted(partition).map_or(Ok(()), halted)
}

/// The status for a read that failed after the event was appended. The message omits the advice of a [`ReadError`] to
/// try again, because a second push would repeat the event.
fn read_failure_status(error: ReadError) -> Status {
    let why = match &error {
        ReadError::TooManySteps | ReadError::TooLarge => "its lists are too long to be read".to_owned(),
        ReadError::Redefined => "the definitions changed before its features were read".to_owned(),
        ReadError::Behind | ReadError::Stale => "is not visible yet".to_owned(),
        ReadError::Rebuilding => "the node is still rebuilding its state from the log".to_owned(),
        ReadError::NoReplica | ReadError::Overloaded => "no node that holds its key is responding".to_owned(),
        ReadError::NoLog { .. } => "the node cannot read the log".to_owned(),
        ReadError::Loading { .. } | ReadError::UnreadableSource { .. } => error.to_string(),
    };
    Status::new(read_status(error).code(), why)
}

/// Groups the views that have the same key. A group is read together, so that its values are consistent.
/// `request_values` is in the order of `selections`.
fn group_by_key(
    plan: &Plan,
    decoded: &DecodedEvent,
    selections: &[ResultSelection],
    request_values: &[TypedRequestColumns],
) -> Vec<ViewGroup> {
    let mut groups: Vec<ViewGroup> = Vec::new();
    for (selection, values) in selections.iter().cloned().zip(request_values.iter().cloned()) {
        let key = decoded.key_for(plan, selection.view);
        match groups.iter_mut().find(|group| group.keys[0] == key) {
            Some(group) => {
                group.selections.push(selection);
                group.sent.push(values);
            }
            // The key is listed twice: for the read before the event and for the read after it.
            None => groups.push(ViewGroup { selections: vec![selection], sent: vec![values], keys: vec![key; 2] }),
        }
    }
    groups
}

/// Reads the event's entity in every returned view, at the event time and a microsecond later, from the same state.
/// With `explode`, reads the entities of one row, before and after all rows.
async fn read_before_and_after(
    node: &Arc<Node>,
    plan: &Plan,
    PushRead { caller, requested, service, decision_id, with_spine, read, request_values, unsupplied }: PushRead<'_>,
    decoded: &DecodedEvent,
    token: &OffsetVector,
    deadline: Instant,
) -> Result<(v1::GetFeaturesResponse, v1::GetFeaturesResponse), Status> {
    let sent_in_read_order: Vec<TypedRequestColumns> =
        read.views().iter().map(|view| request_values[view].clone()).collect();
    let groups = group_by_key(plan, decoded, &read.direct, &sent_in_read_order);

    // A read counts only the events before its time, so the first read excludes the event and the second includes it.
    let times = &[decoded.oldest, decoded.ts + Span::TICK].map(AsOf::At);
    let conditions = ReadConditions {
        router: &node.router,
        metrics: Some(&node.metrics),
        plan,
        times,
        at_least: token,
        max_staleness: None,
        deadline,
        ticket: None,
    };
    let failed = |error| stalled_load(node, caller, &error).unwrap_or_else(|| read_failure_status(error));
    let answers = conditions.read(&read, &groups, &sent_in_read_order).await.map_err(failed)?;
    let (selections, columns) = answers.columns();
    if selections.is_empty() {
        // There is nothing to read, but the event must still be visible before the reply is sent.
        if !node.reaches(token, deadline).await {
            return Err(read_failure_status(ReadError::Behind));
        }
    }

    let all_answers = AnswerColumns { selections: &selections, answers: &columns };
    let needs_spine = with_spine || plan.logs_decisions(service);
    let served =
        needs_spine.then(|| decisions::served_call(plan, &groups, read.views(), &sent_in_read_order, all_answers));
    if let Some(served) = &served {
        node.sinks.log_decision(DecisionCall { id: decision_id, service, kind: CallKind::Push }, served);
    }

    let layout =
        ReplyLayout::new(plan, caller, ResolvedRead::of_read(plan, read, requested.clone()).of_service(service));
    layout.resolved.record_use(node, plan, caller);
    let [before, after] = [0, 1].map(|row| {
        let of_row: Vec<_> = columns.iter().map(|column| vec![column[row]]).collect();
        let answers = AnswerColumns { selections: &selections, answers: &of_row };
        // Feature health samples either row 0 (before the event) or row 1 (after it).
        if row == usize::from(node.health.settings.counts_after_push) {
            layout.resolved.sample(node, plan, answers);
        }
        let mut reply = Vec::new();
        let options = ReplyOptions { needs_types: true, ..ReplyOptions::default() };
        layout.write(&mut reply, node, plan, answers, options, |name| unsupplied.contains(name));
        if let Some(served) = served.as_ref().filter(|served| with_spine && row < served.rows()) {
            write_spine(&mut reply, &[served.spine_json(row)]);
        }
        v1::GetFeaturesResponse::decode(reply.as_slice()).map_err(wire::malformed)
    });
    Ok((before?, after?))
}
