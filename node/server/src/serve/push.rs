//! The `Push` call: appends an event to its source's log and returns the features before and after it.
//!
//! 1. `check` decodes the event, and rejects it if it is invalid or dated before 1980. A late event passes.
//! 2. `stage` appends the event, and remembers this so that a later error can tell the caller.
//! 3. The features are read as soon as the event is applied.
//! 4. `lateness` finds out whether the event came too late to count.
//!
//! `table` pushes a row of a table instead, and `many` a batch of events.

mod check;
mod many;
mod table;
mod lateness;
mod stage;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::decode::DecodedField;
use featuregrid_actors::joins::JoinedRead;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::convert::encode;
use featuregrid_base::log::NewRecord;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{FieldPlan, ObjectKind, Plan, SourceKind};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::row::{Position, RowBatch};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::{self, v1};
use prost::Message as _;
use tonic::{Code, Status};

use self::check::{CheckedEvent, EventChecker, new_record};
use self::lateness::PushLateness;
pub(super) use self::many::push_many;
use self::stage::PushStage;
use super::requested::RequestedResults;
use super::resolved::{AnswerColumns, ResolvedRead};
use super::response::{ReplyLayout, ReplyOptions};
use super::rights::CallerRights;
use super::service::{read_status, sent};
use crate::joins::{ReadConditions, ViewGroup};
use crate::node::Node;
use crate::routing::ReadError;

struct DecodedEvent {
    /// The event time. If the source explodes a list in the record into several rows, that of the newest row.
    ts: Timestamp,
    /// The event time of the oldest row.
    oldest: Timestamp,
    /// The canonical key bytes for each view that accepts the event.
    keys: Vec<(usize, Arc<[u8]>)>,
    /// The values that can be join keys, by name: those of the views that accept the event, and the declared fields.
    named_keys: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl DecodedEvent {
    fn add_keys(&mut self, plan: &Plan, rows: &RowBatch) {
        self.keys.extend(rows.iter().map(|row| (usize::from(row.head.view), Arc::from(row.key))));
        // In reverse order, so that the first row wins if several have a join key of the same name.
        for (view, key) in self.keys.iter().rev().filter_map(|(view, key)| Some((plan.views.get(*view)?, key))) {
            self.named_keys.extend(view.keys.iter().map(|(name, _)| name.clone()).zip(key::parts(key)));
        }
    }

    /// The key of the event's first row in `view`; `None` if the view has not accepted the event.
    fn key_in(&self, view: usize) -> Option<Arc<[u8]>> {
        self.keys.iter().find(|(key_view, _)| *key_view == view).map(|(_, key)| Arc::clone(key))
    }

    /// Whether the event names an entity to read in `view`. A joined view or a table needs all its join keys among the
    /// event's values. Any other view must have accepted the event.
    fn has_entity_in(&self, plan: &Plan, view: usize) -> bool {
        match plan.reads().joined_view(view) {
            Some(joined) => joined.keys.iter().all(|name| self.named_keys.contains_key(name)),
            None if plan.views[view].table.is_some() => {
                plan.views[view].keys.iter().all(|(name, _)| self.named_keys.contains_key(name))
            }
            None => self.key_in(view).is_some(),
        }
    }

    /// Adds the keys for those of `views` whose source is derived from the pushed `source`. These keys are known only
    /// after the derived source's loader has made the lookups for the event at `at`, so this waits for the loader.
    async fn add_derived_keys(
        &mut self,
        node: &Node,
        plan: &Arc<Plan>,
        source: SourceId,
        views: &[usize],
        at: Position,
        deadline: Instant,
    ) -> Result<(), Status> {
        let read_sources: BTreeSet<SourceId> =
            views.iter().filter_map(|view| Some(plan.views.get(*view)?.source)).collect();
        for derived in read_sources.into_iter().filter(|id| *id != source && plan.sources.root_source(*id) == source) {
            let rows = node.derived.rows_of(plan, at.partition.in_source(derived), at.offset, deadline).await;
            let rows = rows.ok_or_else(|| read_failure_status(ReadError::Behind))?;
            self.add_keys(plan, &rows);
            let name = &plan.sources[derived].name;
            if rows.is_empty() {
                self.warnings.push(format!(
                    "no view of `{name}` counts the event; if a looked-up join key is null, `featuregrid dlq ls` has it"
                ));
            }
        }
        Ok(())
    }
}

/// The features that a push asks for.
struct PushRead<'a> {
    caller: &'a CallerIdentity,
    requested: &'a RequestedResults,
    service: &'a str,
    /// The request values (inputs of formulas that the client sends), by view.
    sent: &'a BTreeMap<usize, TypedRequestColumns>,
}

