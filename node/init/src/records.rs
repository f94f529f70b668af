//! Samples the records of a log: finds their format, and decodes them as a node would.
//!
//! A node's decoder needs definitions, which do not exist yet. So a *trial decoder* is built from made-up ones.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use featuregrid_actors::decode::{
    RawRecord, RecordDecoder, RecordHeader, RecordHeaders, is_wrapped_tombstone, quote_non_finite, without_prefix,
};
use featuregrid_files::event_files::FileRecord;
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::{FieldPlan, PathStep, Plan, RecordFormat, RecordPart};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::time::Timestamp;
use serde_json::Value;

use crate::InferenceOptions;
use crate::names::scalar;
use crate::sample::{EventSample, members_in_order, time_value};
use crate::schemas;

pub(crate) struct SampledRecord {
    pub(crate) partition: u32,
    timestamp: Option<Timestamp>,
    key: Option<Vec<u8>>,
    payload: Option<Vec<u8>>,
    headers: Vec<RecordHeader>,
}

impl SampledRecord {
    pub(crate) fn of(partition: u32, raw: &RawRecord<'_>) -> Self {
        Self {
            partition,
            // `Timestamp::MAX` means that the record has no timestamp.
            timestamp: Some(raw.log_timestamp).filter(|time| *time < Timestamp::MAX),
            key: raw.key.map(Vec::from),
            payload: raw.payload.map(Vec::from),
            headers: raw.headers.to_vec(),
        }
    }

    pub(crate) fn of_file(FileRecord { partition, log_timestamp, key, payload, headers, .. }: FileRecord<'_>) -> Self {
        Self { partition, timestamp: log_timestamp, key: key.map(Vec::from), payload: payload.map(Vec::from), headers }
    }

    /// The record as input for a trial decoder, with a timestamp that passes every check.
    fn probe(&self, offset: usize) -> RawRecord<'_> {
        RawRecord {
            offset: offset as u64,
            log_timestamp: Timestamp(0),
            admit: true,
            payload: self.payload.as_deref(),
            key: self.key.as_deref(),
            headers: RecordHeaders::new(&self.headers),
            leader_epoch: None,
        }
    }

    /// Starts the record's row in the sample with its partition, timestamp and key, which do not depend on the payload
    /// format.
    fn begin_row(&self, sample: &mut EventSample) {
        sample.partitions.push(self.partition);
        if let Some(time) = self.timestamp {
            sample.put(RecordPart::Record, &["timestamp".to_owned()], time_value(time));
        }

        let Some(key) = self.key.as_deref() else { return };
        // A leading zero byte marks a binary key with a schema id.
        let has_schema_id = key.starts_with(&[0]);
        if let Some(json) = json_object(key) {
            sample.put_cell(RecordPart::Key, &[], TableCell::Nested(json.into()));
        } else if !has_schema_id && let Ok(text) = str::from_utf8(key) {
            sample.put_cell(RecordPart::Key, &[], TableCell::Text(text.into()));
        }
    }
}

pub(crate) fn read(records: &[SampledRecord], topic: &str, options: &InferenceOptions) -> anyhow::Result<EventSample> {
    let (tombstones, records): (Vec<&SampledRecord>, Vec<&SampledRecord>) =
        records.iter().partition(|record| record.payload.as_deref().is_none_or(is_wrapped_tombstone));
    ensure!(!records.is_empty(), "it has no records; produce some events first, or name a file with some");
    let payloads = || records.iter().filter_map(|record| record.payload.as_deref());
    let mut sample = EventSample::default();
    // The rows are in arrival order, and are the payloads of records.
    sample.is_log = true;
    sample.has_records = true;
    sample.tombstones = tombstones.len();

    let is_mostly_json = options.schema.is_none() && 2 * payloads().filter_map(json_object).count() > records.len();
    if is_mostly_json {
        for (record, payload) in records.iter().zip(payloads()) {
            let Some(json) = json_object(payload) else { continue };
            record.begin_row(&mut sample);
            sample.put_cell(RecordPart::Payload, &[], TableCell::Nested(json.into()));
        }
        // Kafka Connect's envelope declares types that the values alone do not show.
        if let Some(record) = records.last() {
            schemas::add_connect_settings(&mut sample, RecordPart::Payload, record.payload.as_deref());
            schemas::add_connect_settings(&mut sample, RecordPart::Key, record.key.as_deref());
        }
    } else {
        decode(&records, topic, options, &mut sample)?;
    }

    let skipped = records.len() - sample.rows();
    ensure!(
        sample.rows() > 0,
        "no record is valid as `format: {:.60}`; check the flags and the producer",
        sample.format
    );
    if skipped > 0 {
        sample
            .warnings
            .push(format!("{skipped} of {} records cannot be decoded, and will be dead letters", records.len()));
    }
    Ok(sample)
}

