//! Reads Parquet files as batches of columns, converted to a few types.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail};
use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    ArrowPrimitiveType, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type,
    UInt16Type, UInt32Type,
};
use arrow_array::{
    Array as _, ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, RecordBatch,
    StringArray,
};
use arrow_schema::{DataType, Schema, TimeUnit};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::file::reader::ChunkReader;

/// Rows per batch, chosen so that a few columns fit in the L2 cache.
const BATCH_ROWS: usize = 8192;

/// A column of a batch.
#[derive(Clone, Debug)]
pub(super) enum BatchColumn {
    Text(StringArray),
    Bytes(BinaryArray),
    /// Whole numbers of up to 64 bits, unsigned 64 bits excepted.
    Int(Int64Array),
    Float(Float64Array),
    Bool(BooleanArray),
    /// Decimals and their scale.
    Decimal(Decimal128Array, u8),
    /// Microseconds since 1970; without a zone they are UTC.
    Timestamp(Int64Array),
}

pub(super) fn open(path: &Path) -> anyhow::Result<File> {
    File::open(path).with_context(|| path.display().to_string())
}

/// Reads, in batches, the columns for which `keep` returns true given the column name and the schema.
pub(super) fn batches(
    path: &Path,
    file: impl ChunkReader + 'static,
    keep: impl Fn(&str, &Schema) -> bool,
) -> anyhow::Result<ParquetRecordBatchReader> {
    // Use Parquet's own types, not the writer's Arrow dictionaries, views or large offsets.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(file, options)
        .with_context(|| format!("{} is not a Parquet file", path.display()))?;
    let fields = builder.schema().fields().iter().enumerate();
    let selected: Vec<usize> =
        fields.filter(|(_, field)| keep(field.name(), builder.schema())).map(|(at, _)| at).collect();
    let mask = ProjectionMask::roots(builder.parquet_schema(), selected);
    builder
        .with_projection(mask)
        .with_batch_size(BATCH_ROWS)
        .build()
        .with_context(|| format!("{} is not a Parquet file", path.display()))
}

/// The columns of a batch with their names.
pub(super) fn arrays(path: &Path, batch: &RecordBatch) -> anyhow::Result<Vec<(String, BatchColumn)>> {
    let schema = batch.schema();
    let named = schema.fields().iter().zip(batch.columns());
    let array = named.map(|(field, column)| {
        let array =
            BatchColumn::of(column).with_context(|| format!("{}, column `{}`", path.display(), field.name()))?;
        Ok((field.name().clone(), array))
    });
    array.collect()
}

fn ints<T: ArrowPrimitiveType>(array: &ArrayRef) -> BatchColumn
where
    i64: From<T::Native>,
{
    BatchColumn::Int(array.as_primitive::<T>().unary(i64::from))
}

/// Widens via the decimal representation, so that 0.1 stays 0.1 and does not become 0.10000000149.
fn widened(float: f32) -> f64 {
    float.to_string().parse().unwrap_or_else(|_| f64::from(float))
}

impl BatchColumn {
    fn of(array: &ArrayRef) -> anyhow::Result<Self> {
        Ok(match array.data_type() {
            DataType::Utf8 => Self::Text(array.as_string::<i32>().clone()),
            DataType::Binary => Self::Bytes(array.as_binary::<i32>().clone()),
            DataType::Boolean => Self::Bool(array.as_boolean().clone()),
            DataType::Int64 => Self::Int(array.as_primitive::<Int64Type>().clone()),
            DataType::Int32 => ints::<Int32Type>(array),
            DataType::Int16 => ints::<Int16Type>(array),
            DataType::Int8 => ints::<Int8Type>(array),
            DataType::UInt32 => ints::<UInt32Type>(array),
            DataType::UInt16 => ints::<UInt16Type>(array),
            DataType::UInt8 => ints::<UInt8Type>(array),
            DataType::Float64 => Self::Float(array.as_primitive::<Float64Type>().clone()),
            DataType::Float32 => Self::Float(array.as_primitive::<Float32Type>().unary(widened)),
            DataType::Decimal128(_, scale @ 0..=38) => {
                Self::Decimal(array.as_primitive::<Decimal128Type>().clone(), *scale as u8)
            }
            DataType::Timestamp(unit, _) => Self::Timestamp(match unit {
                TimeUnit::Second => {
                    array.as_primitive::<TimestampSecondType>().unary(|at| at.saturating_mul(1_000_000))
                }
                TimeUnit::Millisecond => {
                    array.as_primitive::<TimestampMillisecondType>().unary(|at| at.saturating_mul(1_000))
                }
                TimeUnit::Microsecond => array.as_primitive::<TimestampMicrosecondType>().reinterpret_cast(),
                TimeUnit::Nanosecond => {
                    array.as_primitive::<TimestampNanosecondType>().unary(|at| at.div_euclid(1_000))
                }
            }),
            other => bail!("the column type {other} is not supported; use text, a number, a boolean or a timestamp"),
        })
    }

    pub(super) fn is_null(&self, row: usize) -> bool {
        match self {
            Self::Text(array) => array.is_null(row),
            Self::Bytes(array) => array.is_null(row),
            Self::Int(array) | Self::Timestamp(array) => array.is_null(row),
            Self::Float(array) => array.is_null(row),
            Self::Bool(array) => array.is_null(row),
            Self::Decimal(array, _) => array.is_null(row),
        }
    }
}
