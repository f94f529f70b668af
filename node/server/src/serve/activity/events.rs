//! Collects the newest records of a source for the `ListEvents` call, each with its decoded fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedField, ParsedRecord, RecordDecoder, RecordOutcome};
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;

use super::keys::named_parts;
use super::tail::TailCollector;
use crate::past::PastRecord;

// These limits keep the description of one record short enough for a person to read.
const PAYLOAD_BYTES_MAX: usize = 4096;
const TEXT_CHARS_MAX: usize = 200;
const EVENTS_MAX: usize = 5;
const ENTITIES_MAX: usize = 16;

pub(super) struct NewestRecords {
    plan: Arc<Plan>,
    limit: usize,
    /// Whether the caller may see each view, by view index.
    visible_views: Vec<bool>,
    /// The greatest log timestamp of each partition so far.
    clocks: BTreeMap<PartitionId, Timestamp>,
    records: BTreeMap<ArrivalOrder, v1::RecentRecord>,
}

/// The sort key of a record. Within a partition, records sort by offset, whatever timestamps the producers have set.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ArrivalOrder {
    /// False for imported records, which sort before those of the log.
    is_in_log: bool,
    /// The greatest log timestamp in the partition up to this record.
    clock: Timestamp,
    offset: Offset,
    partition: PartitionId,
}

impl NewestRecords {
    pub(super) fn new(plan: Arc<Plan>, limit: usize, visible_views: Vec<bool>) -> Self {
        Self { plan, limit, visible_views, clocks: BTreeMap::new(), records: BTreeMap::new() }
    }

    pub(super) fn into_reply(self) -> v1::ListEventsResponse {
        v1::ListEventsResponse { records: self.records.into_values().rev().collect() }
    }

    fn entities(&self, rows: &RowBatch) -> Vec<v1::RecentEntity> {
        let mut entities: Vec<v1::RecentEntity> = Vec::new();
        for row in rows.iter().filter(|row| self.visible_views[usize::from(row.head.view)]) {
            let view = &self.plan.views[usize::from(row.head.view)];
            let keys = named_parts(view, row.key);
            if entities.len() < ENTITIES_MAX && entities.iter().all(|entity| entity.keys != keys) {
                entities.push(v1::RecentEntity { view: view.name.clone(), keys });
            }
        }
        entities
    }

    /// Adds a record, and drops the oldest one if there are more than `limit`.
    fn keep(&mut self, partition: PartitionId, record: v1::RecentRecord) {
        let clock = self.clocks.entry(partition).or_insert(Timestamp::MIN);
        if let Some(micros) = record.timestamp_micros {
            *clock = Timestamp(micros).max(*clock);
        }

        let order = ArrivalOrder { is_in_log: !partition.is_import(), clock: *clock, offset: record.offset, partition };
        self.records.insert(order, record);
        if self.records.len() > self.limit {
            self.records.pop_first();
        }
    }
}

impl TailCollector for NewestRecords {
    /// Twice the limit, because one partition may hold all of the newest records, each followed by a transaction
    /// marker.
    fn depth(&self, _: u64) -> u64 {
        2 * self.limit as u64
    }

    fn take(
        &mut self,
        record: &PastRecord<'_>,
        decoder: &mut RecordDecoder,
        schemas: &SharedSchemas,
    ) -> anyhow::Result<()> {
        let partition = decoder.partition();
        let source = &self.plan.sources[partition.source()];
        let mut events = Vec::new();
        let mut event_count = 0;
        let outcome = record.decode(decoder, schemas, |event| {
            event_count += 1;
            if events.len() < EVENTS_MAX {
                events.push(describe_event(source, event));
            }
        });

        let Some(outcome) = outcome? else { return Ok(()) };
        if is_erased(record, outcome, decoder) {
            // `cut` takes the rows decoded so far. Discard them, so that they are not shown with the next record.
            decoder.cut();
            return Ok(());
        }

        let payload = record.raw().and_then(|raw| raw.payload);
        let explanation = record.raw().and_then(|raw| decoder.explainer().explain(raw, outcome));
        let described = v1::RecentRecord {
            partition: (!partition.is_import()).then(|| partition.number()),
            offset: record.offset,
            timestamp_micros: record.visible_at.map(|time| time.0),
            payload: payload.map(|bytes| bytes[..bytes.len().min(PAYLOAD_BYTES_MAX)].to_vec()),
            payload_bytes: payload.map_or(0, |bytes| bytes.len() as u64),
            outcome: outcome_name(record, outcome).to_owned(),
            explanation: explanation.map(InputQuotation::reveal).unwrap_or_default(),
            events,
            event_count,
            entities: decoder.cut().map(|chunk| self.entities(&chunk.rows)).unwrap_or_default(),
        };
        self.keep(partition, described);
        Ok(())
    }
}