/// The text of a JSON object, repaired as for a source with `reading: 2`: without a prefix such as a byte order mark,
/// and with non-finite numbers quoted. Returns `None` for other payloads.
fn json_object(bytes: &[u8]) -> Option<String> {
    let text = str::from_utf8(without_prefix(bytes)).ok()?;
    Some(quote_non_finite(text).unwrap_or_else(|| text.to_owned())).filter(|text| members_in_order(text).is_some())
}

/// Samples records in Avro, Protobuf, CSV or plain text, whose field names are not in the payload itself.
fn decode(
    records: &[&SampledRecord],
    topic: &str,
    options: &InferenceOptions,
    sample: &mut EventSample,
) -> anyhow::Result<()> {
    let mut registry = OfflineSchemas::new(None, options.registry.clone());
    let found = registered_schemas(records, topic, options, &mut registry)?;
    sample.format = format_setting(records, &found, options)?;
    let paths = value_paths(topic, &sample.format, &found)?;

    // Decode each record with one field for each path.
    let mut decoder = trial_decoder(topic, &sample.format, &paths)?;
    for (offset, record) in records.iter().enumerate() {
        let raw = record.probe(offset);
        decoder.schemas().load(&raw, |needed| registry.get(needed))?;
        decoder.record_and_inspect(&raw, |event| {
            record.begin_row(sample);
            for ((part, path), value) in paths.iter().zip(event.fields) {
                sample.put(*part, path, value.clone());
            }
        });
    }
    Ok(())
}

/// The YAML value of `format`. The format follows from the first registered schema, or else from the user's schema, or
/// else from the text of the payloads.
fn format_setting(
    records: &[&SampledRecord],
    registered: &[(RecordPart, Arc<ParsedSchema>)],
    options: &InferenceOptions,
) -> anyhow::Result<String> {
    Ok(match (registered.first().map(|(_, schema)| &**schema), &options.schema) {
        (Some(ParsedSchema::Avro(_)), _) => "avro".to_owned(),
        (Some(ParsedSchema::Protobuf(_)), _) => "protobuf".to_owned(),
        (Some(_), _) => bail!("the registry has no Avro or Protobuf schema for its records; check `--schema-registry`"),
        (None, Some(schema)) => {
            let kind = if serde_json::from_str::<Value>(schema).is_ok() { "avro" } else { "protobuf" };
            let message = options.message.as_ref().map(|name| format!("message: {}, ", scalar(name)));
            format!("{{ {kind}: {{ {}schema: {} }} }}", message.unwrap_or_default(), scalar(schema.trim()))
        }
        (None, None) => textual_format(records, options)?,
    })
}

/// The paths of all values that a record in `format` can have.
fn value_paths(
    topic: &str,
    format: &str,
    registered: &[(RecordPart, Arc<ParsedSchema>)],
) -> anyhow::Result<Vec<(RecordPart, Vec<String>)>> {
    let mut paths: Vec<(RecordPart, Vec<String>)> = Vec::new();
    let mut add = |part, more: Vec<Vec<String>>| paths.extend(more.into_iter().map(|path| (part, path)));
    // This decoder is built only to have `format` parsed.
    match &trial_decoder(topic, format, &[])?.source_plan().format {
        RecordFormat::Csv(csv) => add(RecordPart::Payload, csv.columns.iter().map(|name| vec![name.clone()]).collect()),
        RecordFormat::Binary(binary) => {
            if let Some(schema) = &binary.schema {
                add(RecordPart::Payload, schemas::paths(schema));
            }
        }
        _ => add(RecordPart::Payload, vec![vec![RecordFormat::TEXT_PATH.to_owned()]]),
    }
    for (part, schema) in registered {
        add(*part, schemas::paths(schema));
    }
    Ok(paths)
}

