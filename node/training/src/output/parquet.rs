//! Writes a training set as Parquet: the columns of the spine (the input table), a value and a status column for each
//! result, and one column of flags. The spine's columns are also called *labels*. A *mark* is the status and the flags
//! of one value.

mod statuses;

use std::collections::HashMap;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{
    Array as _, ArrayRef, BooleanArray, Decimal128Array, Float64Array, Int64Array, StringArray,
    TimestampMicrosecondArray, new_empty_array,
};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::{DataType, Field, Schema};
use featuregrid_files::arrow;
use featuregrid_protocol::plan::ResultType;

use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowColumnChunk, ArrowColumnWriter, compute_leaves};
use parquet::basic::Compression;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::{ColumnDescPtr, ColumnPath};

use super::labels;
use crate::results::{StatusAndFlags, TrainingColumn, TrainingValues};
use crate::spine::SpineCells;
use crate::{TrainingSet, parallel};

/// Rows handed to the writer of a column at a time.
const BATCH_ROWS: usize = 8192;
/// The maximum number of list items handed to a writer at a time.
const BATCH_ITEMS: usize = 1 << 18;
/// Rows per row group, the default of other writers.
const GROUP_ROWS: usize = 1 << 20;
/// The maximum decimal precision, so that a larger sum never changes the column type.
const DIGITS: u8 = 38;

/// Writes each row group column by column, so that a column's data and encoder state stay in the CPU cache.
pub(super) fn write(set: &TrainingSet, file: &File) -> anyhow::Result<()> {
    let columns = columns(set);
    let fields = fields(set, &columns)?;

    let pandas = set.spine.pandas_metadata().and_then(labels::pandas_metadata);
    let metadata: HashMap<String, String> = pandas.map(|notes| ("pandas".to_owned(), notes)).into_iter().collect();
    let schema = Arc::new(Schema::new_with_metadata(fields.clone(), metadata));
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
    columns: &[Column<'a>],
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

/// The name and the Arrow type of each of `columns`.
fn fields(set: &TrainingSet, columns: &[Column<'_>]) -> anyhow::Result<Vec<Field>> {
    let mut fields: Vec<Field> = set.spine.columns.iter().map(labels::field).collect();
    let names = super::added_columns(&set.spine, set.answers.columns.iter().map(|column| column.name.clone()));
    for (name, column) in names.into_iter().zip(&columns[fields.len()..]) {
        // Build an empty array to find the column's type.
        fields.push(Field::new(name, array(set, *column, &DataType::Null, 0..0)?.data_type().clone(), true));
    }
    Ok(fields)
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
    column: Column<'a>,
    descriptor: &'a ColumnDescPtr,
    leaf_writers: Vec<ArrowColumnWriter>,
}

impl ColumnJob<'_> {
    fn run(self, set: &TrainingSet, rows: Range<usize>) -> anyhow::Result<EncodedColumn> {
        if let Column::Statuses(column) = self.column {
            let chunk = statuses::encode(Arc::clone(self.descriptor), column.marks(rows))?;
            return Ok(EncodedColumn::Statuses(Box::new(chunk)));
        }
        encode(set, self.field, self.column, rows, self.leaf_writers).map(EncodedColumn::Leaves)
    }
}

fn encode(
    set: &TrainingSet,
    field: &Field,
    column: Column<'_>,
    rows: Range<usize>,
    mut writers: Vec<ArrowColumnWriter>,
) -> anyhow::Result<Vec<ArrowColumnChunk>> {
    let items_per_row = match column {
        Column::Values(TrainingColumn { values: TrainingValues::Heap(_, ResultType::List(list)), .. }) => {
            list.max.into()
        }
        _ => 1,
    };
    let batch = BATCH_ROWS.min(BATCH_ITEMS / items_per_row);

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

/// The source of an output column.
#[derive(Clone, Copy)]
enum Column<'a> {
    Spine(&'a SpineCells),
    Values(&'a TrainingColumn),
    Statuses(&'a TrainingColumn),
    Flags,
}

/// All output columns, in order.
fn columns(set: &TrainingSet) -> Vec<Column<'_>> {
    let spine = set.spine.columns.iter().map(|column| Column::Spine(&column.cells));
    let answers = set.answers.columns.iter().flat_map(|column| [Column::Values(column), Column::Statuses(column)]);
    let is_shown = |column: &Column<'_>| !set.spine.added.has_only_values || matches!(column, Column::Values(_));
    spine.chain(answers.chain([Column::Flags]).filter(is_shown)).collect()
}

/// The `rows` of a column as an Arrow array. For a spine column, the array has `label_type` and may be shorter.
fn array(set: &TrainingSet, column: Column<'_>, label_type: &DataType, rows: Range<usize>) -> anyhow::Result<ArrayRef> {
    Ok(match column {
        Column::Spine(cells) => labels::array(cells, label_type, rows),
        Column::Values(column) => values(column, set.spine.added.has_native_lists, rows)?,
        // The module `statuses` encodes these columns, so only the type is needed here.
        Column::Statuses(_) => new_empty_array(&DataType::Dictionary(DataType::Int8.into(), DataType::Utf8.into())),
        Column::Flags => flags(set, rows),
    })
}

fn values(column: &TrainingColumn, has_native_lists: bool, rows: Range<usize>) -> anyhow::Result<ArrayRef> {
    let valid = mask(column.marks(rows.clone()), StatusAndFlags::is_value);
    Ok(match &column.values {
        TrainingValues::Int(values) => Arc::new(Int64Array::new(values[rows].to_vec().into(), valid)),
        TrainingValues::Float(values) => Arc::new(Float64Array::new(values[rows].to_vec().into(), valid)),
        TrainingValues::Decimal { scale, unscaled } => {
            let decimals = Decimal128Array::new(unscaled[rows].to_vec().into(), valid);
            Arc::new(decimals.with_precision_and_scale(DIGITS, *scale as i8)?)
        }
        TrainingValues::Timestamp(values) => {
            Arc::new(TimestampMicrosecondArray::new(values[rows].to_vec().into(), valid).with_timezone("UTC"))
        }
        TrainingValues::Bool(values) => Arc::new(BooleanArray::new(values[rows].to_vec().into(), valid)),
        TrainingValues::Heap(values, of) => arrow::array(*of, has_native_lists, &Vec::from_iter(&values[rows]))?,
    })
}

/// The validity mask of a column, or `None` if `is_set` holds for all rows, which is cheaper to write.
fn mask(marks: &[StatusAndFlags], is_set: impl Fn(StatusAndFlags) -> bool) -> Option<NullBuffer> {
    let bits = NullBuffer::new(BooleanBuffer::collect_bool(marks.len(), |row| is_set(marks[row])));
    (bits.null_count() > 0).then_some(bits)
}

fn flags(set: &TrainingSet, rows: Range<usize>) -> ArrayRef {
    // Few rows have flags, and columns are faster to search than rows.
    let mut is_flagged = vec![false; rows.len()];
    for column in &set.answers.columns {
        for (has_flag, mark) in is_flagged.iter_mut().zip(column.marks(rows.clone())) {
            *has_flag |= !mark.is_plain();
        }
    }

    let flags = rows.zip(is_flagged).map(|(row, is_flagged)| is_flagged.then(|| super::flags(set, row)).flatten());
    Arc::new(flags.collect::<StringArray>())
}
