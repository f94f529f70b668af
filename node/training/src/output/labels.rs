//! Converts the columns of the spine (the input table of keys and times) to Arrow arrays, for Parquet output.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, StringArray, UInt64Array};
use arrow_schema::{DataType, Field};
use featuregrid_files::input::cell::{EXACT_FLOAT_LIMIT, TableCell};
use serde_json::{Value as Json, json};

use crate::spine::{SpineCells, SpineColumn};

/// The original field, or for JSON the narrowest type that holds all values.
pub(super) fn field(column: &SpineColumn) -> Field {
    let cells = match &column.cells {
        SpineCells::Arrow(field, _) => return field.as_ref().clone().with_nullable(true),
        SpineCells::Json(cells) => cells,
    };

    let all = |fits: fn(&str) -> bool| cells.iter().flatten().all(|json| &**json == "null" || fits(json));
    let kind = if all(|json| json.starts_with('"')) {
        DataType::Utf8
    } else if all(|json| json.parse::<i64>().is_ok()) {
        DataType::Int64
    } else if all(|json| json.parse::<u64>().is_ok()) {
        DataType::UInt64
    } else if all(fits_float) {
        DataType::Float64
    } else if all(|json| json.parse::<bool>().is_ok()) {
        DataType::Boolean
    } else {
        DataType::Utf8
    };
    Field::new(&column.name, kind, true)
}

/// Whether a JSON value can be stored as a float. A long integer cannot: it is probably an id, and must not lose
/// digits.
fn fits_float(json: &str) -> bool {
    let limit = if json.contains(['.', 'e', 'E']) { f64::INFINITY } else { EXACT_FLOAT_LIMIT };
    json.parse::<f64>().is_ok_and(|float| float.abs() < limit)
}

/// The cells of `rows` as an array of type `kind`. The array is shorter than `rows` if a stored batch ends first.
pub(super) fn array(cells: &SpineCells, kind: &DataType, rows: Range<usize>) -> ArrayRef {
    let json_cells = match cells {
        SpineCells::Json(all) => all[rows].iter().map(|json| json.as_deref().filter(|json| *json != "null")),
        SpineCells::Arrow(_, batches) => {
            // Each batch comes with the number of its first row. Find the batch that contains `rows.start`.
            let (first, array) = &batches[batches.partition_point(|(first, _)| *first <= rows.start) - 1];
            let skipped = rows.start - first;
            return array.slice(skipped, rows.len().min(array.len() - skipped));
        }
    };

    match kind {
        DataType::Int64 => Arc::new(json_cells.map(|json| json?.parse::<i64>().ok()).collect::<Int64Array>()),
        DataType::UInt64 => Arc::new(json_cells.map(|json| json?.parse::<u64>().ok()).collect::<UInt64Array>()),
        DataType::Float64 => Arc::new(json_cells.map(|json| json?.parse::<f64>().ok()).collect::<Float64Array>()),
        DataType::Boolean => Arc::new(json_cells.map(|json| json?.parse::<bool>().ok()).collect::<BooleanArray>()),
        _ => Arc::new(json_cells.map(|json| Some(TableCell::of_json(json?).into_text())).collect::<StringArray>()),
    }
}

/// Adapts the spine's pandas metadata, from which pandas restores types such as nullable integers. An index becomes an
/// ordinary column.
pub(super) fn pandas_metadata(original: &str) -> Option<String> {
    let mut notes: Json = serde_json::from_str(original).ok()?;
    // Drop the entries whose pandas name is not their Parquet name, such as an unnamed index.
    notes.get_mut("columns")?.as_array_mut()?.retain(|column| column["name"] == column["field_name"]);
    notes["index_columns"] = json!([]);
    notes["column_indexes"] = json!([]);
    Some(notes.to_string())
}
