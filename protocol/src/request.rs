//! Validates the request values of a read and converts them to the types that views declare. Request values are inputs
//! that a client sends with a read, for use in derived features.
//!
//! Each view that declares a name converts the column to its own type. Values are parsed like event fields, and text is
//! accepted for any type. Unlike in events, a bad number is rejected, because the error can be returned to the client.

mod implied;
mod lists;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use thiserror::Error;

pub use self::implied::{fill, needed_values, of_key};
use crate::expression::{ResultType, ValueType};
use crate::limits::{REQUEST_BYTES_MAX, REQUEST_TEXT_BYTES_MAX, REQUEST_VALUES_MAX};
use crate::number::{NumericDomain, ParsedNumber};
use crate::plan::{FieldKind, Plan, ReadableView, RequestValue};
use crate::time::Timestamp;
use crate::value::Value;

/// Maximum characters of a value quoted in an error.
const QUOTED_CHARS: usize = 60;
/// The digits of epoch milliseconds from May 1970 on.
const MILLIS_DIGITS: usize = 11;
/// As epoch milliseconds, these numbers lie in the first months of 1970. They are far more likely a year, a date such as
/// 20260701, or epoch seconds.
const UNLIKELY_MILLIS: [Range<i64>; 3] = [1900..2200, 19_000_000..22_000_000, 100_000_000..10_000_000_000];

/// A request value before conversion.
#[derive(Clone, Debug, PartialEq)]
pub enum RawRequestValue<'r> {
    Null,
    Bool(bool),
    /// A number in its original text form.
    Number(Cow<'r, str>),
    Text(Cow<'r, str>),
    Timestamp(Timestamp),
    /// The JSON text of a list or an object.
    Composite(Cow<'r, str>),
    List(Vec<Self>),
    /// A float, which is converted like its shortest decimal text.
    Float(f64),
}

impl<'r> RawRequestValue<'r> {
    /// A JSON value; numbers keep their digits.
    #[inline]
    #[must_use]
    pub fn of_json(value: &'r RawValue) -> Self {
        let text = value.get();
        match text.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            // A string that cannot be decoded (a lone surrogate) is not treated as text.
            Some(b'"') => serde_json::from_str::<String>(text)
                .map_or(Self::Composite(text.into()), |text| Self::Text(text.into())),
            Some(b'[' | b'{') | None => Self::Composite(text.into()),
            Some(_) => Self::Number(text.into()),
        }
    }
}

impl<'r> From<&'r Value> for RawRequestValue<'r> {
    fn from(value: &'r Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Timestamp(at) => Self::Timestamp(*at),
            Value::Text(text) => Self::Text(Cow::Borrowed(text)),
            other => Self::Text(other.to_string().into()),
        }
    }
}

/// The values of one name, one for each entity of the read.
#[derive(Clone, Debug, PartialEq)]
pub struct RawRequestColumn<'r> {
    /// The name, which at least one view of the read must declare.
    pub name: &'r str,
    /// One value per entity, in order. A single list applies to all entities.
    pub values: Vec<RawRequestValue<'r>>,
}

/// A request value converted to its declared type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum TypedRequestValue {
    #[default]
    Null,
    Bool(bool),
    /// An unscaled number: value x 10^scale.
    Number(i64),
    Text(Box<str>),
    Timestamp(Timestamp),
    /// A list or a vector. Only definitions of format level 4 declare one.
    List(Box<Value>),
}

/// The request values of one view: one column per declared value, empty if it was not sent. A single list
/// holds for all entities.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TypedRequestColumns(Vec<Vec<TypedRequestValue>>);

impl TypedRequestColumns {
    /// Values of one entity, in the order in which its view declares them.
    #[must_use]
    pub fn of_one(values: Vec<TypedRequestValue>) -> Self {
        Self(values.into_iter().map(|value| vec![value]).collect())
    }

