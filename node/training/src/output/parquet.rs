//! Writes a training set as Parquet. `statuses` encodes the status columns.

mod statuses;

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{Array as _, new_empty_array};
use arrow_schema::{DataType, Field};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowColumnChunk, ArrowColumnWriter, compute_leaves};
use parquet::basic::Compression;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::{ColumnDescPtr, ColumnPath};

use super::arrays::{OutputColumn, array, columns, schema};
use crate::{TrainingSet, parallel};

/// Rows per row group, the default of other writers.
const GROUP_ROWS: usize = 1 << 20;

/// Writes each row group column by column, so that a column's data and encoder state stay in the CPU cache.
pub(super) fn write(set: &TrainingSet, file: &File) -> anyhow::Result<()> {
    let columns = columns(set);
    let schema = schema(set, &columns)?;
    let fields = Vec::from_iter(schema.fields().iter().map(|field| field.as_ref().clone()));
    let arrow_writer = ArrowWriter::try_new(file, schema, Some(writer_properties(set, &fields)))?;
    let (mut file_writer, writer_factory) = arrow_writer.into_serialized_writer()?;
    let descriptors = file_writer.schema_descr().columns().to_vec();

    for (number, from) in (0..set.answers.rows()).step_by(GROUP_ROWS).enumerate() {
        let until = (from + GROUP_ROWS).min(set.answers.rows());
        let mut group = file_writer.next_row_group()?;
        let mut jobs = column_jobs(&fields, &columns, &descriptors, writer_factory.create_column_writers(number)?)?;

        // Encoded columns stay in memory until they are appended in order, so only a few are encoded at a time.
        while !jobs.is_empty() {
            let wave = jobs.drain(..jobs.len().min(2 * set.threads));
            let encode_job = |job: ColumnJob<'_>| job.run(set, from..until);
            // `parallel::map` takes a factory of workers. All threads use the same one.
            for encoded in parallel::map(set.threads, wave, || encode_job) {
                match encoded? {
                    EncodedColumn::Leaves(chunks) => {
                        for chunk in chunks {
                            chunk.append_to_row_group(&mut group)?;
                        }
                    }
                    EncodedColumn::Statuses(chunk) => group.append_column(&chunk.bytes, chunk.close)?,
                }
            }
        }
        group.close()?;
    }
    file_writer.close()?;
    Ok(())
}

/// Distributes the writers of a row group among the columns. Parquet stores a nested column as one or more *leaves*.
/// `descriptors` and `writers` both have one item for each leaf, in the order of the columns.
fn column_jobs<'a>(
    fields: &'a [Field],
    columns: &[OutputColumn<'a>],
    descriptors: &'a [ColumnDescPtr],
    writers: Vec<ArrowColumnWriter>,
) -> anyhow::Result<Vec<ColumnJob<'a>>> {
    let mut writers = writers.into_iter();
    let mut first_leaf = 0;
    let mut jobs = Vec::new();
    for (field, column) in fields.iter().zip(columns) {
        let leaves = compute_leaves(field, &new_empty_array(field.data_type()))?.len();
        let leaf_writers = writers.by_ref().take(leaves).collect();
        jobs.push(ColumnJob { field, column: *column, descriptor: &descriptors[first_leaf], leaf_writers });
        first_leaf += leaves;
    }
    Ok(jobs)
}

fn writer_properties(set: &TrainingSet, fields: &[Field]) -> WriterProperties {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_statistics_enabled(EnabledStatistics::Chunk);
    // Feature values and the times of a spine rarely repeat, so a dictionary costs more than it saves.
    for column in &set.answers.columns {
        properties = properties.set_column_dictionary_enabled(ColumnPath::from(column.name.clone()), false);
    }
    for field in fields.iter().filter(|field| matches!(field.data_type(), DataType::Timestamp(..))) {
        properties = properties.set_column_dictionary_enabled(ColumnPath::from(field.name().clone()), false);
    }
    properties.build()
}

/// The encoding of one column of a row group.
struct ColumnJob<'a> {
    field: &'a Field,
    column: OutputColumn<'a>,
    descriptor: &'a ColumnDescPtr,
    leaf_writers: Vec<ArrowColumnWriter>,
}

impl ColumnJob<'_> {
    fn run(self, set: &TrainingSet, rows: Range<usize>) -> anyhow::Result<EncodedColumn> {
        if let OutputColumn::Statuses(column) = self.column {
            let chunk = statuses::encode(Arc::clone(self.descriptor), column.marks(rows))?;
            return Ok(EncodedColumn::Statuses(Box::new(chunk)));
        }
        encode(set, self.field, self.column, rows, self.leaf_writers).map(EncodedColumn::Leaves)
    }
}

fn encode(
    set: &TrainingSet,
    field: &Field,
    column: OutputColumn<'_>,
    rows: Range<usize>,
    mut writers: Vec<ArrowColumnWriter>,
) -> anyhow::Result<Vec<ArrowColumnChunk>> {
    let batch = column.batch_rows();
    let mut row = rows.start;
    while row < rows.end {
        let array = array(set, column, field.data_type(), row..(row + batch).min(rows.end))?;
        row += array.len();
        for (writer, leaf) in writers.iter_mut().zip(&compute_leaves(field, &array)?) {
            writer.write(leaf)?;
        }
    }
    Ok(writers.into_iter().map(ArrowColumnWriter::close).collect::<Result<_, _>>()?)
}

enum EncodedColumn {
    Leaves(Vec<ArrowColumnChunk>),
    Statuses(Box<statuses::StatusChunk>),
}
