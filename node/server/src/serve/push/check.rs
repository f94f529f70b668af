//! Decodes pushed events before their append. Lateness is not checked: it depends on the partition at the time of the
//! append.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::decode::{
    DecodedChunk, DecodedField, ParsedRecord, RawRecord, RecordDecoder, RecordHeaders, RecordOutcome,
};
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::NewRecord;
use featuregrid_kafka::ADMIT_HEADER;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::limits::TEXT_BYTES_MAX;
use featuregrid_protocol::plan::{FeaturePlan, MeasureType, Plan, RecordPart, SourcePlan, ViewPlan};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::default_key;
use crate::node::Node;

pub(super) fn new_record(
    node: &Node,
    plan: &Plan,
    source: SourceId,
    event: v1::PushedEvent,
) -> Result<NewRecord, Status> {
    if !event.headers.is_empty() {
        node.plans
            .format_level()
            .require(FormatLevel::RECORD_HEADERS, "a record with headers")
            .map_err(ClassifiedError::from)?;
    }

    let now = clock::wall();
    let reads_record = plan.source(source).is_some_and(|source| reads(source, RecordPart::Record));
    let mut record = NewRecord {
        source,
        key: event.key,
        // A field may read the record's timestamp, even as the event time. Round it as Kafka will, to milliseconds.
        timestamp: if reads_record { now.floor(Span::millis(1)) } else { now },
        payload: Some(event.payload),
        headers: event.headers.into_iter().map(|header| (header.name, header.value)).collect(),
        ..NewRecord::default()
    };

    // The header that bypasses the lateness check is stored as a flag.
    record.admit = record.headers.iter().any(|(name, _)| name == ADMIT_HEADER);
    record.headers.retain(|(name, _)| name != ADMIT_HEADER);
    Ok(record)
}

/// Whether any field of the source is taken from this part of a record.
fn reads(source: &SourcePlan, part: RecordPart) -> bool {
    source.slots().any(|field| field.from == part)
}

/// What becomes of the events that ingest would store as dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::serve) enum InvalidEvents {
    /// The caller learns the reason, and still has the event.
    Refused,
    /// The sender may not read replies, so the event must be stored as a dead letter.
    Appended,
}

pub(super) struct CheckedEvent {
    /// The rows that the event yields for the views.
    pub(super) chunk: DecodedChunk,
    /// The event times of the oldest and the newest row.
    pub(super) times: Option<(Timestamp, Timestamp)>,
    pub(super) warnings: Vec<String>,
    /// Whether the source declares an `event_id`, which this event lacks.
    pub(super) lacks_id: bool,
}

pub(super) struct EventChecker {
    plan: Arc<Plan>,
    decoder: RecordDecoder,
    /// The seniority of each view.
    ranks: Arc<[usize]>,
    invalid_events: InvalidEvents,
}

impl EventChecker {
    pub(super) fn new(node: &Node, plan: &Arc<Plan>, source: SourceId, invalid_events: InvalidEvents) -> Self {
        let partition = PartitionId::of(source, 0).unwrap_or_default();
        let decoder = RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
        Self {
            plan: Arc::clone(plan),
            decoder: decoder.without_row_view().without_erasures(),
            ranks: node.plans.view_ranks(plan),
            invalid_events,
        }
    }

