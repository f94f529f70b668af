//! The `Push` call: appends an event to its source's log and returns the features before and after it. The event is
//! decoded first and rejected if it would become a dead letter for a reason other than lateness, or if its time is
//! before 1980. `lateness` finds out afterwards whether it was late.

mod lateness;

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::decode::{DeadReason, RawRecord, RecordDecoder, RecordHeaders, RecordOutcome};
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::log::NewRecord;
use featuregrid_kafka::ADMIT_HEADER;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{Plan, RecordPart};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use self::lateness::PushLateness;
use super::append::append;
use super::requested::RequestedResults;
use super::response::response;
use super::service::{read_status, sent};
use crate::convert::encode;
use crate::node::Node;
use crate::routing::{EntityLookup, ReadError, RoutedRead};

/// The selected results and the request values of a view.
struct SelectedView {
    selection: ResultSelection,
    sent: TypedRequestColumns,
}

struct DecodedEvent {
    /// The event time; with `explode`, that of the newest row.
    ts: Timestamp,
    oldest: Timestamp,
    /// The canonical key bytes for each view that accepts the event.
    keys: Vec<(usize, Arc<[u8]>)>,
    warning: Option<String>,
}

pub(super) async fn push(
    node: &Arc<Node>,
    request: v1::PushRequest,
    deadline: Instant,
) -> Result<v1::PushResponse, Status> {
    let plan = node.router.plan();
    let source = find_source(&plan, &request.source)?;
    let requested = match (request.views.is_empty(), request.service.is_empty()) {
        (true, true) => RequestedResults::default(),
        _ => RequestedResults::of(&plan, &request.views, &request.service)?,
    };
    let selections = requested.selections();
    let sent = sent(&plan, &selections, 1, &request.request)?;
    let selected = selections.into_iter().enumerate().map(|(at, selection)| SelectedView {
        selection,
        // Two rows: the read before the event and the read after it.
        sent: sent.get(at).map(|sent| sent.repeated(2)).unwrap_or_default(),
    });
    let selected: Vec<SelectedView> = selected.collect();
    if !request.headers.is_empty() {
        let level = node.plans.format_level().require(FormatLevel::TWO, "a record with headers");
        level.map_err(|too_low| Status::failed_precondition(too_low.to_string()))?;
    }
    let reads = |part| plan.source(source).is_some_and(|source| source.slots().any(|field| field.from == part));
    let now = clock::wall();
    let mut record = NewRecord {
        source,
        key: request.key,
        // Kafka stores milliseconds, and the timestamp may be the event time.
        timestamp: if reads(RecordPart::Record) { now.floor(Span::millis(1)) } else { now },
        payload: Some(request.payload),
        headers: request.headers.into_iter().map(|header| (header.name, header.value)).collect(),
        ..NewRecord::default()
    };
    record.admit = record.headers.extract_if(.., |(name, _)| name == ADMIT_HEADER).count() > 0;
    let decoded = decode_event(decoder_for(node, &plan, &record, deadline).await?, &record)?;
    // A default key would become the value of the fields that read the key.
    if record.key.is_none() && !reads(RecordPart::Key) {
        record.key = producer_key(&decoded);
    }
    let times = (!record.admit).then_some((decoded.oldest, record.timestamp));
    let positions_before = lateness::positions(node, &OffsetVector::default(), deadline).await;
    let at = append(Arc::clone(&node.log), record, deadline).await?;
    if let Some(why) = node.progress.halted(at.partition) {
        return Err(Status::aborted(format!(
            "the event was appended, but does not count, because its partition is halted: {why}"
        )));
    }

    let token = OffsetVector([(at.partition, at.offset + 1)].into());
    let (before, after) = read(node, &plan, &requested, selected, &decoded, &token, deadline).await?;
    let positions_after = lateness::positions(node, &token, deadline).await;
    let source = &plan.sources[usize::from(source.0)];
    let lateness = times.map_or(PushLateness::InTime, |times| {
        PushLateness::of(source, times, at, [&positions_before, &positions_after])
    });
    let warnings: Vec<String> = lateness.warning(source).into_iter().chain(decoded.warning).collect();
    Ok(v1::PushResponse {
        partition: at.partition.number(),
        offset: at.offset,
        token: Some(encode::token(&token)),
        event_micros: decoded.ts.0,
        before: Some(before),
        after: Some(after),
        warning: warnings.join("; "),
        late: lateness == PushLateness::Late,
    })
}

fn find_source(plan: &Plan, name: &str) -> Result<SourceId, Status> {
    plan.source_id(name)
        .ok_or_else(|| Status::not_found(format!("there is no source `{name}`; available: {}", plan.source_names())))
}

fn as_raw(new: &NewRecord) -> RawRecord<'_> {
    RawRecord {
        offset: 0,
        log_timestamp: new.timestamp,
        admit: true,
        payload: new.payload.as_deref(),
        key: new.key.as_deref(),
        headers: RecordHeaders::new(&new.headers),
    }
}

