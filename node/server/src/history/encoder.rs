//! Encodes events as the columns of one Parquet file, in memory.
//!
//! `payload` is the raw event, from which any definition can be computed, including later ones. The columns of declared
//! fields are for direct queries; they are null where a value does not have the declared type.
//!
//! A *slot* is an index into the decoded fields of an event. With `explode`, one record yields several events, one for
//! each element of a list. `admit` marks a replayed dead letter, which bypasses the lateness check.

use std::sync::Arc;

use arrow_array::builder::{
    BooleanBuilder, Decimal128Builder, Float64Builder, Int32Builder, Int64Builder, StringBuilder,
    TimestampMicrosecondBuilder,
};
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field as Column, Schema, SchemaRef, TimeUnit};
use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord};
use featuregrid_archive::{checksums, history_format};
use featuregrid_base::memory;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::{HistoryFileMetadata, METADATA_KEY};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::number::{NumericDomain, ParsedNumber, WIDE_DIGITS};
use featuregrid_protocol::plan::{FieldKind, FieldPlan, SourcePlan};
use featuregrid_protocol::time::Timestamp;
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;

use super::raw_columns::RawColumns;

/// Rows handed to the writer at a time.
const BATCH_ROWS: usize = 8192;
/// Payload bytes handed to the writer at a time, unless a single payload is larger. A text column is limited to 2 GiB.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// The decimal precision that holds any `i64`.
const DIGITS: u8 = 19;
const UTC: &str = "UTC";

/// Columns that every file has or derives from its path. A declared field with such a name is only in the payload,
/// as vectors are.
const RESERVED_COLUMNS: [&str; 10] = [
    "event_timestamp",
    "event_id",
    "partition",
    "offset",
    "log_timestamp",
    "applied_at",
    "admit",
    "payload",
    "source",
    "day",
];

pub(super) struct EventEncoder {
    writer: ArrowWriter<Vec<u8>>,
    schema: SchemaRef,
    partition: i32,
    /// Slots of the declared fields that have a column, and their columns.
    fields: Vec<(usize, ColumnBuilder)>,
    /// The slot of the event id, where the source has one.
    id_slot: Option<usize>,
    event_timestamp: TimestampMicrosecondBuilder,
    event_id: StringBuilder,
    partitions: Int32Builder,
    offset: Int64Builder,
    /// Only sources with `explode` have this column.
    row: Option<Int32Builder>,
    log_timestamp: TimestampMicrosecondBuilder,
    applied_at: TimestampMicrosecondBuilder,
    admit: BooleanBuilder,
    raw: RawColumns,
    /// All declared fields of the source, indexed by slot.
    declared: Vec<FieldPlan>,
    /// The number of rows in the current batch.
    rows: usize,
    /// The size of the records in the current batch.
    payload_bytes: usize,
    /// The approximate encoded size of the flushed batches.
    bytes: usize,
}

/// A column of a declared field.
enum ColumnBuilder {
    Text(StringBuilder),
    Bool(BooleanBuilder),
    Int(Int64Builder),
    Float(Float64Builder),
    Decimal(NumericDomain, Decimal128Builder),
    /// A decimal of more than 64 bits, with its scale.
    WideDecimal(u8, Decimal128Builder),
    Timestamp(TimestampMicrosecondBuilder),
}

fn timestamp_builder() -> TimestampMicrosecondBuilder {
    TimestampMicrosecondBuilder::new().with_timezone(UTC)
}

/// The columns of a file, in the order in which `flush_batch` writes them.
fn file_schema(source: &SourcePlan, fields: &[(usize, ColumnBuilder)], row_column: Option<&str>) -> Schema {
    let timestamp_type = || DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into()));
    let mut columns =
        vec![Column::new("event_timestamp", timestamp_type(), false), Column::new("event_id", DataType::Utf8, true)];
    columns.extend(fields.iter().map(|(slot, builder)| Column::new(&source.fields[*slot].name, builder.kind(), true)));
    columns.extend([
        Column::new("partition", DataType::Int32, false),
        Column::new("offset", DataType::Int64, false),
        Column::new("log_timestamp", timestamp_type(), true),
        Column::new("applied_at", timestamp_type(), false),
        Column::new("admit", DataType::Boolean, false),
    ]);
    columns.extend(row_column.map(|name| Column::new(name, DataType::Int32, false)));
    columns.extend(RawColumns::schema(source));
    Schema::new(columns)
}

