//! Parses the expected results of a read in a test case, and compares them with the actual ones. Comparisons are exact
//! and respect types.

use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::number;
use featuregrid_protocol::plan::{Plan, ReadableView};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};
use featuregrid_protocol::yaml::{YamlNode, YamlValue};

use crate::document::{CaseEntry, CaseMistake, cell, entries, is_blank};

/// An entry of `expect` or of `status`.
pub(crate) struct ViewExpectation<'y> {
    pub(crate) entry: CaseEntry<'y>,
    /// The view's index among the plan's readable views.
    pub(crate) view: usize,
    pub(crate) part: ExpectedPart,
    /// The expected features. Empty if `--update` is to fill in all of them.
    pub(crate) features: Vec<FeatureExpectation<'y>>,
}

pub(crate) struct FeatureExpectation<'y> {
    pub(crate) entry: CaseEntry<'y>,
    /// The feature's index among the view's results.
    pub(crate) result: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpectedPart {
    Value,
    Status,
}

impl<'y> ViewExpectation<'y> {
    pub(crate) fn parse(plan: &Plan, entry: CaseEntry<'y>, part: ExpectedPart) -> Result<Self, CaseMistake> {
        if let Some((view, feature)) = entry.name.split_once(':') {
            return Err(entry.mistake(format!("write the feature below its view: `{view}: {{ {feature}: VALUE }}`")));
        }

        let views: Vec<&str> = plan.reads().readable_views().map(ReadableView::name).collect();
        let view = entry.position_in("view", &views)?;
        let results: Vec<&str> = plan.reads().readable(view).results().collect();

        let mut features = Vec::new();
        for feature in entries(entry.value)? {
            let result = feature.position_in(&format!("feature of `{}`", entry.name), &results)?;
            if part == ExpectedPart::Status && !is_blank(feature.value) {
                feature.one_of("status", &ValueStatus::ALL.map(ValueStatus::name))?;
            }
            features.push(FeatureExpectation { entry: feature, result });
        }
        Ok(Self { entry, view, part, features })
    }

    /// The features whose expectation is blank or differs. `readings` are all results of the view.
    pub(crate) fn unmet(&self, readings: &[FeatureReading]) -> impl Iterator<Item = &FeatureExpectation<'y>> {
        self.features.iter().filter(|feature| !self.part.is_met(feature.entry.value, &readings[feature.result]))
    }
}

impl ExpectedPart {
    fn is_met(self, expected: &YamlNode, reading: &FeatureReading) -> bool {
        match self {
            Self::Value => !is_blank(expected) && is_equal(expected, &reading.value),
            Self::Status => cell(expected).into_text() == reading.status.name(),
        }
    }

    /// The YAML of the expectation that `reading` meets.
    pub(crate) fn written(self, reading: &FeatureReading) -> String {
        match (self, &reading.value) {
            (Self::Status, _) => reading.status.name().to_owned(),
            (Self::Value, Value::List(items)) => {
                format!("[{}]", items.iter().map(Value::to_string).collect::<Vec<_>>().join(", "))
            }
            (Self::Value, value) => value.to_string(),
        }
    }

    /// Says how `reading` differs from an expectation.
    pub(crate) fn difference(self, expected: &YamlNode, reading: &FeatureReading) -> String {
        let mut found = self.written(reading);
        if self == Self::Value && reading.status != ValueStatus::Present {
            found += &format!(" ({})", reading.status.name());
        }
        match self {
            _ if is_blank(expected) => format!("is {found}, but has no expected value; write a value, or use --update"),
            Self::Value => format!("is {found}, expected {}", cell(expected).into_json()),
            Self::Status => format!("is {found}, expected {}", cell(expected).into_text()),
        }
    }
}

fn is_equal(expected: &YamlNode, value: &Value) -> bool {
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    match (cell(expected), value) {
        (TableCell::Null, Value::Null) => true,
        (TableCell::Bool(wanted), Value::Bool(truth)) => wanted == *truth,
        (TableCell::Number(wanted), Value::Int(_) | Value::Decimal { .. }) => {
            // Compare the digits in their shortest form, so that `1.50` equals `1.5` without floating-point rounding.
            number::shortest(&wanted).is_some_and(|wanted| wanted == value.to_string())
        }
        (TableCell::Number(wanted), Value::Float(float)) => wanted.parse() == Ok(*float),
        (TableCell::Text(wanted), Value::Text(text)) => *wanted == **text,
        (TableCell::Text(wanted), Value::Timestamp(time)) => {
            Timestamp::parse(&wanted).is_ok_and(|parsed| parsed == *time)
        }
        (TableCell::Nested(wanted), Value::Counts(counts)) => json(&wanted) == json(&counts.to_string()),
        (_, Value::List(items)) => are_equal(expected, items, is_equal),
        (_, Value::Vector(numbers)) => {
            are_equal(expected, numbers, |item, component| cell(item).into_json().parse() == Ok(*component))
        }
        _ => false,
    }
}

fn are_equal<T>(expected: &YamlNode, items: &[T], is_equal: fn(&YamlNode, &T) -> bool) -> bool {
    let YamlValue::List(wanted) = &expected.value else { return false };
    wanted.len() == items.len() && wanted.iter().zip(items).all(|(wanted, item)| is_equal(wanted, item))
}
