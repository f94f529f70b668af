//! Validates the request values of a read and converts them to the types that views declare.
//!
//! Each view that declares a name converts the column to its own type. Values are parsed like event fields, and text is
//! accepted for any type. Unlike in events, a bad number is rejected, because the error can be returned to the client.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::expression::ValueType;
use crate::limits::{REQUEST_BYTES_MAX, REQUEST_TEXT_BYTES_MAX, REQUEST_VALUES_MAX};
use crate::number::{NumericDomain, ParsedNumber};
use crate::plan::{FieldKind, Plan, ReadableView, RequestValue};
use crate::time::Timestamp;

/// Maximum characters of a value quoted in an error.
const QUOTED_CHARS: usize = 60;

/// A request value before conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RawRequestValue<'r> {
    Null,
    Bool(bool),
    /// A number in its original text form.
    Number(Cow<'r, str>),
    Text(Cow<'r, str>),
    Timestamp(Timestamp),
    /// A list or an object; invalid for every declared type.
    Composite,
}

/// The values of one name, one for each entity of the read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawRequestColumn<'r> {
    /// As declared by at least one view of the read.
    pub name: &'r str,
    /// In the order of the entities.
    pub values: Vec<RawRequestValue<'r>>,
}

/// A request value converted to its declared type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TypedRequestValue {
    #[default]
    Null,
    Bool(bool),
    /// Unscaled.
    Number(i64),
    Text(Box<str>),
    Timestamp(Timestamp),
}

/// The request values of one view: one column per declared value, empty if it was not sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedRequestColumns(Vec<Vec<TypedRequestValue>>);

impl TypedRequestColumns {
    /// Values of one entity, in the order in which its view declares them.
    #[must_use]
    pub fn of_one(values: Vec<TypedRequestValue>) -> Self {
        Self(values.into_iter().map(|value| vec![value]).collect())
    }

    /// Repeats the values of the first entity `entities` times.
    #[must_use]
    pub fn repeated(&self, entities: usize) -> Self {
        Self(
            self.0
                .iter()
                .map(|column| column.first().map_or_else(Vec::new, |one| vec![one.clone(); entities]))
                .collect(),
        )
    }

    /// Selects the values of the given entities, in that order.
    #[must_use]
    pub fn rows(&self, rows: &[usize]) -> Self {
        let of = |column: &Vec<TypedRequestValue>| rows.iter().filter_map(|row| column.get(*row).cloned()).collect();
        Self(self.0.iter().map(of).collect())
    }

    /// The values of one entity.
    #[must_use]
    pub fn row(&self, row: usize) -> TypedRequestRow<'_> {
        TypedRequestRow { columns: &self.0, row }
    }
}

impl FromIterator<Vec<TypedRequestValue>> for TypedRequestColumns {
    fn from_iter<I: IntoIterator<Item = Vec<TypedRequestValue>>>(columns: I) -> Self {
        Self(columns.into_iter().collect())
    }
}

/// The request values of one view for one entity; by default nothing was sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct TypedRequestRow<'r> {
    columns: &'r [Vec<TypedRequestValue>],
    row: usize,
}

impl<'r> TypedRequestRow<'r> {
    /// The value with this index in [`crate::plan::ViewPlan::request`]; null where none was sent.
    #[must_use]
    pub fn get(self, value: usize) -> &'r TypedRequestValue {
        self.columns.get(value).and_then(|column| column.get(self.row)).unwrap_or(&TypedRequestValue::Null)
    }
}

/// Invalid request values. The read is not executed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RequestValueError {
    /// No requested view declares the name.
    #[error("the requested views have no request value `{name}`; {}", listed(.known))]
    Undeclared { name: String, known: Vec<String> },
    /// The column violates the wire format.
    #[error("request value `{name}`: {why}")]
    Malformed { name: String, why: &'static str },
    #[error("request value `{0}` is sent twice; send it once")]
    Duplicate(String),
    /// The column's length differs from the number of entities.
    #[error("request value `{name}` has {count} values for {entities} entities; send one for each entity, or null")]
    LengthMismatch { name: String, count: usize, entities: usize },
    /// A value cannot be converted to the declared type.
    #[error("request value `{name}` of row {row} is {found}, but feature view `{view}` declares {expected}")]
    TypeMismatch {
        name: String,
        /// 0-based entity index.
        row: usize,
        /// The value, truncated.
        found: String,
        view: String,
        expected: ValueType,
    },
    /// A text that is too long.
    #[error("request value `{name}` of row {row} is longer than {REQUEST_TEXT_BYTES_MAX} bytes, the limit")]
    TooLong {
        name: String,
        /// 0-based entity index.
        row: usize,
    },
    /// Too many values.
    #[error(
        "{columns} request values for {entities} entities are too many; the limit is {REQUEST_VALUES_MAX} in all: split the read"
    )]
    TooMany { columns: usize, entities: usize },
    /// Too many bytes of text.
    #[error("the texts of the request values have {0} bytes; the limit is {REQUEST_BYTES_MAX}: split the read")]
    TooLarge(usize),
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "they have none".to_owned() } else { format!("available: {}", names.join(", ")) }
}

