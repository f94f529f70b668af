//! Turns Debezium's special representations of values into ordinary sampled columns.

use featuregrid_actors::decode::{DecodedField, decode_encoded};
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::names::listed;
use featuregrid_protocol::number;
use featuregrid_protocol::plan::{FieldEncoding, FieldKind, FieldPlan, FieldRules, RecordPart};

use super::InferredSource;
use super::envelopes::{ChangeLayout, RecordEnvelopes};
use crate::InferenceOptions;
use crate::column::ColumnType;
use crate::sample::{ConnectType, EventSample, SampledColumn};

pub(super) fn normalize(sample: &mut EventSample, envelopes: &RecordEnvelopes) {
    if !matches!(envelopes.changes, Some(ChangeLayout::Debezium | ChangeLayout::Flattened)) {
        return;
    }

    join_decimals(sample);
    for column in sample.columns.iter_mut().filter(|column| column.from != RecordPart::Record) {
        // If there is a schema, it tells a time column from a plain number, such as a BIGINT with true epoch times.
        column.has_wall_clock_numbers =
            !envelopes.is_payload_wrapped || matches!(column.connect_type, Some(ConnectType::Timestamp { .. }));
    }
    // MongoDB's times are in UTC, so its columns are added last.
    if envelopes.changes == Some(ChangeLayout::Debezium) {
        expand_documents(sample, &envelopes.path(&["after"]));
    }
}

/// Names the time columns whose numbers are read in a zone that the sample cannot confirm.
pub(super) fn zone_warning(source: &InferredSource, options: &InferenceOptions) -> Option<String> {
    let event_time = source.kind.time().map(|time| &time.column);
    let mut labels = Vec::new();
    for column in event_time.into_iter().chain(source.fields.iter().map(|field| &field.column)) {
        let ColumnType::Time(notation) = &column.of else { continue };
        let is_assumed = match options.notation.zone {
            None => column.sampled.assumes_utc(&notation.rules),
            Some(_) => {
                notation.rules.is_local && notation.rules.unit.is_some() && column.sampled.connect_type.is_none()
            }
        };
        if is_assumed {
            labels.push(column.sampled.label());
        }
    }

    let assumption = match options.notation.zone {
        None => "UTC; if the database stores local times, add its zone, for example `--zone Asia/Tokyo`",
        Some(_) => "local times; for an integer column with true epoch times, remove `zone` and `local`",
    };
    (!labels.is_empty()).then(|| format!("the numbers in {} are read as {assumption}", listed(labels.iter())))
}

/// Adds the columns of MongoDB's documents, which are JSON inside the text at `path`.
fn expand_documents(sample: &mut EventSample, path: &[String]) {
    let Some(documents) = sample.find(RecordPart::Payload, path) else { return };
    let mut expanded = EventSample::default();
    for document in &documents.values {
        expanded.partitions.push(0);
        if let Some(json) = document.text() {
            expanded.put_cell(RecordPart::Payload, path, TableCell::Nested(json));
        }
    }
    sample.columns.extend(expanded.columns);
}

/// Replaces the columns `scale` and `value` of each `NUMERIC` without a declared scale by one column of numbers.
fn join_decimals(sample: &mut EventSample) {
    let decimals: Vec<_> = sample.columns.iter().filter_map(|column| joined_decimal(sample, column)).collect();
    for decimal in decimals {
        let is_part = |column: &SampledColumn| column.from == decimal.from && column.path.starts_with(&decimal.path);
        let at = sample.columns.iter().position(is_part).unwrap_or(0);
        sample.columns.retain(|column| !is_part(column));
        sample.columns.insert(at, decimal);
    }
}

fn joined_decimal(sample: &EventSample, scales: &SampledColumn) -> Option<SampledColumn> {
    let path = scales.path.strip_suffix(&["scale".to_owned()])?;
    let digits = sample.find(scales.from, &[path, &["value".to_owned()]].concat())?;
    let is_member = |column: &&SampledColumn| {
        column.from == scales.from && column.path.len() > path.len() && column.path.starts_with(path)
    };
    if sample.columns.iter().filter(is_member).count() != 2 {
        return None;
    }

    let encoding = Some(FieldEncoding::Base64);
    let rules = FieldRules { encoding, ..FieldRules::default() };
    let field = FieldPlan { kind: Some(FieldKind::WideDecimal(0)), rules, ..FieldPlan::default() };
    let numbers = scales.values.iter().zip(&digits.values).map(|(scale, digits)| match digits {
        DecodedField::Missing => Some(DecodedField::Missing),
        DecodedField::Text(digits) => {
            let json = format!(r#"{{"scale": {}, "value": "{digits}"}}"#, scale.text()?);
            let number = decode_encoded(&DecodedField::Composite(json.into()), &field)?;
            Some(DecodedField::Number(number::shortest(&number.text()?)?.to_string().into()))
        }
        _ => None,
    });
    let values = numbers.collect::<Option<_>>()?;
    Some(SampledColumn { from: scales.from, path: path.to_vec(), values, encoding, ..SampledColumn::default() })
}
