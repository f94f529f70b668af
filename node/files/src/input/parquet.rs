//! Reads selected columns of a Parquet file in batches.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use arrow_schema::{DataType, FieldRef, Schema, SchemaRef, TimeUnit};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::Type;
use parquet::file::reader::ChunkReader;

use super::local_times::UTC;
use super::{BATCH_BYTES, BATCH_ROWS, TableBatch};

/// The key in the metadata with which the Python package marks the file of a data frame.
const FRAME_KEY: &str = "featuregrid.frame";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParquetTypes {
    /// Parquet's own types, which are the cheapest to read. INT96 has the zone UTC, as Spark writes it.
    Plain,
    /// The Arrow types that the writer noted, with time zones, durations and categories.
    Original,
}

pub struct ParquetTable<R: ChunkReader>(ParquetRecordBatchReaderBuilder<R>);

impl<R: ChunkReader + 'static> ParquetTable<R> {
    pub fn open(content: R, types: ParquetTypes) -> anyhow::Result<Self> {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(types == ParquetTypes::Plain);
        let footer =
            ArrowReaderMetadata::load(&content, options).context("the Parquet file is damaged or incomplete")?;
        check_row_count(&footer)?;
        let footer = with_readable_types(footer, types)?;
        Ok(Self(ParquetRecordBatchReaderBuilder::new_with_metadata(content, footer)))
    }

    pub fn schema(&self) -> SchemaRef {
        self.0.schema().clone()
    }

    /// Whether the Python package has written the file from a data frame.
    pub(super) fn is_frame(&self) -> bool {
        let entries = self.0.metadata().file_metadata().key_value_metadata();
        entries.into_iter().flatten().any(|entry| entry.key == FRAME_KEY)
    }

    pub(super) fn has_int96(&self, column: usize) -> bool {
        let schema = self.0.parquet_schema();
        let mut leaves = (0..schema.num_columns()).filter(|leaf| schema.get_column_root_idx(*leaf) == column);
        leaves.any(|leaf| schema.column(leaf).physical_type() == Type::INT96)
    }

    /// Batches of the columns with the `selected` indexes, in file order. They end with the first error, because the
    /// Parquet library may panic after one.
    pub fn batches(
        self,
        path: &Path,
        selected: Vec<usize>,
    ) -> anyhow::Result<impl Iterator<Item = anyhow::Result<TableBatch>>> {
        let name = || path.display().to_string();
        // Size the batches for the row group with the widest rows.
        let groups = self.0.metadata().row_groups().iter();
        let row_bytes = groups.map(|group| group.total_byte_size() / group.num_rows().max(1)).fold(1, i64::max);
        let batch_rows = (BATCH_BYTES / row_bytes as usize).clamp(1, BATCH_ROWS);
        let mask = ProjectionMask::roots(self.0.parquet_schema(), selected);
        let reader = self.0.with_projection(mask).with_batch_size(batch_rows).build().with_context(name)?;

        let mut numbers = 0..;
        let mut reader = Some(reader);
        Ok(std::iter::from_fn(move || {
            let batch = reader.as_mut()?.next()?;
            if batch.is_err() {
                reader = None;
            }
            Some(batch.with_context(name).map(|batch| {
                let (_, columns, rows) = batch.into_parts();
                TableBatch { columns, numbers: numbers.by_ref().take(rows).collect() }
            }))
        }))
    }
}

fn check_row_count(footer: &ArrowReaderMetadata) -> anyhow::Result<()> {
    let stated = footer.metadata().file_metadata().num_rows();
    let counted = footer.metadata().row_groups().iter().fold(0, |rows, group| group.num_rows().saturating_add(rows));
    ensure!(
        stated == counted,
        "the footer of the Parquet file states {stated} rows, but its row groups have {counted}; export it again"
    );
    Ok(())
}

