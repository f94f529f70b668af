//! The columns of a training set as Arrow arrays: those of the spine (the input table), a value and a status column for
//! each result, and one column of flags. A *mark* is the status and the flags of one value.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{
    Array as _, ArrayRef, BooleanArray, Decimal128Array, DictionaryArray, Float64Array, Int8Array, Int64Array,
    StringArray, TimestampMicrosecondArray,
};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use featuregrid_files::arrow;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::value::ValueStatus;

use super::labels;
use crate::TrainingSet;
use crate::results::{StatusAndFlags, TrainingColumn, TrainingValues};
use crate::spine::SpineCells;

/// Rows handed to the writer of a column at a time.
const BATCH_ROWS: usize = 8192;
/// The maximum number of list items handed to a writer at a time.
const BATCH_ITEMS: usize = 1 << 18;
/// The maximum decimal precision, so that a larger sum never changes the column type.
const DIGITS: u8 = 38;

/// The source of an output column.
#[derive(Clone, Copy)]
pub(super) enum OutputColumn<'a> {
    Spine(&'a SpineCells),
    Values(&'a TrainingColumn),
    Statuses(&'a TrainingColumn),
    Flags,
}

impl OutputColumn<'_> {
    /// How many rows to convert at a time.
    pub(super) fn batch_rows(self) -> usize {
        match self {
            Self::Values(TrainingColumn { values: TrainingValues::Heap(_, ResultType::List(list)), .. }) => {
                BATCH_ROWS.min(BATCH_ITEMS / usize::from(list.max))
            }
            _ => BATCH_ROWS,
        }
    }
}

/// All output columns, in order.
pub(super) fn columns(set: &TrainingSet) -> Vec<OutputColumn<'_>> {
    let spine = set.spine.columns.iter().map(|column| OutputColumn::Spine(&column.cells));
    let answers =
        set.answers.columns.iter().flat_map(|column| [OutputColumn::Values(column), OutputColumn::Statuses(column)]);
    let is_shown =
        |column: &OutputColumn<'_>| !set.spine.added.has_only_values || matches!(column, OutputColumn::Values(_));
    spine.chain(answers.chain([OutputColumn::Flags]).filter(is_shown)).collect()
}

/// The name and the Arrow type of each of `columns`.
pub(super) fn schema(set: &TrainingSet, columns: &[OutputColumn<'_>]) -> anyhow::Result<SchemaRef> {
    let mut fields: Vec<Field> = set.spine.columns.iter().map(labels::field).collect();
    let names = super::added_columns(&set.spine, set.answers.columns.iter().map(|column| column.name.clone()));
    for (name, column) in names.into_iter().zip(&columns[fields.len()..]) {
        // Build an empty array to find the column's type.
        fields.push(Field::new(name, array(set, *column, &DataType::Null, 0..0)?.data_type().clone(), true));
    }

    let pandas = set.spine.pandas_metadata().and_then(labels::pandas_metadata);
    let metadata: HashMap<String, String> = pandas.map(|notes| ("pandas".to_owned(), notes)).into_iter().collect();
    Ok(Arc::new(Schema::new_with_metadata(fields, metadata)))
}

/// The `rows` of a column as an Arrow array. For a spine column, the array has `label_type` and may be shorter.
pub(super) fn array(
    set: &TrainingSet,
    column: OutputColumn<'_>,
    label_type: &DataType,
    rows: Range<usize>,
) -> anyhow::Result<ArrayRef> {
    Ok(match column {
        OutputColumn::Spine(cells) => labels::array(cells, label_type, rows),
        OutputColumn::Values(column) => values(column, set.spine.added.has_native_lists, rows)?,
        OutputColumn::Statuses(column) => statuses(column.marks(rows))?,
        OutputColumn::Flags => flags(set, rows),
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

fn statuses(marks: &[StatusAndFlags]) -> anyhow::Result<ArrayRef> {
    let indexes = marks.iter().map(|mark| mark.status().map_or(0, |status| status as i8));
    let indexes = Int8Array::new(indexes.collect(), mask(marks, |mark| mark.status().is_some()));
    let names = StringArray::from_iter_values(ValueStatus::ALL.map(ValueStatus::name));
    Ok(Arc::new(DictionaryArray::try_new(indexes, Arc::new(names))?))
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
