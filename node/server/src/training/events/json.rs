//! Reads events from JSON: payloads, or log records. The first row determines which.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_actors::training::EventOrder;
use featuregrid_protocol::plan::{PathStep, RecordFormat, RecordPart};
use serde_json::value::RawValue;

use super::columns::{FieldUse, named_slots};
use super::log_record::{FileRecord, LogColumn};
use super::{EventFile, EventSink};
use crate::input::cell::{TableCell, json_object};
use crate::input::{JsonLayout, JsonRows, RowLocation, members, names};

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// The member in which `kcat -J` prints the log timestamp.
const KCAT_TIMESTAMP: &str = "ts";

pub(super) fn read(file: &EventFile<'_>, mut rows: JsonRows, sink: &mut EventSink<'_>) -> anyhow::Result<()> {
    let Some(first) = rows.next().transpose()? else { return Ok(()) };
    let first_members = members(&first.1).unwrap_or_default();
    let is_log = is_log_record(file, &first.1, &first_members);
    let is_table = rows.layout == JsonLayout::Array && !is_log;
    let order = sink.begin_file(is_table)?;
    let added = if is_log { AddedMembers::default() } else { AddedMembers::new(file, &first_members, is_table, sink) };
    let is_json = match file.source.format {
        RecordFormat::Text => false,
        // kcat prints Avro as JSON if it has the registry.
        _ if is_log => member(&first_members, "payload").is_some_and(|payload| payload.starts_with('{')),
        RecordFormat::Csv { .. } => !first_members.is_empty(),
        RecordFormat::Json | RecordFormat::Binary(_) => true,
    };
    // A producer that sends the file line by line sends the mark too, so `reading` determines its effect, as in a topic.
    let restores_mark = rows.is_marked && rows.layout == JsonLayout::Lines && !is_log;
    for row in [Ok(first)].into_iter().chain(rows) {
        let (line, text) = row?;
        let at = RowLocation::Line(file.path, line);
        let mut text = added.extend(&text).unwrap_or(text);
        if restores_mark && line == 1 {
            text.insert(0, '\u{feff}');
        }
        let record = if is_log {
            log_record(&text, order)
        } else {
            Ok(FileRecord { payload: (text != "null").then(|| text.as_bytes().into()), ..FileRecord::default() })
        };
        record
            .and_then(|record| sink.record(file.id, &FileRecord { is_json, ..record }, at))
            .with_context(|| at.to_string())?;
    }
    Ok(())
}

fn member<'a>(row: &Members<'a>, name: &str) -> Option<&'a str> {
    let value = row.get(name).or_else(|| Some(row.iter().find(|(own, _)| own.eq_ignore_ascii_case(name))?.1));
    value.map(|value| value.get())
}

fn has_offset_and_payload(row: &Members<'_>) -> bool {
    let has = |column: LogColumn| member(row, column.name()).is_some();
    has(LogColumn::Offset) && [LogColumn::Payload, LogColumn::PayloadBase64].into_iter().any(has)
}

/// An event may have members `offset` and `payload` of its own. It is recognized by its time.
fn is_log_record(file: &EventFile<'_>, text: &str, row: &Members<'_>) -> bool {
    let time = &file.source.event_timestamp;
    let has_time = time.from == RecordPart::Payload && follow_json(text, &time.path) != DecodedField::Missing;
    let is_of_kcat = ["topic", "partition", KCAT_TIMESTAMP].iter().all(|name| row.contains_key(*name));
    let has_others = row.keys().any(|name| LogColumn::ALL.iter().all(|column| column.name() != name));
    has_offset_and_payload(row) && (is_of_kcat || !has_others || !has_time)
}

fn log_record(text: &str, order: EventOrder) -> anyhow::Result<FileRecord<'_>> {
    let row = members(text)?;
    if member(&row, LogColumn::Offset.name()).is_none() {
        bail!("`offset` is missing; the first row is a log record, so all rows must be");
    }
    let mut record = FileRecord::default();
    let columns = LogColumn::ALL.into_iter().filter(|column| column.applies_to(order));
    for column in columns {
        let value = member(&row, column.name());
        let value = if column == LogColumn::LogTimestamp { value.or(member(&row, KCAT_TIMESTAMP)) } else { value };
        record.set(column, value.map_or(TableCell::Null, TableCell::of_json))?;
    }
    Ok(record)
}

/// Members that the definitions declare, and that the payloads of a file have under another name or in a folder name.
#[derive(Default)]
struct AddedMembers<'a> {
    /// The declared name and that of the file.
    aliases: Vec<(&'a str, String)>,
    constants: Vec<(&'a str, TableCell<'a>)>,
}

impl<'a> AddedMembers<'a> {
    fn new(file: &EventFile<'a>, first: &Members<'_>, is_table: bool, sink: &mut EventSink<'_>) -> Self {
        let mut added = Self::default();
        let is_declared = |name: &str| {
            file.source.slots().any(|field| matches!(field.path.first(), Some(PathStep::Name(own)) if own == name))
        };
        let unused = first.keys().filter(|name| !is_declared(name));
        let find = |name: &str| unused.clone().nth(names::find(unused.clone(), name)?);
        for (slot, (name, field)) in named_slots(file.source).enumerate() {
            let (RecordPart::Payload, [PathStep::Name(step), rest @ ..]) = (field.from, &*field.path) else { continue };
            if first.contains_key(step) {
                continue;
            }
            if let Some(alias) = find(step).or(find(name).filter(|_| is_table && rest.is_empty())) {
                if !is_table {
                    sink.warn(
                        file.path,
                        format!("`{alias}` is read as `{step}`; in a topic, names must match exactly"),
                    );
                }
                added.aliases.push((step, alias.clone()));
            } else if let Some((_, Some(value))) = file.constants.iter().find(|(own, _)| names::are_alike(own, step)) {
                let usage = FieldUse::of(sink.plan, file.id, file.source, slot);
                added.constants.push((step, usage.typed(TableCell::Text(value.into()), field)));
            }
        }
        added
    }

    /// The payload with the members, or `None` if it stays as it is.
    fn extend(&self, payload: &str) -> Option<String> {
        if self.aliases.is_empty() && self.constants.is_empty() {
            return None;
        }
        let row = members(payload).ok()?;
        let own = row.iter().map(|(name, value)| (name.as_str(), *value));
        let aliases = self.aliases.iter().filter_map(|(name, alias)| Some((*name, *row.get(alias)?)));
        // Of repeated members, the decoder takes the last.
        let verbatim = aliases.chain(own).map(|(name, value)| (name, TableCell::Nested(value.get().into())));
        Some(json_object(self.constants.iter().cloned().chain(verbatim)))
    }
}
