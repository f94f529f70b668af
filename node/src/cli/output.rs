//! Prints command results as tables, text and JSON.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use featuregrid_base::terminal::{TerminalStyle, escaped_line, print_styled};
use featuregrid_base::{remark, say};
use featuregrid_protocol::plan::QualifiedName;
use featuregrid_protocol::wire::v1;
use serde_json::value::{RawValue, to_raw_value};

/// The output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// A table or plain text.
    #[value(alias = "text")]
    Table,
    /// JSON, one object per line.
    Json,
}

/// One feature of one entity.
pub(super) struct DisplayedFeature<'r> {
    pub(super) feature: &'r str,
    pub(super) value: String,
    pub(super) status: v1::Status,
    /// The bits of `FeatureColumn.flags`.
    pub(super) flags: u32,
}

/// The features of the first entity of a reply.
fn first_entity(reply: &v1::GetFeaturesResponse) -> Vec<DisplayedFeature<'_>> {
    let columns = reply.features.iter();
    let shown = columns.map(|column| DisplayedFeature {
        feature: &column.feature,
        value: column.value(0).to_string(),
        status: column.status(0),
        flags: column.flags_of(0),
    });
    shown.collect()
}

/// The names of a reply's features. A name includes its view only if it would be ambiguous otherwise.
pub(super) fn column_names(reply: &v1::GetFeaturesResponse) -> Vec<String> {
    let names: Vec<_> =
        reply.features.iter().map(|column| QualifiedName { view: &column.view, feature: &column.feature }).collect();
    let always_names_view = false;
    QualifiedName::column_names(&names, always_names_view)
}

/// Like [`first_entity`], with these [`column_names`].
pub(super) fn named_first_entity<'r>(
    reply: &'r v1::GetFeaturesResponse,
    names: &'r [String],
) -> Vec<DisplayedFeature<'r>> {
    first_entity(reply).into_iter().zip(names).map(|(shown, feature)| DisplayedFeature { feature, ..shown }).collect()
}

/// A JSON object with the status of each feature.
pub(super) fn statuses(features: &[DisplayedFeature<'_>]) -> serde_json::Value {
    features.iter().map(|shown| (shown.feature, shown.status.as_str_name())).collect()
}

/// A JSON object with the names of each feature's flags.
pub(super) fn flags(features: &[DisplayedFeature<'_>]) -> serde_json::Value {
    features
        .iter()
        .map(|shown| (shown.feature, v1::FeatureColumn::flag_names(shown.flags).collect::<Vec<_>>()))
        .collect()
}

/// The order of the features in a JSON object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FeatureOrder {
    /// Sorted by name.
    Name,
    /// As in the node's reply.
    Reply,
}

/// Serializes the object `report` with an additional member for each list of feature values. The values bypass
/// [`serde_json::Value`], which would round large numbers to doubles.
pub(super) fn with_values(
    report: &serde_json::Value,
    members: &[(&str, &[DisplayedFeature<'_>])],
    order: FeatureOrder,
) -> serde_json::Result<String> {
    let mut object = BTreeMap::new();
    for (name, value) in report.as_object().into_iter().flatten() {
        object.insert(name.as_str(), to_raw_value(value)?);
    }

    for (name, features) in members {
        object.insert(name, features_object(features, order)?);
    }
    serde_json::to_string(&object)
}

/// Builds a JSON object such as `{"count":3,"spend":12.5}`.
fn features_object(features: &[DisplayedFeature<'_>], order: FeatureOrder) -> serde_json::Result<Box<RawValue>> {
    let mut values = BTreeMap::new();
    for (at, DisplayedFeature { feature, value, .. }) in features.iter().enumerate() {
        // A value that is not valid JSON becomes a string.
        let value = RawValue::from_string(value.clone()).or_else(|_| to_raw_value(value))?;
        let sort_key = match order {
            FeatureOrder::Name => (0, feature),
            FeatureOrder::Reply => (at, feature),
        };
        values.insert(sort_key, format!("{}:{value}", to_raw_value(feature)?));
    }
    let sorted: Vec<String> = values.into_values().collect();
    RawValue::from_string(format!("{{{}}}", sorted.join(",")))
}

/// Prints a report as JSON, or as one line per non-null field.
pub(super) fn report(output: OutputFormat, report: &serde_json::Value) {
    match (output, report.as_object()) {
        (OutputFormat::Table, Some(fields)) => {
            for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                say!("{name:<20} {value}");
            }
        }
        _ => say!("{report}"),
    }
}

/// Prints a table. Each column is as wide as its widest cell; numeric columns are right-aligned.
pub(super) fn table(heading: &[&str], rows: &[Vec<String>]) {
    let style = TerminalStyle::stdout();
    for (at, line) in lines(heading, rows).into_iter().enumerate() {
        match at {
            0 => print_styled(&style.bold(&escaped_line(&line))),
            _ => say!("{line}"),
        }
    }
}

fn lines(heading: &[&str], rows: &[Vec<String>]) -> Vec<String> {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| escaped_line(cell)).collect()).collect();
    let cells = |column: usize| rows.iter().map(move |row| row[column].as_str());
    let width = |column: usize| cells(column).chain([heading[column]]).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..heading.len()).map(|column| width(column).unwrap_or(0)).collect();

    let is_number = |text: &str| {
        text.contains(|c: char| c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_digit() || "+-.%".contains(c))
    };
    // A column of numbers may have gaps.
    let is_numeric =
        |column| cells(column).any(is_number) && cells(column).all(|cell| is_number(cell) || matches!(cell, "" | "-"));
    let right_aligned: Vec<bool> = (0..heading.len()).map(is_numeric).collect();

    let mut formatted = vec![aligned_line(heading, &widths, &right_aligned)];
    formatted.extend(rows.iter().map(|row| aligned_line(row.as_slice(), &widths, &right_aligned)));
    formatted
}

/// Pads each cell to the width of its column, and joins the cells.
fn aligned_line(cells: &[impl std::fmt::Display], widths: &[usize], right_aligned: &[bool]) -> String {
    let mut padded = Vec::new();
    for (column, &width) in widths.iter().enumerate() {
        let cell = &cells[column];
        padded.push(if right_aligned[column] { format!("{cell:>width$}") } else { format!("{cell:<width$}") });
    }
    padded.join("  ").trim_end().to_owned()
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        remark!("warning: {warning}");
    }
}

/// Prints the warnings of some replies, without duplicates.
pub(super) fn print_reply_warnings(sentences: impl IntoIterator<Item = String>) {
    for sentence in BTreeSet::from_iter(sentences) {
        remark!("warning: {}", escaped_line(&sentence));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_columns_are_right_aligned() {
        let rows = [["payments 0", "7", "12"], ["p 1", "1234", "ok"], ["p 2", "-", "-"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        let wanted = ["partition   next  state", "payments 0     7  12", "p 1         1234  ok", "p 2            -  -"];
        assert_eq!(lines(&["partition", "next", "state"], &rows), wanted);
    }
}