pub(super) async fn push(
    node: &Arc<Node>,
    caller: &CallerIdentity,
    request: v1::PushRequest,
    deadline: Instant,
) -> Result<v1::PushResponse, Status> {
    let mut stage = PushStage::Checking;
    let pushed = push_in_stages(node, caller, request, deadline, &mut stage).await;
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
    deadline: Instant,
    stage: &mut PushStage,
) -> Result<v1::PushResponse, Status> {
    node.clock.require_right()?;
    let plan = node.router.plan();
    let source = find_source(&plan, caller, &request.source)?;
    CallerRights::new(caller, &plan, &[AccessRole::Read]).require_read(&request.views, &[], &request.service)?;
    match plan.sources[source].kind {
        SourceKind::Table(_) | SourceKind::ChangingRows(..) => {
            return table::push(node, &plan, source, request, deadline, stage).await;
        }
        SourceKind::Events | SourceKind::Derived(_) => {}
    }
    if request.delete {
        return Err(Status::invalid_argument(format!(
            "`{}` has events, and only the rows of a table can be deleted",
            request.source
        )));
    }

    let requested = match (request.views.is_empty(), request.service.is_empty()) {
        (true, true) => RequestedResults::default(),
        _ => RequestedResults::of(&plan, &request.views, &request.service)?,
    };
    let views = JoinedRead::new(&plan, requested.selections()).views();
    // The client sends the request values of one entity. Both reads, before and after the event, need a copy.
    let request_values = sent(&plan, &views, 1, &request.request)?;
    let values_by_view: BTreeMap<usize, TypedRequestColumns> =
        views.iter().zip(request_values).map(|(view, values)| (*view, values.repeated(2))).collect();

    let event = v1::PushedEvent { payload: request.payload, key: request.key, headers: request.headers };
    let mut record = new_record(node, &plan, source, event)?;
    let mut decoded = decode_event(node, &plan, &mut record, deadline).await?;
    let bypasses_lateness = record.admit;
    let log_timestamp = record.timestamp;
    // Ingest does not report lateness per event, so it is inferred from the partition's position before and after.
    let positions_before = lateness::positions(node, &OffsetVector::default(), deadline).await;
    let at = stage.append(Arc::clone(&node.log), record, deadline).await?;
    require_running(node, at.partition)?;

    // The offsets that a state must have reached to include the event.
    let token = OffsetVector([(at.partition, at.offset + 1)].into());
    decoded.add_derived_keys(node, &plan, source, &views, at, deadline).await?;

    let (before, after) = read_before_and_after(
        node,
        &plan,
        PushRead { caller, requested: &requested, service: &request.service, sent: &values_by_view },
        &decoded,
        &token,
        deadline,
    )
    .await?;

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
    })
}

/// Removes the names that the caller may not see. A message about an event may name any view of its source.
fn redact<'m>(plan: &Plan, caller: &CallerIdentity, problems: impl IntoIterator<Item = &'m mut String>) {
    let hidden = LazyCell::new(|| CallerRights::new(caller, plan, &AccessRole::ALL).hidden_names());
    for problem in problems {
        *problem = hidden.redact(problem);
    }
}

fn deprecations(plan: &Plan, source: &str) -> Vec<String> {
    plan.metadata.deprecation(ObjectKind::Source, source).into_iter().collect()
}

fn find_source(plan: &Plan, caller: &CallerIdentity, name: &str) -> Result<SourceId, Status> {
    CallerRights::new(caller, plan, &[AccessRole::Push]).require(ObjectKind::Source, name)?;
    let source = plan.sources.id_of(name).ok_or_else(|| {
        Status::not_found(format!("there is no source `{name}`; available: {}", plan.sources.names()))
    })?;
    plan.sources[source].require_own_events().map(|()| source).map_err(Status::invalid_argument)
}

