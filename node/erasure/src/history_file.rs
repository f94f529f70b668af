//! Rewrites a Parquet file of the event history, replacing erased records with their *remains*: the line (a Parquet
//! row) keeps its offset and its times, but loses its content.

use std::sync::Arc;

use anyhow::{Context, bail};
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, BinaryArray, ListArray, RecordBatch, StringArray, StructArray, new_null_array};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{DataType, Field, Schema};
use bytes::Bytes;
use featuregrid_archive::{checksums, history_format};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::table_log::TableRecord;

use crate::parquet_file::StoredParquet;
use crate::records::RemainsByOffset;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnRole {
    /// Offsets and times, which are always preserved.
    Position,
    /// The payload, if it is valid UTF-8.
    PayloadText,
    /// Any other payload.
    PayloadBytes,
    /// The key, and the decoded fields.
    Content,
    Headers,
}

impl ColumnRole {
    /// Classifies a column. The type is checked where a user's field may have the same name as a built-in column.
    fn of(column: &Field) -> Self {
        match (column.name().as_str(), column.data_type()) {
            ("event_timestamp" | "partition" | "offset" | "log_timestamp" | "applied_at" | "admit", _)
            | ("row", DataType::Int32) => Self::Position,
            (name, DataType::List(_)) if name.trim_start_matches('_') == "headers" => Self::Headers,
            ("payload", _) => Self::PayloadText,
            (name, DataType::Binary) if name.trim_start_matches('_') == "payload_bytes" => Self::PayloadBytes,
            _ => Self::Content,
        }
    }
}

/// Returns the rewritten file.
///
/// A replacement normally has no payload. The exception is a change whose old row alone is erased, from a header or from
/// the before image in the payload. Such a line loses only the `before_columns`, which were decoded from that image.
pub(crate) fn rewrite(
    content: Bytes,
    replacements: &RemainsByOffset,
    before_columns: &[&str],
) -> anyhow::Result<Vec<u8>> {
    let file = StoredParquet::open(content)?;
    let schema = Arc::new(with_room_for_remains(&file.schema));
    let mut writer = file.writer(Arc::clone(&schema), history_format::properties()?)?;

    let mut last_replaced = None;
    for batch in file.batches()? {
        let (_, mut columns, lines) = batch?.into_parts();
        // If the new schema has added a headers column, it starts as nulls.
        columns.extend(schema.fields()[columns.len()..].iter().map(|added| new_null_array(added.data_type(), lines)));
        let batch = RecordBatch::try_new(Arc::clone(&schema), columns)?;
        let offsets = batch.column_by_name("offset").and_then(|column| column.as_primitive_opt::<Int64Type>());

        // Unchanged lines are copied in slices, between the replaced ones.
        let mut written = 0;
        for (line, offset) in offsets.context("it has no column `offset`")?.values().iter().enumerate() {
            let Some(remains) = replacements.get(&(*offset as Offset)) else { continue };
            // A record that was exploded into several events has several lines, and is stored in the first.
            let is_first = last_replaced != Some(*offset);
            last_replaced = Some(*offset);

            writer.write(&batch.slice(written, line - written))?;
            writer.write(&replaced_line(&batch, line, remains, is_first, before_columns)?)?;
            written = line + 1;
        }
        writer.write(&batch.slice(written, lines - written))?;
    }
    Ok(checksums::insert(writer.into_inner()?))
}

/// Builds the one-line batch that replaces `line`. `is_first` tells whether this is the first line of its record.
fn replaced_line(
    batch: &RecordBatch,
    line: usize,
    remains: &TableRecord,
    is_first: bool,
    before_columns: &[&str],
) -> anyhow::Result<RecordBatch> {
    let payload = remains.payload.as_deref().filter(|_| is_first);
    let text = payload.and_then(|payload| str::from_utf8(payload).ok());

    let mut cells = Vec::with_capacity(batch.num_columns());
    for (column, stored) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        cells.push(match ColumnRole::of(column) {
            ColumnRole::Headers if is_first => header_cell(column, remains)?,
            ColumnRole::Position => stored.slice(line, 1),
            ColumnRole::PayloadText if text.is_some() => Arc::new(StringArray::from(vec![text])),
            ColumnRole::PayloadBytes if text.is_none() => Arc::new(BinaryArray::from(vec![payload])),
            ColumnRole::Content if remains.payload.is_some() && !before_columns.contains(&column.name().as_str()) => {
                stored.slice(line, 1)
            }
            _ => new_null_array(column.data_type(), 1),
        });
    }
    Ok(RecordBatch::try_new(batch.schema(), cells)?)
}

/// Adapts a schema so that it can hold remains. Files of the first release have no headers, and require a payload.
fn with_room_for_remains(stored: &Schema) -> Schema {
    let relaxed = |field: &Field| {
        field.clone().with_nullable(field.is_nullable() || ColumnRole::of(field) != ColumnRole::Position)
    };
    let mut columns = Vec::from_iter(stored.fields().iter().map(|column| relaxed(column)));
    if columns.iter().all(|column| ColumnRole::of(column) != ColumnRole::Headers) {
        // Underscores are prepended while a user's field has the same name.
        let mut name = "headers".to_owned();
        while columns.iter().any(|column| column.name().eq_ignore_ascii_case(&name)) {
            name.insert(0, '_');
        }
        columns.push(Field::new(
            name,
            DataType::new_list(DataType::Struct(history_format::header_members()), true),
            true,
        ));
    }
    Schema::new(columns)
}

/// Builds the cell with a record's headers. The type comes from the column, because other tools name the parts of a
/// list differently.
fn header_cell(column: &Field, TableRecord { headers, .. }: &TableRecord) -> anyhow::Result<ArrayRef> {
    if let DataType::List(item) = column.data_type()
        && let DataType::Struct(members) = item.data_type()
    {
        let names = StringArray::from_iter_values(headers.iter().map(|(name, _)| name));
        let values = BinaryArray::from_iter(headers.iter().map(|(_, value)| value.as_deref()));
        let items = StructArray::try_new(members.clone(), vec![Arc::new(names), Arc::new(values)], None)?;
        let lengths = OffsetBuffer::from_lengths([headers.len()]);
        return Ok(Arc::new(ListArray::try_new(Arc::clone(item), lengths, Arc::new(items), None)?));
    }
    bail!("its headers are no list of names and values")
}
