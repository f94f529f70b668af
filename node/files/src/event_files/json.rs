//! Reads events from JSON. The rows are either bare payloads, or *log records*, which wrap a payload with its offset
//! and other metadata, as `kcat -J` prints them. The first row determines which.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_actors::training::EventOrder;
use featuregrid_protocol::plan::{PathStep, RecordFormat, RecordPart};
use serde_json::value::RawValue;

use super::EventFile;
use super::added_members::AddedMembers;
use super::block::BlockRows;
use super::feed::EventFeed;
use super::log_record::{FileRecord, LogColumn};
use super::member_warnings::MemberWarnings;
use super::visitor::{RecordVisitor, RowOfBlock};
use crate::input::cell::{TableCell, repaired};
use crate::input::{ArrivalTimes, BATCH_BYTES, BATCH_ROWS, JsonLayout, JsonRows, RowLocation, members};

pub(super) type JsonMembers<'a> = BTreeMap<String, &'a RawValue>;

/// The member in which `kcat -J` prints the log timestamp.
const KCAT_TIMESTAMP: &str = "ts";

pub(super) fn read<'p>(file: EventFile<'p>, mut rows: JsonRows, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
    let Some((first_line, first_text)) = rows.next().transpose()? else { return Ok(()) };
    let first_json = repaired(&first_text);
    let first_members = members(&first_json).unwrap_or_default();
    let has_log_records = is_log_record(&file, &first_text);
    // An array of payloads is treated like a CSV file: its rows have no order of arrival, and names match loosely.
    let is_tabular = rows.layout == JsonLayout::Array && !has_log_records;
    let order = feed.begin_file(is_tabular)?;

    let added_members =
        if has_log_records { AddedMembers::default() } else { AddedMembers::new(&file, &first_members, is_tabular) };
    let is_json = are_payloads_json(&file.source.format, has_log_records, &first_members);
    // A producer that sends the file line by line also sends its byte order mark. So the mark is restored, and the
    // source's `reading` setting decides its effect, as in a topic.
    let restores_mark = rows.is_marked && rows.layout == JsonLayout::Lines && !has_log_records;
    if feed.notation.arrivals == ArrivalTimes::Ignored && has_applied_at(&file, has_log_records, &first_members) {
        feed.warn(file.path(), ArrivalTimes::IGNORED_WARNING.to_owned())?;
    }
    let arrival_member = feed.notation.arrivals.column().map(str::to_owned);
    let reader =
        Arc::new(JsonReader { file, order, has_log_records, is_json, restores_mark, added_members, arrival_member });

    let mut member_warnings = MemberWarnings::new(&reader.added_members, is_tabular);
    let mut rows = [Ok((first_line, first_text))].into_iter().chain(rows).peekable();
    while rows.peek().is_some() {
        let mut block = JsonBlock { reader: Arc::clone(&reader), text: String::new(), rows: Vec::new() };
        // The rows before an unreadable one are sent, because one of them may have the first error.
        let filled = block.fill(&mut rows);
        for (line, place) in &block.rows {
            for warning in member_warnings.note_row(*line, &block.text[place.clone()]) {
                feed.warn(reader.file.path(), warning)?;
            }
        }
        feed.records(BlockRows::Json(block), order)?;
        filled?;
    }
    Ok(())
}

/// Whether a row has a member `applied_at` that is not a field of its source.
fn has_applied_at(file: &EventFile<'_>, is_log_record: bool, row: &JsonMembers<'_>) -> bool {
    let name = LogColumn::AppliedAt.name();
    let is_declared = || file.source.slots().any(|field| field.path.first().and_then(PathStep::name) == Some(name));
    member(row, name).is_some() && (is_log_record || !is_declared())
}

/// Whether the payloads must be decoded as JSON rather than in the source's `format`, judged by the first row.
fn are_payloads_json(format: &RecordFormat, has_log_records: bool, first_members: &JsonMembers<'_>) -> bool {
    if matches!(format, RecordFormat::Text) {
        return false;
    }
    if has_log_records {
        // kcat prints Avro as JSON if it has the registry.
        return member(first_members, "payload").is_some_and(|payload| payload.starts_with('{'));
    }
    // For a CSV source, the lines are either JSON objects or raw CSV records, which have no members.
    let is_raw_csv = matches!(format, RecordFormat::Csv(_)) && first_members.is_empty();
    !is_raw_csv
}

/// Sends JSON payloads in blocks. The caller has already converted the rows of a table source's file to them.
pub struct PayloadSender<'p>(JsonBlock<'p>);

impl<'p> PayloadSender<'p> {
    pub fn new(file: EventFile<'p>, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<Self> {
        let order = feed.begin_file(false)?;
        let added_members = AddedMembers::default();
        let reader = Arc::new(JsonReader {
            file,
            order,
            has_log_records: false,
            is_json: true,
            restores_mark: false,
            added_members,
            arrival_member: None,
        });
        Ok(Self(JsonBlock { reader, text: String::new(), rows: Vec::new() }))
    }

    pub fn push(&mut self, line: usize, payload: &[u8], feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        self.0.fill([Ok((line, str::from_utf8(payload)?.to_owned()))].into_iter())?;
        if self.0.len() < BATCH_ROWS && self.0.text.len() < BATCH_BYTES { Ok(()) } else { self.flush(feed) }
    }

