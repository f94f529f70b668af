//! The typed columns of a spine.

use std::borrow::Cow;

use anyhow::bail;
use featuregrid_protocol::request::RawRequestValue;
use featuregrid_protocol::time::Timestamp;
use serde_json::Value as Json;

use crate::files;

#[derive(Clone, Debug, PartialEq)]
pub struct SpineColumn {
    pub name: String,
    pub cells: SpineCells,
}

/// Cells of one type; `None` is null or missing.
#[derive(Clone, Debug, PartialEq)]
pub enum SpineCells {
    Text(Vec<Option<String>>),
    Int(Vec<Option<i64>>),
    Float(Vec<Option<f64>>),
    Bool(Vec<Option<bool>>),
    /// Microseconds since 1970, UTC.
    Timestamp(Vec<Option<i64>>),
    /// Of several types, or composite.
    Json(Vec<Option<Json>>),
}

impl SpineCells {
    /// Chooses the narrowest type that holds all values without loss.
    #[must_use]
    pub fn of(values: Vec<Option<Json>>) -> Self {
        fn all<T>(values: &[Option<Json>], one: impl Fn(&Json) -> Option<T>) -> Option<Vec<Option<T>>> {
            values.iter().map(|value| value.as_ref().map_or(Some(None), |value| one(value).map(Some))).collect()
        }
        if let Some(text) = all(&values, |value| value.as_str().map(str::to_owned)) {
            return Self::Text(text);
        }
        if let Some(ints) = all(&values, Json::as_i64) {
            return Self::Int(ints);
        }
        // A whole number among floats would not keep its digits.
        if let Some(floats) = all(&values, |value| value.is_f64().then(|| value.as_f64()).flatten()) {
            return Self::Float(floats);
        }
        all(&values, Json::as_bool).map_or(Self::Json(values), Self::Bool)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Text(cells) => cells.len(),
            Self::Int(cells) | Self::Timestamp(cells) => cells.len(),
            Self::Float(cells) => cells.len(),
            Self::Bool(cells) => cells.len(),
            Self::Json(cells) => cells.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The cell as JSON; `None` where it is null.
    #[must_use]
    pub fn json(&self, row: usize) -> Option<Json> {
        match self {
            Self::Text(cells) => cells[row].clone().map(Json::String),
            Self::Int(cells) => cells[row].map(Json::from),
            Self::Float(cells) => cells[row].map(Json::from),
            Self::Bool(cells) => cells[row].map(Json::from),
            Self::Timestamp(cells) => cells[row].map(|micros| Json::String(Timestamp(micros).to_string())),
            Self::Json(cells) => cells[row].clone(),
        }
    }

    /// The cell as an unparsed request value; numbers keep their digits.
    pub(super) fn written(&self, row: usize) -> RawRequestValue<'_> {
        let written = match self {
            Self::Text(cells) => cells[row].as_deref().map(|text| RawRequestValue::Text(Cow::Borrowed(text))),
            Self::Int(cells) => cells[row].map(|int| RawRequestValue::Number(int.to_string().into())),
            Self::Float(cells) => cells[row].map(|float| RawRequestValue::Number(float.to_string().into())),
            Self::Bool(cells) => cells[row].map(RawRequestValue::Bool),
            Self::Timestamp(cells) => cells[row].map(|micros| RawRequestValue::Timestamp(Timestamp(micros))),
            Self::Json(cells) => cells[row].as_ref().map(|value| match value {
                Json::Null => RawRequestValue::Null,
                Json::Bool(truth) => RawRequestValue::Bool(*truth),
                Json::Number(number) => RawRequestValue::Number(number.to_string().into()),
                Json::String(text) => RawRequestValue::Text(Cow::Borrowed(text)),
                Json::Array(_) | Json::Object(_) => RawRequestValue::Composite,
            }),
        };
        written.unwrap_or(RawRequestValue::Null)
    }

    /// A join key in the decoder's form: text, or the digits of a number.
    pub(super) fn key(&self, row: usize) -> anyhow::Result<Option<Cow<'_, str>>> {
        Ok(match self {
            Self::Text(cells) => cells[row].as_deref().map(Cow::Borrowed),
            Self::Int(cells) => cells[row].map(|int| Cow::Owned(int.to_string())),
            _ => match self.json(row) {
                None => None,
                Some(Json::String(text)) => Some(Cow::Owned(text)),
                Some(Json::Number(number)) => Some(Cow::Owned(number.to_string())),
                Some(other) => bail!("{other} is not a key; keys are texts or numbers"),
            },
        })
    }

    /// Accepts RFC 3339, whole milliseconds since 1970, or a timestamp.
    pub(super) fn timestamp(&self, row: usize) -> anyhow::Result<Option<Timestamp>> {
        Ok(match self {
            Self::Timestamp(cells) => cells[row].map(Timestamp),
            _ => self.json(row).as_ref().map(files::parse_timestamp).transpose()?,
        })
    }
}