/// A decoder with the schemas that the record needs.
async fn decoder_for(
    node: &Node,
    plan: &Arc<Plan>,
    new: &NewRecord,
    deadline: Instant,
) -> Result<RecordDecoder, Status> {
    let partition = PartitionId::of(new.source, 0).unwrap_or_default();
    let mut decoder = RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
    loop {
        let Some(needed) = decoder.missing_schema(&as_raw(new)) else { return Ok(decoder) };
        let schema = node.schemas.wait_for(&needed, deadline).await.map_err(|pending| {
            Status::failed_precondition(format!(
                "the event was not appended: schema {}: {}",
                needed.id,
                pending.reason()
            ))
        })?;
        decoder.add_schema(needed.id, schema);
    }
}

/// Decodes the event as if it were the first of a partition. Lateness is not checked: it depends on the partition at
/// the time of the append.
fn decode_event(mut reader: RecordDecoder, new: &NewRecord) -> Result<DecodedEvent, Status> {
    let record = as_raw(new);
    let outcome = reader.record(&record);
    let warning = outcome.and_then(|outcome| reader.explain(&record, outcome));
    if let Some(RecordOutcome::Dead(reason)) = outcome {
        return Err(dead_letter_status(reason, &warning.unwrap_or_default()));
    }
    if let Some(why) = reader.explain_implausible_time() {
        return Err(Status::invalid_argument(format!("the event was not appended: {why}")));
    }
    let rows = reader.cut().map(|chunk| (chunk.max_after, chunk.rows));
    let Some((ts, rows)) = rows else { return Err(Status::internal("the event has no offsets")) };
    let keys = rows.iter().map(|row| (usize::from(row.head.view), Arc::from(row.key))).collect();
    // A record with an empty list has no event time.
    let ts = if ts == Timestamp::MIN { new.timestamp } else { ts };
    let oldest = rows.heads().iter().map(|head| head.ts).min().unwrap_or(ts);
    Ok(DecodedEvent { ts, oldest, keys, warning })
}

fn dead_letter_status(reason: DeadReason, why: &str) -> Status {
    Status::invalid_argument(format!(
        "the event was not appended, because it would become a dead letter ({}): {why}",
        reason.name()
    ))
}

/// The join key as producers write it: the text of its only part, or the canonical bytes of several.
fn producer_key(decoded: &DecodedEvent) -> Option<Vec<u8>> {
    let (_, key) = decoded.keys.first()?;
    match key::parts(key).as_slice() {
        [only] => Some(only.as_bytes().to_vec()),
        _ => Some(key.to_vec()),
    }
}

/// The status for a read that failed after the event was appended.
fn read_failure_status(error: ReadError) -> Status {
    match error {
        // Retrying the push would append the event again.
        ReadError::Redefined => Status::aborted(
            "the event was appended, but the definitions changed before its features were read; read them again",
        ),
        ReadError::Behind => Status::deadline_exceeded("the event was appended, but is not visible yet"),
        error => read_status(error),
    }
}

/// Reads the event's entity in every requested view, at the event time and one tick later, from the same state.
/// With `explode`, reads the entity of the view's first row, before and after all rows.
async fn read(
    node: &Arc<Node>,
    plan: &Plan,
    requested: &RequestedResults,
    selected: Vec<SelectedView>,
    decoded: &DecodedEvent,
    token: &OffsetVector,
    deadline: Instant,
) -> Result<(v1::GetFeaturesResponse, v1::GetFeaturesResponse), Status> {
    // Views with the same key are read together, so that their values are consistent.
    let mut groups: Vec<(&Arc<[u8]>, Vec<SelectedView>)> = Vec::new();
    for selected in selected {
        // A view that does not accept the event has no entity to read.
        let Some((_, key)) = decoded.keys.iter().find(|(of, _)| *of == selected.selection.view) else { continue };
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, group)) => group.push(selected),
            None => groups.push((key, vec![selected])),
        }
    }
    let mut selections = Vec::new();
    let mut answers = Vec::new();
    for (key, group) in groups {
        let entity_at = |at| EntityLookup { key: Arc::clone(key), as_of: AsOf::At(at) };
        let (group, sent): (Vec<ResultSelection>, Vec<TypedRequestColumns>) =
            group.into_iter().map(|SelectedView { selection, sent }| (selection, sent)).unzip();
        let read = RoutedRead {
            index: plan.index,
            selections: group.as_slice().into(),
            sent: sent.into(),
            entities: [entity_at(decoded.oldest), entity_at(decoded.ts + Span::TICK)].into(),
            at_least: token.clone(),
            deadline,
        };
        answers.push(node.router.read(read).await.map_err(read_failure_status)?);
        selections.extend(group);
    }
    if selections.is_empty() {
        // There is nothing to read, but the event must still be visible before the reply is sent.
        if !node.reaches(token, deadline).await {
            return Err(Status::deadline_exceeded("the event was appended, but is not visible yet"));
        }
    }
    let [before, after] = [0, 1].map(|entity| {
        let answers = answers.iter().flat_map(|group| group.of_entity(entity)).map(|answer| vec![answer]);
        response(node, plan, requested, &selections, &answers.collect::<Vec<_>>())
    });
    Ok((before, after))
}