    pub fn flush(&mut self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let empty = JsonBlock { reader: Arc::clone(&self.0.reader), text: String::new(), rows: Vec::new() };
        feed.records(BlockRows::Json(std::mem::replace(&mut self.0, empty)), self.0.reader.order)
    }
}

/// What the blocks of one file share.
struct JsonReader<'p> {
    file: EventFile<'p>,
    order: EventOrder,
    /// Whether the rows are log records, with an offset and a payload, rather than bare payloads.
    has_log_records: bool,
    /// The payloads are JSON, whatever the format of their source is.
    is_json: bool,
    /// Whether the file's byte order mark is put back in front of the first line.
    restores_mark: bool,
    /// Supplies declared members that a payload lacks, from a similarly named member or a `name=value` folder.
    added_members: AddedMembers<'p>,
    /// The member with the arrivals that an import stores.
    arrival_member: Option<String>,
}

pub struct JsonBlock<'p> {
    reader: Arc<JsonReader<'p>>,
    text: String,
    /// The first line of each row in the file, and its place in `text`.
    rows: Vec<(usize, Range<usize>)>,
}

impl JsonBlock<'_> {
    fn fill(&mut self, rows: impl Iterator<Item = anyhow::Result<(usize, String)>>) -> anyhow::Result<()> {
        for row in rows.take(BATCH_ROWS) {
            let (line, text) = row?;
            self.rows.push((line, self.text.len()..self.text.len() + text.len()));
            self.text.push_str(&text);
            if self.text.len() >= BATCH_BYTES {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn read(&self, rows: Range<usize>, visitor: &mut impl RecordVisitor) -> anyhow::Result<()> {
        let JsonReader { ref file, order, has_log_records, is_json, restores_mark, ref added_members, .. } =
            *self.reader;
        for index in rows {
            let (line, place) = self.rows[index].clone();
            let at = RowLocation::Line(file.path(), line);
            let original = &self.text[place];
            let extended = added_members.extend(original).with_context(|| at.to_string())?;
            let mut text = extended.map_or(Cow::Borrowed(original), Cow::Owned);
            if restores_mark && line == 1 {
                text.to_mut().insert(0, '\u{feff}');
            }

            let record = if has_log_records { log_record(&text, order) } else { payload_record(&text, file) };
            record
                .and_then(|mut record| {
                    if let Some(name) = &self.reader.arrival_member {
                        read_arrival(&mut record, name, original)?;
                    }
                    visitor.record(file.id, &FileRecord { is_json, ..record }, RowOfBlock { index, at: &at })
                })
                .with_context(|| at.to_string())?;
        }
        Ok(())
    }
}

/// Sets the arrival of `record` from the member `name` of its row, if the row has one.
fn read_arrival(record: &mut FileRecord<'_>, name: &str, text: &str) -> anyhow::Result<()> {
    let json = repaired(text);
    let row = members(&json).unwrap_or_default();
    record.set_arrival(name, member(&row, name).map_or(TableCell::Null, TableCell::of_json))
}

/// The JSON text of a member. An exact name is preferred to one that differs in case.
fn member<'a>(row: &JsonMembers<'a>, name: &str) -> Option<&'a str> {
    let value = row.get(name).or_else(|| Some(row.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?.1));
    value.map(|value| value.get())
}

fn has_offset_and_payload(row: &JsonMembers<'_>) -> bool {
    let has = |column: LogColumn| member(row, column.name()).is_some();
    has(LogColumn::Offset) && [LogColumn::Payload, LogColumn::PayloadBase64].into_iter().any(has)
}

/// Whether a row is a log record. A bare event may also have members `offset` and `payload`. Such an event is
/// recognized by having its event time and members that no log record has, unless the row is kcat's output.
pub(super) fn is_log_record(file: &EventFile<'_>, text: &str) -> bool {
    let row = &members(text).unwrap_or_default();
    let time = &file.source.event_timestamp;
    let has_time = time.from == RecordPart::Payload && follow_json(text, &time.path) != DecodedField::Missing;
    let is_of_kcat = ["topic", "partition", KCAT_TIMESTAMP].iter().all(|name| row.contains_key(*name));
    let has_others = row.keys().any(|name| LogColumn::ALL.iter().all(|column| column.name() != name));
    let is_bare_event = has_time && has_others && !is_of_kcat;
    has_offset_and_payload(row) && !is_bare_event
}

/// Wraps a bare payload. In a source with `row_key`, the payload may also carry the log timestamp, as a tabular file
/// can.
fn payload_record<'t>(text: &'t str, file: &EventFile<'_>) -> anyhow::Result<FileRecord<'t>> {
    // The line `null` is a tombstone.
    let mut record = FileRecord { payload: (text != "null").then(|| text.as_bytes().into()), ..FileRecord::default() };
    if !file.source.has_row_key() {
        return Ok(record);
    }

    let json = repaired(text);
    if let Ok(row) = members(&json)
        && let Some(time) = member(&row, LogColumn::LogTimestamp.name())
    {
        // `record` cannot borrow from the repaired text.
        let mut parsed = FileRecord::default();
        parsed.set(LogColumn::LogTimestamp, TableCell::of_json(time))?;
        record.log_timestamp = parsed.log_timestamp;
    }
    Ok(record)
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
