//! Compares a training set with a file of served values: printed values, statuses and, if the file has them, flags.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use featuregrid_base::convert::json::to_json;
use featuregrid_files::input::lines::lines;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::TrainingSet;

/// The maximum number of differences shown.
const SHOWN: usize = 10;

/// One line of the file: the served values, statuses and flags of a row, by feature name.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    features: BTreeMap<String, &'a RawValue>,
    status: BTreeMap<String, String>,
    flags: Option<BTreeMap<String, Vec<String>>>,
}

#[derive(Debug, Default)]
pub struct TrainingComparison {
    /// The number of values compared.
    pub compared: u64,
    pub differing: u64,
    /// The first differences: `place result want got`.
    pub shown: Vec<String>,
}

/// Compares row by row with the lines of a file.
///
/// # Errors
/// When the file cannot be read, or has other rows or results.
pub fn compare(set: &TrainingSet, path: &Path) -> anyhow::Result<TrainingComparison> {
    let mut found = TrainingComparison::default();
    let mut rows = 0;
    for line in lines(path)? {
        let (number, text) = line?;
        let place = || format!("{}:{number}", path.display());
        let want: Line<'_> = serde_json::from_str(&text).with_context(place)?;
        let row = rows;
        rows += 1;
        // Surplus lines are only counted, for the error below.
        if row >= set.answers.rows() {
            continue;
        }

        for column in &set.answers.columns {
            let name = &column.name;
            // The mark is the value's status and flags. There is no status if the row does not read the column's view.
            let mark = column.mark(row);
            let Some(status) = mark.status() else { continue };
            // A joined view combines other views, and its reply omits their features. So such a feature may be absent.
            if column.is_joined && !want.features.contains_key(name) {
                continue;
            }

            let value = want.features.get(name).with_context(|| format!("{}: feature `{name}` is missing", place()))?;
            let wanted_status =
                want.status.get(name).with_context(|| format!("{}: the status of `{name}` is missing", place()))?;
            let got = to_json(&column.value(row));
            let has_same_flags = match &want.flags {
                Some(flags) => mark.flags().eq(flags.get(name).into_iter().flatten().map(String::as_str)),
                None => true,
            };

            found.compared += 1;
            if got.get() != value.get() || status.name() != wanted_status || !has_same_flags {
                found.differing += 1;
                if found.shown.len() < SHOWN {
                    let flags: Vec<&str> = mark.flags().collect();
                    found.shown.push(format!(
                        "{} {name} want {value} {wanted_status} got {} {} {flags:?}",
                        set.spine.location(row),
                        got.get(),
                        status.name(),
                    ));
                }
            }
        }
    }

    if rows != set.answers.rows() {
        bail!("{}: {rows} rows; the spine has {}", path.display(), set.answers.rows());
    }
    Ok(found)
}
