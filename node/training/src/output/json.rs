//! Writes a training set as JSON lines: the spine's columns, and objects with values, statuses and flags.
//!
//! The spine is the input table of keys and times. Labels are its columns, which are copied to the output.

use std::io::{BufWriter, Write};

use featuregrid_base::convert::json::to_json;
use featuregrid_protocol::plan::Plan;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::TrainingSet;
use crate::results::TrainingColumn;
use crate::spine::SpineColumn;

#[derive(Serialize)]
struct OutputLine<'a> {
    #[serde(flatten)]
    spine: OrderedObject<'a, Box<RawValue>>,
    features: OrderedObject<'a, Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<OrderedObject<'a, &'static str>>,
    #[serde(skip_serializing_if = "OrderedObject::is_empty")]
    flags: OrderedObject<'a, Vec<&'static str>>,
}

/// A JSON object that is serialized in the order of its entries.
pub(super) struct OrderedObject<'a, T>(pub(super) Vec<(&'a str, T)>);

impl<T> OrderedObject<'_, T> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Serialize> Serialize for OrderedObject<'_, T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'a> OutputLine<'a> {
    fn new(
        row: usize,
        set: &TrainingSet,
        has_statuses: bool,
        labels: impl Iterator<Item = &'a SpineColumn>,
        results: impl Iterator<Item = (&'a String, &'a TrainingColumn)>,
    ) -> serde_json::Result<Self> {
        let to_cell = |column: &SpineColumn| RawValue::from_string(column.cells.cell(row).into_json().into());
        let cells = labels.map(|column| Ok((column.name.as_str(), to_cell(column)?)));
        let mut line = Self {
            spine: OrderedObject(cells.collect::<serde_json::Result<_>>()?),
            features: OrderedObject(Vec::new()),
            status: has_statuses.then(|| OrderedObject(Vec::new())),
            flags: OrderedObject(Vec::new()),
        };

        for (name, column) in results {
            // A result has no status if the row does not read its view.
            let status = column.mark(row).status();
            // Selected features are a model's inputs, so every row has all of them.
            if status.is_some() || set.spine.selected.ordered.is_some() {
                line.features.0.push((name, to_json(&column.value(row))));
            }
            let (Some(status), Some(statuses)) = (status, &mut line.status) else { continue };
            statuses.0.push((name, status.name()));
            line.flags.0.push((name, column.mark(row).flags().collect()));
        }
        Ok(line)
    }
}

pub(super) fn write(set: &TrainingSet, out: impl Write) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    for row in 0..set.answers.rows() {
        let results = set.answers.columns.iter().map(|column| (&column.name, column));
        let mut line = OutputLine::new(row, set, !set.spine.added.has_only_values, set.spine.columns.iter(), results)?;
        line.flags.0.retain(|(_, flags)| !flags.is_empty());
        writeln!(out, "{}", serde_json::to_string(&line)?)?;
    }
    Ok(out.flush()?)
}

/// Writes the output of `featuregrid eval`. Unlike in `write`, the shape of a line depends only on its own row:
///
/// - Spine columns that the row lacks are omitted, and the others are sorted by name.
/// - A result name gets a view prefix only if the row's views, or the selected features, need one.
pub fn print(plan: &Plan, set: &TrainingSet, out: impl Write) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    let mut labels: Vec<&SpineColumn> = set.spine.columns.iter().collect();
    labels.sort_by_key(|column| &column.name);

    for row in 0..set.answers.rows() {
        let (names, columns) = results_of_row(plan, set, row);
        let results = names.iter().zip(columns);
        let present = labels.iter().copied().filter(|column| !column.cells.is_absent(row));
        writeln!(out, "{}", serde_json::to_string(&OutputLine::new(row, set, true, present, results)?)?)?;
    }
    Ok(out.flush()?)
}

/// The names and columns of the results that `eval` prints for a row.
fn results_of_row<'s>(plan: &Plan, set: &'s TrainingSet, row: usize) -> (Vec<String>, Vec<&'s TrainingColumn>) {
    // An explicit selection of features has the same names in every row.
    if set.spine.selected.ordered.is_some() {
        return set.answers.columns.iter().map(|column| (column.name.clone(), column)).unzip();
    }

    let is_requested =
        |view: &usize| set.answers.of_view(*view).iter().any(|column| column.mark(row).status().is_some());
    let views: Vec<usize> = (0..plan.reads().readable_views().count()).filter(is_requested).collect();
    let names = plan.reads().result_names(&views, set.spine.added.has_full_names).into_iter().flatten();
    let labels = set.answers.labels().iter().map(|column| (column.name.clone(), column));
    names.zip(views.iter().flat_map(|view| set.answers.of_view(*view))).chain(labels).unzip()
}
