//! Writes a training set in Arrow's streaming format, which a reader needs no time to decode.

use std::fs::File;
use std::io::{BufWriter, Write as _};

use arrow_array::{Array as _, RecordBatch};
use arrow_ipc::writer::StreamWriter;

use super::arrays::{array, columns, schema};
use crate::TrainingSet;

pub(super) fn write(set: &TrainingSet, file: &File) -> anyhow::Result<()> {
    let columns = columns(set);
    let schema = schema(set, &columns)?;
    let batch_rows = columns.iter().map(|column| column.batch_rows()).min().unwrap_or(usize::MAX);
    let mut writer = StreamWriter::try_new(BufWriter::new(file), &schema)?;

    let mut row = 0;
    while row < set.answers.rows() {
        let mut rows = batch_rows.min(set.answers.rows() - row);
        let mut arrays = Vec::with_capacity(columns.len());
        for (column, field) in columns.iter().zip(schema.fields()) {
            // A column of the spine may return fewer rows, which then holds for the whole batch.
            let converted = array(set, *column, field.data_type(), row..row + rows)?;
            rows = converted.len();
            arrays.push(converted);
        }
        let arrays = arrays.iter().map(|array| array.slice(0, rows)).collect();
        writer.write(&RecordBatch::try_new(schema.clone(), arrays)?)?;
        row += rows;
    }
    Ok(writer.into_inner()?.flush()?)
}