/// Chooses the Arrow types in which the columns are read, by applying `in_micros` and then `readable` to each.
fn with_readable_types(footer: ArrowReaderMetadata, types: ParquetTypes) -> anyhow::Result<ArrowReaderMetadata> {
    let file_schema = Arc::clone(footer.schema());
    // Only Parquet's own schema shows which columns have its legacy timestamp type, INT96. This schema lists the leaves
    // of all nested fields in order, so `in_micros` takes one flag for each leaf that it visits.
    let mut int96_flags = footer.parquet_schema().columns().iter().map(|leaf| leaf.physical_type() == Type::INT96);
    let has_int96 = int96_flags.clone().any(|is_int96| is_int96);
    let fields: Vec<FieldRef> =
        file_schema.fields().iter().map(|field| readable(&in_micros(field, types, &mut int96_flags), types)).collect();
    let schema = Arc::new(Schema::new_with_metadata(fields, file_schema.metadata().clone()));
    if schema == file_schema {
        return Ok(footer);
    }

    let only_adds_string_views = types == ParquetTypes::Plain && !has_int96;
    let options = ArrowReaderOptions::new().with_schema(schema);
    match ArrowReaderMetadata::try_new(Arc::clone(footer.metadata()), options) {
        Ok(retyped) => Ok(retyped),
        // String views are just an optimization, so the file can be read with its own types.
        Err(_) if only_adds_string_views => Ok(footer),
        Err(error) => Err(error.into()),
    }
}

/// Retypes INT96 timestamps as microseconds, because nanoseconds overflow outside the years 1677 to 2262. `int96_flags`
/// tells for each remaining leaf column whether it is an INT96.
fn in_micros(field: &FieldRef, types: ParquetTypes, int96_flags: &mut dyn Iterator<Item = bool>) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Struct(members) => {
            DataType::Struct(members.iter().map(|member| in_micros(member, types, int96_flags)).collect())
        }
        DataType::List(item) => DataType::List(in_micros(item, types, int96_flags)),
        DataType::LargeList(item) => DataType::LargeList(in_micros(item, types, int96_flags)),
        DataType::ListView(item) => DataType::ListView(in_micros(item, types, int96_flags)),
        DataType::LargeListView(item) => DataType::LargeListView(in_micros(item, types, int96_flags)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(in_micros(item, types, int96_flags), *size),
        DataType::Map(entry, is_sorted) => DataType::Map(in_micros(entry, types, int96_flags), *is_sorted),
        leaf => match (int96_flags.next(), leaf) {
            (Some(true), DataType::Timestamp(TimeUnit::Nanosecond, zone)) => {
                let zone = if types == ParquetTypes::Plain { Some(UTC.into()) } else { zone.clone() };
                DataType::Timestamp(TimeUnit::Microsecond, zone)
            }
            _ => return Arc::clone(field),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}

/// Retypes a column so that it can be read safely and cheaply.
fn readable(field: &FieldRef, types: ParquetTypes) -> FieldRef {
    let data_type = match field.data_type() {
        // Restores only categories of texts, as pyarrow does. The Parquet library panics on some others.
        DataType::Dictionary(_, values) if !matches!(**values, DataType::Utf8 | DataType::LargeUtf8) => {
            values.as_ref().clone()
        }
        // Views point into the pages, so no text is copied.
        DataType::Utf8 if types == ParquetTypes::Plain => DataType::Utf8View,
        _ => return Arc::clone(field),
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}

#[cfg(test)]
mod tests {
    use arrow_array::{ArrayRef, Int64Array, RecordBatch};
    use bytes::Bytes;
    use parquet::arrow::ArrowWriter;

    use super::*;

    #[test]
    fn batches_end_with_a_damaged_page() {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..3 * BATCH_ROWS as i64));
        let batch = RecordBatch::try_from_iter([("number", numbers)]).unwrap();
        let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        let mut content = writer.into_inner().unwrap();
        // The header of the first page follows the magic number.
        content[4..12].fill(0xff);
        let table = ParquetTable::open(Bytes::from(content), ParquetTypes::Plain).unwrap();
        let batches = table.batches(Path::new("damaged.parquet"), vec![0]).unwrap();
        let errors: Vec<_> = batches.map(|batch| batch.err().map(|error| error.to_string())).collect();
        assert_eq!(errors, [Some("damaged.parquet".to_owned())]);
    }
}