/// The schemas that the keys and payloads refer to by id; none if the user has supplied a schema.
fn registered_schemas(
    records: &[&SampledRecord],
    topic: &str,
    options: &InferenceOptions,
    registry: &mut OfflineSchemas,
) -> anyhow::Result<Vec<(RecordPart, Arc<ParsedSchema>)>> {
    // The format is not known yet, but an Avro decoder finds the ids of Protobuf records too.
    let mut decoder = trial_decoder(topic, "avro", &[])?;
    if options.schema.is_some() {
        return Ok(Vec::new());
    }

    let mut found = Vec::new();
    for record in records {
        decoder.schemas().load(&record.probe(0), |needed| {
            ensure!(options.registry.is_some(), "its records have schema ids; add `--schema-registry URL`");
            let part = if needed.subject.is_key { RecordPart::Key } else { RecordPart::Payload };
            let schema = registry.get(needed)?;
            found.push((part, Arc::clone(&schema)));
            anyhow::Ok(schema)
        })?;
    }
    Ok(found)
}

/// The `format` setting for text payloads: CSV if some delimiter splits most of them into several cells, and otherwise
/// plain text.
fn textual_format(records: &[&SampledRecord], options: &InferenceOptions) -> anyhow::Result<String> {
    let texts = records.iter().filter_map(|record| str::from_utf8(record.payload.as_deref()?).ok());
    let texts: Vec<&str> =
        texts.filter(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace())).collect();
    ensure!(
        2 * texts.len() > records.len(),
        "its records are neither JSON nor text, and have no schema id; for plain Avro or Protobuf, add `--schema FILE`"
    );
    ensure!(
        !texts[0].starts_with(['[', '{']),
        "its records are not JSON objects; a source for lists needs `explode`, so write it by hand"
    );

    // Scores a delimiter by how many payloads have the median number of cells, and then by that number.
    let score = |delimiter: u8| {
        let cells = |text: &&str| {
            let mut reader =
                csv::ReaderBuilder::new().has_headers(false).delimiter(delimiter).from_reader(text.as_bytes());
            reader.byte_records().next().and_then(Result::ok).map_or(0, |row| row.len())
        };
        let mut widths: Vec<usize> = texts.iter().map(cells).collect();
        widths.sort_unstable();
        let median = widths[widths.len() / 2];
        let payloads_alike = widths.iter().filter(|width| **width == median).count();
        (median > 1).then_some((payloads_alike, median, delimiter))
    };
    let Some((_, width, delimiter)) = b",;\t|".iter().copied().filter_map(score).max() else {
        return Ok("text".to_owned());
    };

    let columns: Vec<String> = match options.columns.len() {
        0 => (1..=width).map(|number| format!("column_{number}")).collect(),
        named if named == width => options.columns.iter().map(|name| scalar(name)).collect(),
        named => bail!("`--columns` has {named} names, but the records have {width} cells; name every column"),
    };
    Ok(format!(
        "{{ csv: {{ columns: [{}], delimiter: {} }} }}",
        columns.join(", "),
        scalar(&char::from(delimiter).to_string())
    ))
}

/// Builds a trial decoder whose first fields are the raw values at `paths`. The last field is the record key, so that
/// the key's schema is loaded too.
fn trial_decoder(topic: &str, format: &str, paths: &[(RecordPart, Vec<String>)]) -> anyhow::Result<RecordDecoder> {
    let text = format!(
        "project: sample
entities: {{ record: {{ join_keys: [key] }} }}
sources:
  sample:
    kafka: {{ topic: sample }}
    format: {format}
    fields: {{ key: {{ from: key }} }}
    event_timestamp: {{ from: record, path: timestamp }}
feature_views: {{ sample: {{ entity: record, source: sample, features: {{ n: {{ count: true, window: 1h }} }} }} }}"
    );
    let mut plan: Plan = definition::compile(&text, "", None, ControlIndex(0))
        .map_err(|mistakes| anyhow!("{}", mistakes.list[0].message))
        .context("check `--schema`, `--message` and `--columns`")?;

    let field = |(from, path): &(RecordPart, Vec<String>)| FieldPlan {
        from: *from,
        path: path.iter().cloned().map(PathStep::Name).collect(),
        ..FieldPlan::default()
    };
    let source = &mut plan.sources[0];
    topic.clone_into(&mut source.topic);
    source.fields.splice(..0, paths.iter().map(field));
    Ok(RecordDecoder::without_views(Arc::new(plan), PartitionId::default(), PartitionPosition::start(0)))
}
