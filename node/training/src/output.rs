//! Writes a training set: the columns of the spine (the input table of keys and times), a value and a status for each
//! result, and flags.
//!
//! Parts: `json`, `csv`, `parquet` and `stream` write one format each. `arrays` makes the Arrow columns of the last
//! two, and `labels` types the spine's columns for them. `formulas` finds the cells that a spreadsheet would run.

mod arrays;
mod csv;
mod formulas;
mod json;
mod labels;
mod parquet;
mod stream;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::bail;
use featuregrid_base::output_file;
use featuregrid_base::terminal::write_text;
use featuregrid_files::input::list_files;
use featuregrid_protocol::plan::Plan;

use self::formulas::FormulaGuard;
use self::json::OrderedObject;
pub use self::json::print;
use crate::TrainingSet;
use crate::results::{StatusAndFlags, TrainingResults};
use crate::spine::{Spine, SpineColumn};

/// The name of the flags column.
const FLAGS: &str = "flags";

enum TableFormat {
    Json,
    Csv {
        separator: u8,
    },
    Parquet,
    /// Arrow's streaming format.
    Stream,
}

impl TableFormat {
    fn of(path: &Path) -> anyhow::Result<Self> {
        Ok(match path.extension().unwrap_or_default().to_string_lossy().to_lowercase().as_str() {
            // A name without an ending may be a pipe, such as /dev/stdout.
            "jsonl" | "ndjson" | "json" | "" => Self::Json,
            "csv" => Self::Csv { separator: b',' },
            "tsv" => Self::Csv { separator: b'\t' },
            "parquet" => Self::Parquet,
            "arrows" => Self::Stream,
            other => bail!(
                "{}: the extension `.{other}` is unknown; use .parquet, .csv, .tsv or .jsonl, or .arrows for an Arrow stream",
                path.display()
            ),
        })
    }
}

/// The columns that follow those of the spine in CSV and Parquet.
fn added_columns(spine: &Spine, results: impl Iterator<Item = String>) -> Vec<String> {
    if spine.added.has_only_values {
        return results.collect();
    }
    results.flat_map(|name| [name.clone(), status_column(&name)]).chain([FLAGS.to_owned()]).collect()
}

/// All columns of a table with these results.
pub(crate) fn column_names(spine: &Spine, results: Vec<String>) -> Vec<String> {
    spine.columns.iter().map(|column| column.name.clone()).chain(added_columns(spine, results.into_iter())).collect()
}

pub(crate) fn status_column(result: &str) -> String {
    format!("{result}__status")
}

/// Fails if the format is unknown, or a spine column has the name of an output column. Called before anything is
/// computed.
pub fn check(plan: &Plan, spine: &Spine, path: &Path) -> anyhow::Result<()> {
    let added_columns: Vec<String> = match TableFormat::of(path)? {
        TableFormat::Json | TableFormat::Parquet | TableFormat::Stream if spine.added.escapes_formulas => {
            bail!("--escape-formulas is for an output that ends in .csv or .tsv; remove it, or choose such a name")
        }
        TableFormat::Json if spine.added.has_only_values => vec!["features".to_owned()],
        TableFormat::Json => ["features", "status", FLAGS].map(str::to_owned).to_vec(),
        _ => added_columns(spine, TrainingResults::names(plan, spine).into_iter()),
    };

    match spine.columns.iter().find(|column| added_columns.contains(&column.name)) {
        None => Ok(()),
        Some(SpineColumn { name, .. }) => bail!(
            "{}, column `{name}`: {} adds a column of the same name; rename the spine's column",
            spine.path().display(),
            path.display()
        ),
    }
}

/// Fails if the output is the same file as an input or a file in an input folder, even under another name.
pub fn check_is_no_input<'p>(output: &Path, inputs: impl Iterator<Item = &'p Path>) -> anyhow::Result<()> {
    let identity =
        |path: &Path| path.metadata().ok().filter(|file| file.is_file()).map(|file| (file.dev(), file.ino()));
    let Some(output_identity) = identity(output) else { return Ok(()) };

    // Listing errors are ignored here, because reading the input reports them.
    let mut files = inputs.flat_map(|input| list_files(input).unwrap_or_default());
    match files.find(|file| identity(&file.path) == Some(output_identity)) {
        Some(input) => bail!(
            "{}: the output would replace the input {}; choose another name",
            output.display(),
            input.path.display()
        ),
        None => Ok(()),
    }
}

/// Writes the format that the file extension selects. Returns warnings if a spreadsheet would run some cells as
/// formulas, and if flags were left out.
pub fn write(set: &TrainingSet, path: &Path) -> anyhow::Result<Vec<String>> {
    let format = TableFormat::of(path)?;
    let mut formulas = FormulaGuard::new(set.spine.added.escapes_formulas);
    output_file::write(path, |file| match format {
        TableFormat::Json => write_text(file, file.is_terminal(), |out| json::write(set, out)),
        TableFormat::Csv { separator } => csv::write(set, file, separator, &mut formulas),
        TableFormat::Parquet => parquet::write(set, file),
        TableFormat::Stream => stream::write(set, file),
    })?;
    Ok(formulas.warning().into_iter().chain(hidden_flag_warnings(set)).collect())
}

/// A warning for each flag that some values have, but that the output does not show.
fn hidden_flag_warnings(set: &TrainingSet) -> Vec<String> {
    if !set.spine.added.has_only_values {
        return Vec::new();
    }

    // For each flag, the number of values and the first column that has it.
    let mut hidden: BTreeMap<&str, (usize, &str)> = BTreeMap::new();
    let first_label = set.answers.columns.len() - set.answers.labels().len();
    for (at, column) in set.answers.columns.iter().enumerate() {
        // A label that is not known yet is null, which needs no flag.
        let is_hidden = |mark: &StatusAndFlags| !mark.is_plain() && (at < first_label || mark.is_value());
        let flagged = (0..set.answers.rows()).map(|row| column.mark(row)).filter(is_hidden);
        for flag in flagged.flat_map(StatusAndFlags::flags) {
            hidden.entry(flag).or_insert((0, &column.name)).0 += 1;
        }
    }
    let warning = |(flag, (values, column))| {
        format!("--no-status hides the flag {flag} of {values} values, for example in `{column}`")
    };
    hidden.into_iter().map(warning).collect()
}

/// The flags of a row as JSON, or `None` if it has none.
fn flags(set: &TrainingSet, row: usize) -> Option<String> {
    // A mark is a value's status and flags, and is plain if no flag is set.
    let flagged = set.answers.columns.iter().filter(|column| !column.mark(row).is_plain());
    let flags: Vec<(&str, Vec<&str>)> =
        flagged.map(|column| (column.name.as_str(), column.mark(row).flags().collect())).collect();
    if flags.is_empty() { None } else { serde_json::to_string(&OrderedObject(flags)).ok() }
}