/// Whether the record belongs to an erased key. Refused records need a separate check: the decoder does not skip a
/// record with an unreadable payload, although its key or a header may identify the entity.
fn is_erased(record: &PastRecord<'_>, outcome: RecordOutcome, decoder: &mut RecordDecoder) -> bool {
    let has_erased_image = record.raw().is_some_and(|raw| decoder.erasure_matcher().blanked(raw).is_some());
    if decoder.erased().is_some() || has_erased_image {
        return true;
    }
    if outcome.refusal().is_none() {
        return false;
    }

    let Some(raw) = record.raw() else { return false };
    // `remains` returns what an erasure would leave of the record, which has no payload if all of it is erased.
    decoder.erasure_matcher().remains(raw).is_some_and(|remains| remains.payload.is_none())
}

fn outcome_name(record: &PastRecord<'_>, outcome: RecordOutcome) -> &'static str {
    match outcome.refusal() {
        Some(reason) => reason,
        None if record.raw().is_some_and(|raw| raw.payload.is_none()) => "tombstone",
        None if outcome == RecordOutcome::Unmatched => "unmatched",
        None => "decoded",
    }
}

fn describe_event(source: &SourcePlan, event: &ParsedRecord<'_>) -> v1::RecentEvent {
    let fields = source.slots().zip(event.fields).enumerate().map(|(slot, (field, value))| v1::RecentField {
        name: field.name.clone(),
        // The slot after the declared fields is the event time.
        value: match slot == source.fields.len() {
            true => event.event_time.map(|time| quoted(&time.to_string())),
            false => json_of(value),
        },
    });
    v1::RecentEvent { fields: fields.collect() }
}

fn json_of(value: &DecodedField<'_>) -> Option<String> {
    let is_number = |text: &str| text.len() <= TEXT_CHARS_MAX && text.parse::<serde_json::Number>().is_ok();
    Some(match value {
        DecodedField::Missing => return None,
        DecodedField::Null => "null".to_owned(),
        DecodedField::Bool(truth) => truth.to_string(),
        // A composite value without its text.
        DecodedField::Composite(text) if text.is_empty() => quoted("(a list or an object)"),
        DecodedField::Text(text) | DecodedField::Composite(text) | DecodedField::Invalid(text) => quoted(text),
        DecodedField::Bytes(bytes) => {
            quoted(&value.text().unwrap_or_else(|| format!("({} bytes)", bytes.len()).into()))
        }
        _ => match value.text() {
            Some(text) if is_number(&text) => text.into_owned(),
            text => quoted(text.as_deref().unwrap_or("(a time out of range)")),
        },
    })
}

fn quoted(text: &str) -> String {
    let shortened = text.char_indices().nth(TEXT_CHARS_MAX).map(|(end, _)| format!("{}…", &text[..end]));
    serde_json::Value::from(shortened.as_deref().unwrap_or(text)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_json_of_bounded_length() {
        let json = |value| json_of(&value).unwrap();
        assert_eq!(json(DecodedField::Number("12.50".into())), "12.50");
        assert_eq!(json(DecodedField::Text("12.50".into())), r#""12.50""#);
        assert_eq!(json(DecodedField::Float(f64::NAN)), r#""NaN""#);
        assert_eq!(json(DecodedField::Bytes(&[0xff, 0])), r#""(2 bytes)""#);
        assert_eq!(json(DecodedField::Text("ü".repeat(201).into())), format!("\"{}…\"", "ü".repeat(200)));
        assert_eq!(json_of(&DecodedField::Missing), None);
    }
}