    /// Combines the values of single entities, which may be those of different views.
    #[must_use]
    pub fn of_each<'c>(entities: impl ExactSizeIterator<Item = &'c Self>) -> Self {
        let count = entities.len();
        let mut all = Self::default();
        for (row, one) in entities.enumerate() {
            all.set_row(row, count, one.0.iter().map(|column| column.first().cloned().unwrap_or_default()));
        }
        all
    }

    /// Sets the values of one out of `entities`. Values that are never set are null.
    pub fn set_row(&mut self, row: usize, entities: usize, values: impl Iterator<Item = TypedRequestValue>) {
        for (at, value) in values.enumerate() {
            if at == self.0.len() {
                self.0.push(vec![TypedRequestValue::Null; entities]);
            }
            self.0[at][row] = value;
        }
    }

    /// The values of the first entity.
    pub fn into_first_row(self) -> impl Iterator<Item = TypedRequestValue> {
        self.0.into_iter().map(|column| column.into_iter().next().unwrap_or_default())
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
        let select = |column: &Vec<TypedRequestValue>| match column[..] {
            // A single list is shared by all entities.
            [TypedRequestValue::List(_)] => column.clone(),
            _ => rows.iter().filter_map(|row| column.get(*row).cloned()).collect(),
        };
        Self(self.0.iter().map(select).collect())
    }

    /// Whether all entities have the same values.
    #[must_use]
    pub fn is_uniform(&self) -> bool {
        self.0.iter().all(|column| column.iter().skip(1).all(|value| *value == column[0]))
    }

    /// An upper bound of the bytes that each further entity adds to a message.
    #[must_use]
    pub fn row_bytes_max(&self) -> usize {
        let bytes = |value: &TypedRequestValue| match value {
            TypedRequestValue::Text(text) => size_of_val(value) + text.len(),
            TypedRequestValue::List(list) => list.bytes(),
            _ => size_of_val(value),
        };
        // A column with a single value is shared, and does not grow with the entities.
        self.0.iter().filter(|column| column.len() > 1).filter_map(|column| column.iter().map(bytes).max()).sum()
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
        match self.columns.get(value).map_or(&[][..], Vec::as_slice) {
            [shared @ TypedRequestValue::List(_)] => shared,
            column => column.get(self.row).unwrap_or(&TypedRequestValue::Null),
        }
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
        expected: ResultType,
    },
    /// The fields of one list of records were sent as lists of different lengths.
    #[error(
        "request values `{}` and `{}` of row {row} have {} and {} items; send an item or null for each record",
        .names[0], .names[1], .lengths[0], .lengths[1]
    )]
    UnevenRecords { names: [String; 2], row: usize, lengths: [usize; 2] },
    #[error("the lists in the request values exceed the limit of {REQUEST_VALUES_MAX} items: split the read")]
    TooManyItems,
    /// A text that is too long.
    #[error("request value `{name}` of row {row} is longer than the limit of {REQUEST_TEXT_BYTES_MAX} bytes")]
    TooLong {
        name: String,
        /// 0-based entity index.
        row: usize,
    },
    /// Too many values.
    #[error(
        "{columns} request values for {entities} entities are too many; the limit is {REQUEST_VALUES_MAX} in total: split the read"
    )]
    TooMany { columns: usize, entities: usize },
    /// Too many bytes of text.
    #[error("the text in the request values totals {0} bytes; the limit is {REQUEST_BYTES_MAX}: split the read")]
    TooLarge(usize),
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "they have none".to_owned() } else { format!("available: {}", names.join(", ")) }
}

/// Converts the request values of a read for each of `views`, in order. `views` are indexes into the plan's views
/// followed by its joined views.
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
    views.iter().map(|view| of_view(plan.reads().readable(*view), columns)).collect()
}

/// Converts the request values of one entity of `view`. `sent` looks up each declared name.
///
/// A list of records, such as `cart`, is declared as one list for each field, such as `cart_price`, whose `records` is
/// `cart`. The caller may send either these lists or the whole `cart`.
///
/// # Panics
/// If the plan has no such view.
pub fn of_row<'r>(
    plan: &'r Plan,
    view: usize,
    sent: impl Fn(&str) -> Option<RawRequestValue<'r>>,
) -> Result<TypedRequestColumns, RequestValueError> {
    let request = plan.reads().readable(view).request();
    if request.is_empty() {
        return Ok(TypedRequestColumns::default());
    }

    let mut columns = Vec::new();
    for RequestValue { name, records, .. } in request {
        let value = if let Some(value) = sent(name) {
            value
        } else if let Some(records_name) = records
            && let Some(whole_list) = sent(records_name)
        {
            lists::field_of(&whole_list, records_name, name, request)?
        } else {
            continue;
        };
        columns.push(RawRequestColumn { name, values: vec![value] });
    }

    check(plan, &[view], 1, &columns)?;
    of_view(plan.reads().readable(view), &columns)
}