impl EventEncoder {
    pub(super) fn new(source: &SourcePlan, partition: PartitionId) -> Result<Self, ParquetError> {
        let row_column = source.explode.as_ref().map(|_| "row");
        let mut fields = Vec::new();
        for (slot, field) in source.fields.iter().enumerate() {
            let is_reserved =
                RESERVED_COLUMNS.iter().chain(&row_column).any(|reserved| reserved.eq_ignore_ascii_case(&field.name));
            if !is_reserved && !matches!(field.kind, Some(FieldKind::Vector(_) | FieldKind::List(_))) {
                fields.push((slot, ColumnBuilder::of(field.kind)?));
            }
        }

        let schema = Arc::new(file_schema(source, &fields, row_column));
        Ok(Self {
            writer: ArrowWriter::try_new(Vec::new(), Arc::clone(&schema), Some(history_format::properties()?))?,
            schema,
            partition: partition.number() as i32,
            fields,
            // The declared fields are followed by the event time, and then by the event id.
            id_slot: source.event_id.as_ref().map(|_| source.fields.len() + 1),
            event_timestamp: timestamp_builder(),
            event_id: StringBuilder::new(),
            partitions: Int32Builder::new(),
            offset: Int64Builder::new(),
            row: row_column.map(|_| Int32Builder::new()),
            log_timestamp: timestamp_builder(),
            applied_at: timestamp_builder(),
            admit: BooleanBuilder::new(),
            raw: RawColumns::new(),
            declared: source.fields.to_vec(),
            rows: 0,
            payload_bytes: 0,
            bytes: 0,
        })
    }

    /// Appends an event, visible since `applied_at`. `row` numbers the events of an exploded record; the raw record is
    /// stored only with row 0.
    pub(super) fn push(
        &mut self,
        event: &ParsedRecord<'_>,
        applied_at: Timestamp,
        row: i32,
        record: &RawRecord<'_>,
    ) -> Result<(), ParquetError> {
        for (slot, builder) in &mut self.fields {
            builder.push(&event.fields[*slot], &self.declared[*slot]);
        }

        // An accepted event has an event time.
        self.event_timestamp.append_value(event.event_time.unwrap_or(Timestamp::MIN).0);
        self.event_id.append_option(self.id_slot.and_then(|slot| event.fields[slot].text()));
        self.partitions.append_value(self.partition);
        self.offset.append_value(event.offset as i64);
        // `Timestamp::MAX` means that the record has no timestamp.
        self.log_timestamp.append_option(Some(event.log_timestamp.0).filter(|at| *at < Timestamp::MAX.0));
        self.applied_at.append_value(applied_at.0);
        self.admit.append_value(event.admit);
        self.rows += 1;
        if let Some(rows) = &mut self.row {
            rows.append_value(row);
        }

        if row == 0 {
            self.payload_bytes += self.raw.push(record);
        } else {
            self.raw.push_null();
            // Every row repeats the texts that it shares with the others.
            self.payload_bytes +=
                event.fields.iter().filter_map(DecodedField::text).map(|text| text.len()).sum::<usize>();
        }

        // A batch may use 1/128 of the memory limit, up to `BATCH_BYTES_MAX`.
        if self.rows == BATCH_ROWS || self.payload_bytes >= memory::share(128, BATCH_BYTES_MAX) {
            self.flush_batch()
        } else {
            Ok(())
        }
    }

    /// Appends the single row that remains of an erased record, with its offset and times but no fields.
    pub(super) fn push_remains(&mut self, remains: &RawRecord<'_>, applied_at: Timestamp) -> Result<(), ParquetError> {
        let RawRecord { offset, log_timestamp, admit, .. } = *remains;
        let event_time = Some(remains.erased_times().map_or(applied_at, |times| times.newest));
        let slot_count = self.id_slot.map_or(self.declared.len(), |last_slot| last_slot + 1);
        let fields = vec![DecodedField::Missing; slot_count];
        self.push(&ParsedRecord { offset, log_timestamp, admit, event_time, fields: &fields }, applied_at, 0, remains)
    }

