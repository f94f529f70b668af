//! Writes a training set as JSON lines or Parquet: the spine's columns, a value and a status for each result, and
//! flags.

mod parquet;

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context, bail};
use featuregrid_protocol::plan::Plan;
use serde::Serialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::TrainingSet;
use super::results::TrainingResults;
use super::spine::{Spine, SpineColumn};
use crate::convert::json::to_json;

/// The name of the flags column.
const FLAGS: &str = "flags";

/// Fails if a spine column has the name of an output column. Called before anything is computed.
pub fn check(plan: &Plan, spine: &Spine, path: &Path) -> anyhow::Result<()> {
    let results = TrainingResults::names(plan, spine).into_iter();
    let added_columns: Vec<String> = if super::is_parquet(path) {
        results.flat_map(|name| [parquet::status_of(&name), name]).chain([FLAGS.to_owned()]).collect()
    } else {
        ["features", "status", FLAGS].map(str::to_owned).to_vec()
    };
    match spine.columns.iter().find(|column| added_columns.contains(&column.name)) {
        None => Ok(()),
        Some(SpineColumn { name, .. }) => bail!(
            "{}, column `{name}`: {} adds a column of the same name; rename the one of the spine",
            spine.path().display(),
            path.display()
        ),
    }
}

/// Writes Parquet or JSON lines, by file extension.
pub fn write(set: &TrainingSet, path: &Path) -> anyhow::Result<()> {
    let name = || path.display().to_string();
    if super::is_parquet(path) {
        return parquet::write(set, path).with_context(name);
    }
    let mut out = BufWriter::new(File::create(path).with_context(name)?);
    for row in 0..set.answers.rows() {
        serde_json::to_writer(&mut out, &line(set, row)).with_context(name)?;
        out.write_all(b"\n").with_context(name)?;
    }
    out.flush().with_context(name)
}

/// One row, as `eval` prints it.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    spine: Ordered<'a, Json>,
    features: Ordered<'a, Box<RawValue>>,
    status: Ordered<'a, &'static str>,
    #[serde(skip_serializing_if = "Ordered::is_empty")]
    flags: Ordered<'a, Vec<&'static str>>,
}

/// A JSON object in the order of its definition.
struct Ordered<'a, T>(Vec<(&'a str, T)>);

impl<T> Ordered<'_, T> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Serialize> Serialize for Ordered<'_, T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

fn line(set: &TrainingSet, row: usize) -> Line<'_> {
    let spine = set.spine.columns.iter();
    let spine = spine.map(|column| (column.name.as_str(), column.cells.json(row).unwrap_or(Json::Null)));
    let requested = set.answers.columns.iter().filter_map(|column| Some((column, column.mark(row).status()?)));
    let mut features = Vec::new();
    let mut status = Vec::new();
    let mut flags = Vec::new();
    for (column, found) in requested {
        let name = column.name.as_str();
        features.push((name, to_json(&column.value(row))));
        status.push((name, found.name()));
        if !column.mark(row).is_plain() {
            flags.push((name, column.mark(row).flags().collect()));
        }
    }
    Line {
        spine: Ordered(spine.collect()),
        features: Ordered(features),
        status: Ordered(status),
        flags: Ordered(flags),
    }
}

/// The flags of a row as JSON, where it has any.
fn flags(set: &TrainingSet, row: usize) -> Option<String> {
    let flagged = set.answers.columns.iter().filter(|column| !column.mark(row).is_plain());
    let flags: Vec<(&str, Vec<&str>)> =
        flagged.map(|column| (column.name.as_str(), column.mark(row).flags().collect())).collect();
    if flags.is_empty() { None } else { serde_json::to_string(&Ordered(flags)).ok() }
}