/// Converts the request values of a read for each of `views` (read indexes), in order.
///
/// # Panics
/// If the plan has no such view.
pub fn values(
    plan: &Plan,
    views: &[usize],
    entities: usize,
    columns: &[RawRequestColumn<'_>],
) -> Result<Vec<TypedRequestColumns>, RequestValueError> {
    check(plan, views, entities, columns)?;
    views.iter().map(|view| of_view(plan.readable(*view), columns)).collect()
}

/// Converts the request values of one entity of `view`. `sent` looks up each declared name.
///
/// # Panics
/// If the plan has no such view.
pub fn of_row<'r>(
    plan: &'r Plan,
    view: usize,
    sent: impl Fn(&str) -> Option<RawRequestValue<'r>>,
) -> Result<TypedRequestColumns, RequestValueError> {
    let request = plan.readable(view).request();
    if request.is_empty() {
        return Ok(TypedRequestColumns::default());
    }
    let sent = request.iter().filter_map(|RequestValue { name, .. }| Some((name, sent(name)?)));
    let columns: Vec<RawRequestColumn<'_>> =
        sent.map(|(name, value)| RawRequestColumn { name, values: vec![value] }).collect();
    check(plan, &[view], 1, &columns)?;
    of_view(plan.readable(view), &columns)
}

/// Checks the number of values, which is possible before the columns are decoded.
pub fn check_count(columns: usize, entities: usize) -> Result<(), RequestValueError> {
    match columns.saturating_mul(entities.max(1)) {
        0..=REQUEST_VALUES_MAX => Ok(()),
        _ => Err(RequestValueError::TooMany { columns, entities }),
    }
}

fn check(
    plan: &Plan,
    views: &[usize],
    entities: usize,
    columns: &[RawRequestColumn<'_>],
) -> Result<(), RequestValueError> {
    check_count(columns.len(), entities)?;
    let declared = || views.iter().flat_map(|view| plan.readable(*view).request()).map(|value| value.name.as_str());
    let mut seen = BTreeSet::new();
    let mut bytes = 0;
    for RawRequestColumn { name, values } in columns {
        let owned = || (*name).to_owned();
        if !declared().any(|known| known == *name) {
            let known: BTreeSet<&str> = declared().collect();
            return Err(RequestValueError::Undeclared {
                name: truncate(name),
                known: known.into_iter().map(str::to_owned).collect(),
            });
        }
        if !seen.insert(*name) {
            return Err(RequestValueError::Duplicate(owned()));
        }
        if values.len() != entities {
            return Err(RequestValueError::LengthMismatch { name: owned(), count: values.len(), entities });
        }
        for (row, value) in values.iter().enumerate() {
            let (RawRequestValue::Text(text) | RawRequestValue::Number(text)) = value else { continue };
            if text.len() > REQUEST_TEXT_BYTES_MAX {
                return Err(RequestValueError::TooLong { name: owned(), row });
            }
            bytes += text.len();
        }
    }
    if bytes > REQUEST_BYTES_MAX { Err(RequestValueError::TooLarge(bytes)) } else { Ok(()) }
}

fn of_view(view: ReadableView<'_>, columns: &[RawRequestColumn<'_>]) -> Result<TypedRequestColumns, RequestValueError> {
    let typed = |RequestValue { name, kind }: &RequestValue| {
        let Some(column) = columns.iter().find(|column| column.name == *name) else { return Ok(Vec::new()) };
        let values = column.values.iter().enumerate().map(|(row, raw)| {
            TypedRequestValue::read(raw, *kind).ok_or_else(|| RequestValueError::TypeMismatch {
                name: name.clone(),
                row,
                found: raw.to_string(),
                view: view.name().to_owned(),
                expected: (*kind).into(),
            })
        });
        values.collect()
    };
    Ok(TypedRequestColumns(view.request().iter().map(typed).collect::<Result<_, _>>()?))
}

impl TypedRequestValue {
    /// Converts a value to `kind`; `None` if it is invalid for that type.
    #[must_use]
    pub fn read(raw: &RawRequestValue<'_>, kind: FieldKind) -> Option<Self> {
        Some(match (kind, raw) {
            (_, RawRequestValue::Null) => Self::Null,
            (FieldKind::Bool, RawRequestValue::Bool(value)) => Self::Bool(*value),
            (FieldKind::Bool, RawRequestValue::Text(text)) => Self::Bool(text.parse().ok()?),
            (FieldKind::Text, RawRequestValue::Text(text)) => Self::Text(text.as_ref().into()),
            (FieldKind::Number(domain), RawRequestValue::Number(text) | RawRequestValue::Text(text)) => {
                number(text, domain)?
            }
            (FieldKind::Timestamp, RawRequestValue::Timestamp(at)) => Self::Timestamp(*at),
            (FieldKind::Timestamp, RawRequestValue::Text(text)) => Self::Timestamp(Timestamp::parse(text).ok()?),
            (FieldKind::Timestamp, RawRequestValue::Number(text)) => {
                Self::Timestamp(Timestamp::from_millis(text.parse().ok()?)?)
            }
            _ => return None,
        })
    }
}

fn number(text: &str, domain: NumericDomain) -> Option<TypedRequestValue> {
    match domain.parse(text) {
        ParsedNumber::Unscaled(unscaled) => Some(TypedRequestValue::Number(unscaled)),
        ParsedNumber::Bad | ParsedNumber::NotANumber => None,
    }
}

/// Truncates user text and puts it on one line.
fn truncate(text: &str) -> String {
    let mut shown: String = text.chars().take(QUOTED_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.chars().nth(QUOTED_CHARS).is_some() {
        shown.push('…');
    }
    shown
}

impl fmt::Display for RawRequestValue<'_> {
    /// Truncates long values, for messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(&truncate(text)),
            Self::Text(text) => write!(f, "\"{}\"", truncate(text)),
            Self::Timestamp(at) => write!(f, "the timestamp {at}"),
            Self::Composite => f.write_str("a list or an object"),
        }
    }
}

#[cfg(test)]
mod tests;