    /// The approximate size of the file so far.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn flush_batch(&mut self) -> Result<(), ParquetError> {
        let mut columns: Vec<ArrayRef> =
            vec![Arc::new(self.event_timestamp.finish()), Arc::new(self.event_id.finish())];
        columns.extend(self.fields.iter_mut().map(|(_, builder)| builder.finish()));
        columns.extend([
            Arc::new(self.partitions.finish()) as ArrayRef,
            Arc::new(self.offset.finish()),
            Arc::new(self.log_timestamp.finish()),
            Arc::new(self.applied_at.finish()),
            Arc::new(self.admit.finish()),
        ]);
        columns.extend(self.row.as_mut().map(|row| Arc::new(row.finish()) as ArrayRef));
        columns.extend(self.raw.finish());

        self.rows = 0;
        self.payload_bytes = 0;
        self.writer.write(&RecordBatch::try_new(Arc::clone(&self.schema), columns)?)?;
        self.bytes = self.writer.bytes_written() + self.writer.in_progress_size();
        Ok(())
    }

    /// Finishes the file and stores `contents` in its footer.
    pub(super) fn finish(mut self, contents: &HistoryFileMetadata) -> Result<Vec<u8>, ParquetError> {
        if self.rows > 0 {
            self.flush_batch()?;
        }
        let json = serde_json::to_string(contents).map_err(|error| ParquetError::External(error.into()))?;
        self.writer.append_key_value_metadata(KeyValue::new(METADATA_KEY.to_owned(), json));
        self.writer.into_inner().map(checksums::insert)
    }
}

impl ColumnBuilder {
    fn of(kind: Option<FieldKind>) -> Result<Self, ArrowError> {
        Ok(match kind {
            None | Some(FieldKind::Text | FieldKind::Vector(_) | FieldKind::List(_)) => {
                Self::Text(StringBuilder::new())
            }
            Some(FieldKind::Float) => Self::Float(Float64Builder::new()),
            Some(FieldKind::Bool) => Self::Bool(BooleanBuilder::new()),
            Some(FieldKind::Number(NumericDomain::Int)) => Self::Int(Int64Builder::new()),
            Some(FieldKind::Number(domain)) => {
                let decimals = Decimal128Builder::new().with_precision_and_scale(DIGITS, domain.scale() as i8)?;
                Self::Decimal(domain, decimals)
            }
            Some(FieldKind::WideDecimal(scale)) => {
                Self::WideDecimal(scale, Decimal128Builder::new().with_precision_and_scale(WIDE_DIGITS, scale as i8)?)
            }
            Some(FieldKind::Timestamp) => Self::Timestamp(timestamp_builder()),
        })
    }

    fn kind(&self) -> DataType {
        match self {
            Self::Text(_) => DataType::Utf8,
            Self::Bool(_) => DataType::Boolean,
            Self::Int(_) => DataType::Int64,
            Self::Float(_) => DataType::Float64,
            Self::Decimal(domain, _) => DataType::Decimal128(DIGITS, domain.scale() as i8),
            Self::WideDecimal(scale, _) => DataType::Decimal128(WIDE_DIGITS, *scale as i8),
            Self::Timestamp(_) => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
        }
    }

    fn push(&mut self, field: &DecodedField<'_>, plan: &FieldPlan) {
        match self {
            Self::Text(builder) => builder.append_option(field.text().or_else(|| field.key(plan))),
            Self::Bool(builder) => builder.append_option(field.truth(&plan.rules)),
            Self::Int(builder) => builder.append_option(number(field, NumericDomain::Int)),
            Self::Float(builder) => builder.append_option(field.text().and_then(|text| text.parse().ok())),
            Self::Decimal(domain, builder) => builder.append_option(number(field, *domain).map(i128::from)),
            Self::WideDecimal(scale, builder) => builder.append_option(field.wide_number(*scale)),
            Self::Timestamp(builder) => {
                builder.append_option(field.timestamp(&plan.rules, FormatLevel::NEWEST).map(|time| time.0))
            }
        }
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Self::Text(builder) => Arc::new(builder.finish()),
            Self::Bool(builder) => Arc::new(builder.finish()),
            Self::Float(builder) => Arc::new(builder.finish()),
            Self::Int(builder) => Arc::new(builder.finish()),
            Self::Decimal(_, builder) | Self::WideDecimal(_, builder) => Arc::new(builder.finish()),
            Self::Timestamp(builder) => Arc::new(builder.finish()),
        }
    }
}

fn number(field: &DecodedField<'_>, domain: NumericDomain) -> Option<i64> {
    match field.number(domain) {
        ParsedNumber::Unscaled(unscaled) => Some(unscaled),
        ParsedNumber::Bad | ParsedNumber::NotANumber => None,
    }
}