    fn as_raw<'r>(&self, new: &'r NewRecord) -> RawRecord<'r> {
        RawRecord {
            offset: self.decoder.position().next,
            log_timestamp: new.timestamp,
            // Skips the lateness check.
            admit: true,
            payload: new.payload.as_deref(),
            key: new.key.as_deref(),
            headers: RecordHeaders::new(&new.headers),
            leader_epoch: None,
        }
    }

    pub(super) async fn load_schemas(&mut self, node: &Node, new: &NewRecord, deadline: Instant) -> Result<(), Status> {
        loop {
            let Some(needed) = self.missing_schema(new) else { return Ok(()) };
            let schema = match node.schemas.wait_for(&needed, deadline).await {
                Err(_) if self.invalid_events == InvalidEvents::Appended && node.schemas.is_not_found(&needed) => {
                    Arc::new(ParsedSchema::Unknown)
                }
                found => found.map_err(|error| error.context(format!("schema {}", needed.id)))?,
            };
            self.decoder.schemas().add(needed.id, schema);
        }
    }

    fn missing_schema(&mut self, new: &NewRecord) -> Option<NeededSchema> {
        let record = self.as_raw(new);
        self.decoder.schemas().missing(&record)
    }

    /// Decodes a record, and assigns its default key if it has none. The error explains why the record is invalid.
    pub(super) fn check(
        &mut self,
        new: &mut NewRecord,
        mut inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> Result<CheckedEvent, String> {
        if let Some((name, _)) = new.headers.iter().find(|(name, _)| name.starts_with(RecordHeaders::ERASED)) {
            return Err(format!("the header `{name}` is reserved for erased records; use another name"));
        }

        let record = self.as_raw(new).unwrap_tombstone(self.decoder.source_plan());
        let source = &self.plan.sources[new.source];
        let decoder = &mut self.decoder;
        // If a field reads the record key, a default key would become that field's value.
        let needs_key = new.key.is_none() && !reads(source, RecordPart::Key);
        let needs_key_of_fields = needs_key && default_key::ignores_filters(source);
        let mut key_of_fields = None;
        let mut lacks_id = false;
        let mut times: Option<(Timestamp, Timestamp)> = None;
        let outcome = decoder.record_and_inspect(&record, |event| {
            if let Some(time) = event.event_time {
                times = Some(times.map_or((time, time), |(oldest, newest)| (oldest.min(time), newest.max(time))));
            }
            lacks_id |= is_id_missing(source, event);
            if needs_key_of_fields && key_of_fields.is_none() {
                key_of_fields = default_key::of_fields(&self.plan, &self.ranks, new.source, event);
            }
            inspect(event);
        });
        // Only the loader has the row's previous values, and so only the loader can judge the row.
        let awaits_values = decoder.last_row_key().is_some() && decoder.needs_previous_values(&record);
        let outcome = outcome.filter(|_| !awaits_values);
        let warning =
            outcome.and_then(|outcome| decoder.explainer().explain(&record, outcome)).map(InputQuotation::reveal);

        // Drain the decoder before any early return, so that nothing of this event affects the next one.
        let rounding = decoder.take_rounding();
        let chunk = decoder.cut().ok_or("it was not decoded")?;
        if let Some(RecordOutcome::Dead(reason)) = outcome {
            let verb = match self.invalid_events {
                InvalidEvents::Refused => "would become",
                InvalidEvents::Appended => "is",
            };
            return Err(format!("it {verb} a dead letter ({}): {}", reason.name(), warning.unwrap_or_default()));
        }
        // `explain_implausible_time` judges the last event time that the decoder saw. A record without an event time
        // leaves that of an earlier record in place, so the check is skipped then, unless there was no earlier record.
        let is_first_record = record.offset == 0;
        let has_time = times.is_some() || (is_first_record && !awaits_values);
        let implausible_time = has_time.then(|| decoder.explainer().explain_implausible_time()).flatten();
        // Ingest accepts such a time, so it is only a warning for an event that is appended in any case.
        if self.invalid_events == InvalidEvents::Refused
            && let Some(why) = implausible_time
        {
            return Err(why);
        }

        if needs_key {
            let row_key = self.decoder.changed_row().map(|changed| default_key::producer_key(&changed.key[..]));
            new.key = match needs_key_of_fields {
                true => key_of_fields,
                false => row_key.or_else(|| default_key::of_rows(&self.ranks, &chunk)),
            };
        }

        let mut warnings = warning.map_or_else(|| left_out_warnings(&self.plan, &chunk), |warning| vec![warning]);
        warnings.extend(rounding.lines(self.decoder.source_plan()));
        warnings.extend(implausible_time);
        Ok(CheckedEvent { chunk, times, warnings, lacks_id })
    }

    /// Passes the fields of a checked record to `inspect`, if its list of `explode` has no rows.
    pub(super) fn inspect_outer_fields(&self, new: &NewRecord, inspect: impl FnOnce(&ParsedRecord<'_>)) {
        self.decoder.inspect_outer_fields(&self.as_raw(new), inspect);
    }

    /// The declared fields that none of the events so far had.
    pub(super) fn missing_fields(&self) -> Vec<String> {
        let fields = &self.decoder.source_plan().fields;
        self.decoder.unseen_slots().iter().filter_map(|slot| Some(fields.get(*slot)?.name.clone())).collect()
    }
}

fn is_id_missing(source: &SourcePlan, event: &ParsedRecord<'_>) -> bool {
    let Some(declared) = &source.event_id else { return false };
    // The id is the last slot.
    match event.fields.get(source.slots().count() - 1) {
        Some(id @ DecodedField::Text(_)) => id.is_null(&declared.rules),
        Some(id) => id.key(declared).is_none(),
        None => true,
    }
}

/// For each view, names a feature that leaves out the event and gets a flag, although the event's fields are valid.
fn left_out_warnings(plan: &Plan, chunk: &DecodedChunk) -> Vec<String> {
    // The loader of a changing row may still supply its values.
    let of_events = |view: &&ViewPlan| !plan.source_of(view).has_table_log();
    let mut seen_views = BTreeSet::new();
    let flagged_rows = chunk.rows.heads().iter().filter(|head| head.bad != 0 && seen_views.insert(head.view));
    let warnings = flagged_rows.filter_map(|head| {
        let view = plan.views.get(usize::from(head.view)).filter(of_events)?;
        let measure_of = |feature: &FeaturePlan| view.ladders[feature.ladder].columns[feature.column].measure;
        let feature = view.features.iter().find(|feature| head.bad >> measure_of(feature) & 1 == 1)?;
        let measure = &view.measures[measure_of(feature)];

        let mut causes = Vec::new();
        match measure.items() {
            MeasureType::Texts => {
                causes.push(format!("its text is longer than `max_text_bytes`, {}", measure.text_bytes_max()));
            }
            MeasureType::Records => {
                causes.push(format!("a text is longer than {TEXT_BYTES_MAX} bytes; use truncate()"))
            }
            _ if measure.value.is_some() => causes.push("its value cannot be computed".to_owned()),
            _ => {}
        }
        if view.filter.iter().chain(&measure.filter).any(|filter| plan.source_of(view).may_leave_undecided(filter)) {
            causes.push("`where` cannot be evaluated".to_owned());
        }
        let [view, feature] = [&view.name, &feature.name];
        Some(format!(
            "`{feature}` of `{view}` skips the event, and gets the flag inexact_input: {}",
            causes.join(", or ")
        ))
    });
    warnings.collect()
}