/// Fails if the partition to which an event was appended is halted.
fn require_running(node: &Node, partition: PartitionId) -> Result<(), Status> {
    let halted = |why| Err(Status::aborted(format!("does not count, because its partition is halted: {why}")));
    node.progress.halted(partition).map_or(Ok(()), halted)
}

/// Checks the event as if it were the first of a partition, and finds its entities.
async fn decode_event(
    node: &Node,
    plan: &Arc<Plan>,
    new: &mut NewRecord,
    deadline: Instant,
) -> Result<DecodedEvent, Status> {
    let mut checker = EventChecker::new(plan, new.source);
    checker.load_schemas(node, new, deadline).await?;

    let declared = &plan.sources[new.source].fields;
    // The declared fields of the first row, as join key values by name.
    let mut fields = None;
    let checked = checker.check(new, |event| {
        let key = |(field, value): (&FieldPlan, &DecodedField<'_>)| {
            Some((field.name.clone(), value.key(field)?.into_owned()))
        };
        fields.get_or_insert_with(|| declared.iter().zip(event.fields).filter_map(key).collect());
    });
    let CheckedEvent { chunk, warnings, .. } = checked.map_err(Status::invalid_argument)?;
    let rows = chunk.rows;

    // The maximum stays `Timestamp::MIN` if the record explodes an empty list, and so has no event time.
    let ts = if chunk.max_after == Timestamp::MIN { new.timestamp } else { chunk.max_after };
    let oldest = rows.heads().iter().map(|head| head.ts).min().unwrap_or(ts);
    let mut decoded = DecodedEvent { ts, oldest, keys: Vec::new(), named_keys: fields.unwrap_or_default(), warnings };
    decoded.add_keys(plan, &rows);
    Ok(decoded)
}

/// The status for a read that failed after the event was appended. The message omits the advice of a [`ReadError`] to
/// try again, because a second push would repeat the event.
fn read_failure_status(error: ReadError) -> Status {
    let why = match &error {
        ReadError::TooManySteps | ReadError::TooLarge => "its lists are too long to be read".to_owned(),
        ReadError::Redefined => "the definitions changed before its features were read".to_owned(),
        ReadError::Behind | ReadError::Stale => "is not visible yet".to_owned(),
        ReadError::Rebuilding => "the node is still rebuilding its state from the log".to_owned(),
        ReadError::NoReplica | ReadError::Overloaded => "no node that holds its key answers".to_owned(),
        ReadError::NoLog { .. } => "the node cannot read the log".to_owned(),
        ReadError::Loading { .. } => error.to_string(),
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
        let view = &plan.views[selection.view];
        let named = view.keys.iter().filter_map(|(name, _)| decoded.named_keys.get(name).map(String::as_str));
        let key =
            decoded.key_in(selection.view).unwrap_or_else(|| plan.key_encoder().encode_read_key(view, named).into());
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

/// Reads the event's entity in every requested view, at the event time and a microsecond later, from the same state.
/// With `explode`, reads the entity of the view's first row, before and after all rows.
async fn read_before_and_after(
    node: &Arc<Node>,
    plan: &Plan,
    PushRead { caller, requested, service, sent }: PushRead<'_>,
    decoded: &DecodedEvent,
    token: &OffsetVector,
    deadline: Instant,
) -> Result<(v1::GetFeaturesResponse, v1::GetFeaturesResponse), Status> {
    let has_entity = |selection: &ResultSelection| decoded.has_entity_in(plan, selection.view);
    let read = JoinedRead::new(plan, requested.selections().into_iter().filter(has_entity).collect());
    let sent_in_read_order: Vec<TypedRequestColumns> = read.views().iter().map(|view| sent[view].clone()).collect();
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
    let answers = conditions.read(&read, &groups, &sent_in_read_order).await.map_err(read_failure_status)?;
    let (selections, columns) = answers.columns();
    if selections.is_empty() {
        // There is nothing to read, but the event must still be visible before the reply is sent.
        if !node.reaches(token, deadline).await {
            return Err(read_failure_status(ReadError::Behind));
        }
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
        layout.write(&mut reply, node, plan, answers, ReplyOptions { needs_types: true, ..ReplyOptions::default() });
        v1::GetFeaturesResponse::decode(reply.as_slice()).map_err(wire::malformed)
    });
    Ok((before?, after?))
}
