//! Writes a file of the event history with other records in some of its lines. Every line keeps its place and times.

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
    Position,
    /// The payload, the key, and what was decoded from them.
    Content,
    Headers,
}

impl ColumnRole {
    /// A declared field may have the name of another column, but then not its type.
    fn of(column: &Field) -> Self {
        match (column.name().as_str(), column.data_type()) {
            ("event_timestamp" | "partition" | "offset" | "log_timestamp" | "applied_at" | "admit", _)
            | ("row", DataType::Int32) => Self::Position,
            (name, DataType::List(_)) if name.trim_start_matches('_') == "headers" => Self::Headers,
            _ => Self::Content,
        }
    }
}

/// A replacement with a payload differs only in its headers.
pub(crate) fn rewrite(content: Bytes, replacements: &RemainsByOffset) -> anyhow::Result<Vec<u8>> {
    let file = StoredParquet::open(content)?;
    let schema = Arc::new(with_room_for_remains(&file.schema));
    let mut writer = file.writer(Arc::clone(&schema), history_format::properties()?)?;
    let mut last_replaced = None;
    for batch in file.batches()? {
        let (_, mut columns, lines) = batch?.into_parts();
        columns.extend(schema.fields()[columns.len()..].iter().map(|added| new_null_array(added.data_type(), lines)));
        let batch = RecordBatch::try_new(Arc::clone(&schema), columns)?;
        let offsets = batch.column_by_name("offset").and_then(|column| column.as_primitive_opt::<Int64Type>());
        let mut written = 0;
        for (line, offset) in offsets.context("it has no column `offset`")?.values().iter().enumerate() {
            let Some(new) = replacements.get(&(*offset as Offset)) else { continue };
            // An exploded record is stored in its first line.
            let is_first = last_replaced.replace(*offset) != Some(*offset);
            let cells =
                schema.fields().iter().zip(batch.columns()).map(|(column, cells)| match ColumnRole::of(column) {
                    ColumnRole::Headers if is_first => header_cell(column, new),
                    ColumnRole::Position => Ok(cells.slice(line, 1)),
                    ColumnRole::Content if new.payload.is_some() => Ok(cells.slice(line, 1)),
                    _ => Ok(new_null_array(column.data_type(), 1)),
                });
            writer.write(&batch.slice(written, line - written))?;
            writer.write(&RecordBatch::try_new(Arc::clone(&schema), cells.collect::<anyhow::Result<_>>()?)?)?;
            written = line + 1;
        }
        writer.write(&batch.slice(written, lines - written))?;
    }
    Ok(checksums::insert(writer.into_inner()?))
}

/// The files of the first release have no headers, and require a payload.
fn with_room_for_remains(stored: &Schema) -> Schema {
    let relaxed = |it: &Field| it.clone().with_nullable(it.is_nullable() || ColumnRole::of(it) != ColumnRole::Position);
    let mut columns = Vec::from_iter(stored.fields().iter().map(|column| relaxed(column)));
    if columns.iter().all(|column| ColumnRole::of(column) != ColumnRole::Headers) {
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

/// It takes the type from the column, because other tools name the parts of a list differently.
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
