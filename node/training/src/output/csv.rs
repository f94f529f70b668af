//! Writes a training set as CSV, with the same columns as in Parquet. Null is an empty cell.

use std::fs::File;

use featuregrid_protocol::value::{Value, ValueStatus};

use super::formulas::FormulaGuard;
use crate::TrainingSet;

pub(super) fn write(set: &TrainingSet, file: &File, separator: u8, formulas: &mut FormulaGuard) -> anyhow::Result<()> {
    let mut out = csv::WriterBuilder::new().delimiter(separator).from_writer(file);
    // The header: the columns of the spine (the input table), followed by those of the results.
    let spine_names = set.spine.columns.iter().map(|column| formulas.cell(&column.name).into_owned());
    let result_names = set.answers.columns.iter().map(|column| column.name.clone());
    out.write_record(spine_names.chain(super::added_columns(&set.spine, result_names)))?;

    let has_statuses = !set.spine.added.has_only_values;
    for row in 0..set.answers.rows() {
        for column in &set.spine.columns {
            out.write_field(formulas.cell(&column.cells.cell(row).into_text()).as_bytes())?;
        }
        for column in &set.answers.columns {
            out.write_field(match column.value(row) {
                Value::Null => String::new(),
                Value::Text(text) => formulas.cell(&text).into_owned(),
                Value::Timestamp(at) => at.to_string(),
                value => value.to_string(),
            })?;
            if has_statuses {
                out.write_field(column.mark(row).status().map_or("", ValueStatus::name))?;
            }
        }
        // `write_record` appends the flags, if any, and ends the row.
        let flags = has_statuses.then(|| super::flags(set, row).unwrap_or_default());
        out.write_record(flags)?;
    }
    Ok(out.flush()?)
}
