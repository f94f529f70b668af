//! Reads a spine from Parquet.

use std::path::Path;

use anyhow::{Context, bail};
use featuregrid_protocol::value::Value;

use super::{Budget, SpineCells, SpineColumn};
use crate::training::columnar::{self, BatchColumn};

pub(super) fn read(path: &Path, budget: &mut Budget<'_>) -> anyhow::Result<Vec<SpineColumn>> {
    let mut columns: Vec<SpineColumn> = Vec::new();
    for batch in columnar::batches(path, columnar::open(path)?, |_, _| true)? {
        let batch = batch.with_context(|| path.display().to_string())?;
        budget.take(
            batch.get_array_memory_size() + batch.num_rows() * batch.num_columns() * size_of::<Option<String>>(),
        )?;
        for (at, (name, array)) in columnar::arrays(path, &batch)?.into_iter().enumerate() {
            if at == columns.len() {
                columns.push(SpineColumn { name, cells: empty(&array) });
            }
            if !append(&mut columns[at].cells, &array) {
                bail!("{}, column `{}`: binary columns are not supported; use text", path.display(), columns[at].name);
            }
        }
    }
    Ok(columns)
}

fn empty(array: &BatchColumn) -> SpineCells {
    match array {
        BatchColumn::Text(_) | BatchColumn::Bytes(_) | BatchColumn::Decimal(..) => SpineCells::Text(Vec::new()),
        BatchColumn::Int(_) => SpineCells::Int(Vec::new()),
        BatchColumn::Float(_) => SpineCells::Float(Vec::new()),
        BatchColumn::Bool(_) => SpineCells::Bool(Vec::new()),
        BatchColumn::Timestamp(_) => SpineCells::Timestamp(Vec::new()),
    }
}

/// Returns false if the types do not match.
fn append(cells: &mut SpineCells, array: &BatchColumn) -> bool {
    match (cells, array) {
        (SpineCells::Text(cells), BatchColumn::Text(array)) => {
            cells.extend(array.iter().map(|text| text.map(str::to_owned)))
        }
        // A decimal keeps its digits as text.
        (SpineCells::Text(cells), BatchColumn::Decimal(array, scale)) => cells.extend(
            array.iter().map(|value| value.map(|unscaled| Value::Decimal { unscaled, scale: *scale }.to_string())),
        ),
        (SpineCells::Int(cells), BatchColumn::Int(array))
        | (SpineCells::Timestamp(cells), BatchColumn::Timestamp(array)) => {
            cells.extend(array.iter());
        }
        (SpineCells::Float(cells), BatchColumn::Float(array)) => cells.extend(array.iter()),
        (SpineCells::Bool(cells), BatchColumn::Bool(array)) => cells.extend(array.iter()),
        _ => return false,
    }
    true
}
