//! Reads the parts of a log record from named cells: a row of the event history, a line of `kcat -J`, or the like.

use std::borrow::Cow;

use anyhow::{Context, bail};
use arrow_array::Array;
use arrow_array::cast::AsArray as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord, RecordHeaders};
use featuregrid_actors::training::EventOrder;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{LatenessClock, Plan};
use featuregrid_protocol::time::{Timestamp, civil};
use serde_json::Value as Json;

use crate::input::cell::TableCell;
use crate::input::column::TableColumn;

pub(crate) type HeaderList = Vec<(String, Option<Vec<u8>>)>;

/// A column that holds one part of a log record. The fields of `FileRecord` describe the parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogColumn {
    Source,
    Partition,
    Offset,
    LogTimestamp,
    AppliedAt,
    Admit,
    Payload,
    PayloadBytes,
    PayloadBase64,
    Key,
    Headers,
}

impl LogColumn {
    /// In order of declaration.
    pub const ALL: [Self; 11] = [
        Self::Source,
        Self::Partition,
        Self::Offset,
        Self::LogTimestamp,
        Self::AppliedAt,
        Self::Admit,
        Self::Payload,
        Self::PayloadBytes,
        Self::PayloadBase64,
        Self::Key,
        Self::Headers,
    ];
    pub const PAYLOADS: [Self; 3] = [Self::Payload, Self::PayloadBytes, Self::PayloadBase64];

    /// Whether the column is used. When events are ordered by event time, the columns that describe their arrival are
    /// ignored.
    pub(crate) fn applies_to(self, order: EventOrder) -> bool {
        order == EventOrder::Arrival || !matches!(self, Self::Offset | Self::AppliedAt)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Partition => "partition",
            Self::Offset => "offset",
            Self::LogTimestamp => "log_timestamp",
            Self::AppliedAt => "applied_at",
            Self::Admit => "admit",
            Self::Payload => "payload",
            Self::PayloadBytes => "payload_bytes",
            Self::PayloadBase64 => "payload_base64",
            Self::Key => "key",
            Self::Headers => "headers",
        }
    }
}

/// A record with the parts that its file has.
#[derive(Default)]
pub struct FileRecord<'a> {
    pub source: Option<Cow<'a, str>>,
    pub partition: u32,
    pub offset: Option<Offset>,
    pub log_timestamp: Option<Timestamp>,
    /// When the record became visible to reads.
    pub applied_at: Option<Timestamp>,
    /// For a row of an import, when it first arrived. Unlike `applied_at`, it may fall from one record to the next.
    pub arrival: Option<Timestamp>,
    /// Whether the record bypasses the lateness check.
    pub admit: bool,
    pub payload: Option<Cow<'a, [u8]>>,
    /// The payload is JSON, whatever the format of its source is.
    pub is_json: bool,
    pub key: Option<Cow<'a, [u8]>>,
    pub headers: HeaderList,
}

impl<'a> FileRecord<'a> {
    /// The source that the record names, or else `default`.
    pub fn source(&self, plan: &Plan, default: SourceId) -> anyhow::Result<SourceId> {
        let Some(name) = &self.source else { return Ok(default) };
        let source = plan
            .sources
            .id_of(name)
            .with_context(|| format!("there is no source `{name}`; available: {}", plan.sources.names()))?;
        plan.sources[source].require_own_events().map_err(anyhow::Error::msg)?;
        Ok(source)
    }

    /// Converts the record for the decoder, with defaults for missing parts. `next` supplies a missing offset.
    #[inline]
    pub fn to_raw(
        &self,
        plan: &Plan,
        source: SourceId,
        next: impl FnOnce(PartitionId) -> Offset,
    ) -> anyhow::Result<(PartitionId, RawRecord<'_>)> {
        let number = self.partition;
        let partition = PartitionId::of(source, number).with_context(|| format!("there is no partition {number}"))?;
        let by_append_time =
            plan.source(source).is_some_and(|declared| declared.lateness_clock == LatenessClock::AppendTime);

        let raw = RawRecord {
            offset: self.offset.unwrap_or_else(|| next(partition)),
            // Two checks compare the event time with the log timestamp, and a record without one must pass both: `MAX`
            // keeps it from being in the future, and `admit` from being late.
            log_timestamp: self.log_timestamp.unwrap_or(Timestamp::MAX),
            admit: self.admit || (self.log_timestamp.is_none() && by_append_time),
            payload: self.payload.as_deref(),
            key: self.key.as_deref(),
            headers: RecordHeaders::new(&self.headers),
            leader_epoch: None,
        };
        Ok((partition, raw))
    }