/// Checks the number of values, which is possible before the columns are decoded.
pub fn check_count(columns: usize, entities: usize) -> Result<(), RequestValueError> {
    match columns.saturating_mul(entities.max(1)) {
        0..=REQUEST_VALUES_MAX => Ok(()),
        _ => Err(RequestValueError::TooMany { columns, entities }),
    }
}

/// Checks the names, lengths and sizes of the columns. Types are checked later, by the conversion for each view.
fn check(
    plan: &Plan,
    views: &[usize],
    entities: usize,
    columns: &[RawRequestColumn<'_>],
) -> Result<(), RequestValueError> {
    check_count(columns.len(), entities)?;

    let declared = || views.iter().flat_map(|view| plan.reads().readable(*view).request());
    let mut bytes = 0;
    for (at, RawRequestColumn { name, values }) in columns.iter().enumerate() {
        let owned = || (*name).to_owned();
        if !declared().any(|known| known.name == *name) {
            let known: BTreeSet<&str> = declared().map(|known| known.name.as_str()).collect();
            return Err(RequestValueError::Undeclared {
                name: truncate(name),
                known: known.into_iter().map(str::to_owned).collect(),
            });
        }
        if columns[..at].iter().any(|earlier| earlier.name == *name) {
            return Err(RequestValueError::Duplicate(owned()));
        }

        let mut declarations = declared().filter(|known| known.name == *name);
        let is_list = declarations.all(|known| !ResultType::from(known.kind).is_scalar());
        let is_one_list_for_all = is_list && matches!(values[..], [RawRequestValue::List(_)]);
        if values.len() != entities && !is_one_list_for_all {
            return Err(RequestValueError::LengthMismatch { name: owned(), count: values.len(), entities });
        }

        bytes += if is_list {
            values.iter().map(lists::text_bytes).sum::<usize>()
        } else {
            scalar_text_bytes(name, values)?
        };
    }
    if bytes > REQUEST_BYTES_MAX { Err(RequestValueError::TooLarge(bytes)) } else { Ok(()) }
}

/// The total size of the texts and numbers in the column `name`. Fails if one of them is too long.
fn scalar_text_bytes(name: &str, values: &[RawRequestValue<'_>]) -> Result<usize, RequestValueError> {
    let mut bytes = 0;
    for (row, value) in values.iter().enumerate() {
        let (RawRequestValue::Text(text) | RawRequestValue::Number(text)) = value else { continue };
        if text.len() > REQUEST_TEXT_BYTES_MAX {
            return Err(RequestValueError::TooLong { name: name.to_owned(), row });
        }
        bytes += text.len();
    }
    Ok(bytes)
}

fn of_view(view: ReadableView<'_>, columns: &[RawRequestColumn<'_>]) -> Result<TypedRequestColumns, RequestValueError> {
    let mut list_items = 0;
    let mut converted = Vec::with_capacity(view.request().len());
    for RequestValue { name, kind, .. } in view.request() {
        let Some(column) = columns.iter().find(|column| column.name == *name) else {
            converted.push(Vec::new());
            continue;
        };

        let mut typed_values = Vec::with_capacity(column.values.len());
        for (row, raw) in column.values.iter().enumerate() {
            let typed = TypedRequestValue::convert(raw, *kind).map_err(|found| RequestValueError::TypeMismatch {
                name: name.clone(),
                row,
                found,
                view: view.name().to_owned(),
                expected: (*kind).into(),
            })?;
            list_items += typed.list_length();
            if list_items > REQUEST_VALUES_MAX {
                return Err(RequestValueError::TooManyItems);
            }
            typed_values.push(typed);
        }
        converted.push(typed_values);
    }

    let typed_columns = TypedRequestColumns(converted);
    lists::check_records(view.request(), &typed_columns)?;
    Ok(typed_columns)
}

impl TypedRequestValue {
    /// Converts a value to `kind`; `None` if it is invalid for that type.
    #[must_use]
    pub fn read(raw: &RawRequestValue<'_>, kind: FieldKind) -> Option<Self> {
        Self::convert(raw, kind).ok()
    }

    /// The value of a column whose declared type is `kind`.
    #[must_use]
    pub fn to_value(&self, kind: FieldKind) -> Value {
        match (self, ValueType::from(kind)) {
            (Self::Null, _) => Value::Null,
            (Self::Bool(truth), _) => Value::Bool(*truth),
            (Self::Number(unscaled), ValueType::Decimal(scale)) => {
                Value::Decimal { unscaled: (*unscaled).into(), scale }
            }
            (Self::Number(int), _) => Value::Int((*int).into()),
            (Self::Text(text), _) => Value::Text(text.as_ref().into()),
            (Self::Timestamp(at), _) => Value::Timestamp(*at),
            (Self::List(list), _) => (**list).clone(),
        }
    }

    /// Converts a value to `kind`. The error is a description of the invalid value.
    fn convert(raw: &RawRequestValue<'_>, kind: FieldKind) -> Result<Self, String> {
        let declared = ResultType::from(kind);
        if declared.is_scalar() || *raw == RawRequestValue::Null {
            Self::single(raw, kind).ok_or_else(|| describe_invalid(raw, kind))
        } else {
            lists::read(raw, declared).map(|list| Self::List(list.into()))
        }
    }

    fn single(raw: &RawRequestValue<'_>, kind: FieldKind) -> Option<Self> {
        Some(match (kind, raw) {
            (_, RawRequestValue::Null) => Self::Null,
            (_, RawRequestValue::Float(float)) => {
                Self::single(&RawRequestValue::Number(float.to_string().into()), kind)?
            }
            (FieldKind::Bool, RawRequestValue::Bool(value)) => Self::Bool(*value),
            (FieldKind::Bool, RawRequestValue::Text(text)) => Self::Bool(text.parse().ok()?),
            (FieldKind::Text, RawRequestValue::Text(text)) => Self::Text(text.as_ref().into()),
            (FieldKind::Number(domain), RawRequestValue::Number(text) | RawRequestValue::Text(text)) => {
                number(text, domain)?
            }
            (FieldKind::Timestamp, RawRequestValue::Timestamp(at)) => Self::Timestamp(*at),
            (FieldKind::Timestamp, RawRequestValue::Text(text)) => {
                // The text may come from a join key, so a short string of digits is not read as epoch milliseconds.
                let of_digits = || epoch_millis(text).filter(|_| text.len() >= MILLIS_DIGITS || text.starts_with('-'));
                Self::Timestamp(Timestamp::parse(text).ok().or_else(of_digits)?)
            }
            (FieldKind::Timestamp, RawRequestValue::Number(text)) => Self::Timestamp(epoch_millis(text)?),
            _ => return None,
        })
    }
}

/// Accepts `.0`, which a column of pandas gets as soon as it has a null.
fn whole_number(text: &str) -> Option<i64> {
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

fn is_unlikely_millis(number: i64) -> bool {
    UNLIKELY_MILLIS.iter().any(|unlikely| unlikely.contains(&number))
}

fn epoch_millis(text: &str) -> Option<Timestamp> {
    Timestamp::from_millis(whole_number(text).filter(|millis| !is_unlikely_millis(*millis))?)
}

/// Describes a value that does not have the type `kind`.
fn describe_invalid(raw: &RawRequestValue<'_>, kind: FieldKind) -> String {
    let described = raw.to_string();
    match whole_number(described.trim_matches('"')) {
        Some(number) if kind == FieldKind::Timestamp && is_unlikely_millis(number) => {
            format!("{described} (as epoch milliseconds, that is in 1970; send milliseconds or RFC 3339)")
        }
        _ => described,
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
            Self::Float(float) => f.write_str(&truncate(&float.to_string())),
            Self::Composite(_) | Self::List(_) => f.write_str("a list or an object"),
        }
    }
}

#[cfg(test)]
mod tests;