    /// Like [`Self::to_raw`], with decoded values in place of a payload. In `fields`, the event timestamp follows the
    /// source's declared fields.
    #[inline]
    pub fn to_event<'f>(
        &self,
        plan: &Plan,
        source: SourceId,
        fields: &'f [DecodedField<'f>],
        next: impl FnOnce(PartitionId) -> Offset,
    ) -> anyhow::Result<(PartitionId, ParsedRecord<'f>)> {
        let (partition, RawRecord { offset, log_timestamp, admit, .. }) = self.to_raw(plan, source, next)?;
        let declared = &plan.sources[source];
        let event_time = fields[declared.record_fields()].event_time(&declared.event_timestamp.rules, declared.level);
        Ok((partition, ParsedRecord { offset, log_timestamp, admit, event_time, fields }))
    }

    pub fn set(&mut self, column: LogColumn, cell: TableCell<'a>) -> anyhow::Result<()> {
        self.parse(column, cell).with_context(|| format!("column `{}`", column.name()))
    }

    /// Sets the arrival from a cell of the column `name`.
    pub(crate) fn set_arrival(&mut self, name: &str, cell: TableCell<'_>) -> anyhow::Result<()> {
        self.arrival = match cell.with_whole_floats() {
            TableCell::Null => None,
            time => Some(timestamp(time).with_context(|| format!("column `{name}`"))?),
        };
        Ok(())
    }

    /// Like [`Self::set`], with fast paths for the column types of the event history.
    #[inline(always)]
    pub(crate) fn set_from(&mut self, column: LogColumn, cells: &'a TableColumn, row: usize) -> anyhow::Result<()> {
        if column == LogColumn::Headers {
            let was_list = self.set_header_list(&*cells.array, row);
            if was_list {
                return Ok(());
            }
        }

        cells.with_cell(
            row,
            #[inline(always)]
            |cell| {
                match (column, cell) {
                    (LogColumn::Partition, TableCell::Int(number)) if let Ok(number) = number.try_into() => {
                        self.partition = number;
                    }
                    (LogColumn::Offset, TableCell::Int(offset @ 0..)) => self.offset = Some(offset as Offset),
                    (LogColumn::LogTimestamp, TableCell::Time(time)) => self.log_timestamp = Some(time),
                    (LogColumn::AppliedAt, TableCell::Time(time)) => self.applied_at = Some(time),
                    (_, cell) => return self.set(column, cell),
                }
                Ok(())
            },
        )
    }

    /// Reads headers directly from an Arrow list, because JSON cannot hold bytes. Returns whether the cell is such a
    /// list.
    fn set_header_list(&mut self, array: &dyn Array, row: usize) -> bool {
        let Some(lists) = array.as_list_opt::<i32>() else { return false };
        // Most records have no headers, and slicing a list allocates.
        if lists.value_length(row) == 0 {
            return true;
        }

        let list = lists.value(row);
        let Some([names, values]) = list.as_struct_opt().map(|headers| headers.columns()) else { return false };
        let header =
            |at| (TableCell::of(names, at).into_text().into(), bytes(TableCell::of(values, at)).map(Vec::from));
        self.headers = (0..list.len()).map(header).collect();
        true
    }

    fn parse(&mut self, column: LogColumn, cell: TableCell<'a>) -> anyhow::Result<()> {
        match column {
            _ if matches!(cell, TableCell::Null) => {}
            LogColumn::Source => self.source = Some(cell.into_text()),
            LogColumn::Partition => self.partition = whole(cell)?.try_into()?,
            LogColumn::Offset => self.offset = Some(whole(cell)?),
            // Kafka marks a record without a timestamp with -1.
            LogColumn::LogTimestamp if matches!(cell, TableCell::Int(-1)) => {}
            LogColumn::LogTimestamp => self.log_timestamp = Some(timestamp(cell)?),
            LogColumn::AppliedAt => self.applied_at = Some(timestamp(cell)?),
            LogColumn::Admit => {
                self.admit = match cell {
                    TableCell::Bool(admit) => admit,
                    other => other.into_text().to_lowercase().parse().ok().context("it must be true or false")?,
                }
            }
            LogColumn::Payload => self.payload = bytes(cell),
            // If there already is a payload, a column with this name is a user's field, such as a size.
            LogColumn::PayloadBytes | LogColumn::PayloadBase64 if self.payload.is_some() => {}
            LogColumn::PayloadBytes => self.payload = bytes(cell),
            LogColumn::PayloadBase64 => self.payload = Some(BASE64_STANDARD.decode(&*cell.into_text())?.into()),
            LogColumn::Key => self.key = bytes(cell),
            LogColumn::Headers => {
                self.headers = headers(&cell.into_text()).context(r#"write {"NAME": "VALUE"} or ["NAME", "VALUE"]"#)?;
            }
        }
        Ok(())
    }
}

/// Parses a partition number or an offset.
fn whole(cell: TableCell<'_>) -> anyhow::Result<u64> {
    let number = match cell.clone().with_whole_floats() {
        TableCell::Int(int) => Some(int),
        other => other.into_text().parse().ok(),
    };
    match number {
        Some(number @ 0..) => Ok(number as u64),
        _ => bail!("{:.60} is not a position in a log; to ignore the column, add `--order time`", cell.into_json()),
    }
}

/// A timestamp, RFC 3339, a time as warehouses export it, or milliseconds since 1970.
fn timestamp(cell: TableCell<'_>) -> anyhow::Result<Timestamp> {
    if let TableCell::Time(time) = cell {
        return Ok(time);
    }
    let text = cell.into_text();
    if let Some(time) = text.parse().ok().and_then(Timestamp::from_millis) {
        return Ok(time);
    }
    Ok(Timestamp::parse(&text).or_else(|error| civil::parse_exported(&text).ok_or(error))?)
}

/// The bytes of a cell. A text loses its quotes; any other JSON value stays as written.
fn bytes(cell: TableCell<'_>) -> Option<Cow<'_, [u8]>> {
    Some(match cell {
        TableCell::Null => return None,
        TableCell::Bytes(bytes) => bytes.into(),
        other => match other.into_text() {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        },
    })
}

/// Parses headers from a JSON object, or from an array of alternating names and values as kcat prints them.
fn headers(json: &str) -> Option<HeaderList> {
    let header =
        |name: &str, value: &Json| (name.to_owned(), bytes(TableCell::of_json(&value.to_string())).map(Vec::from));
    match serde_json::from_str(json).ok()? {
        Json::Object(members) => Some(members.iter().map(|(name, value)| header(name, value)).collect()),
        Json::Array(items) => items.chunks(2).map(|pair| Some(header(pair[0].as_str()?, pair.get(1)?))).collect(),
        _ => None,
    }
}
