//! The results of a read: values, statuses and accuracy flags.
//!
//! A row is one event of an entity in a view. The category limit is the number of distinct values that are counted
//! individually.

mod compact;
mod packed;
pub mod record;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

pub use self::compact::CompactValue;
pub use self::packed::{CompactReading, PackedKind, PackedReading, PackedReadings, PackedSlice};

/// The value of one feature.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Value {
    /// No value: the mean, min or max of an empty window, or an entity that was not found.
    Null,
    Bool(bool),
    /// A count, or a number of an `int` domain.
    Int(i128),
    /// A number of a `decimal` domain: unscaled x 10^-scale.
    Decimal {
        /// value x 10^scale
        unscaled: i128,
        /// Digits after the point.
        scale: u8,
    },
    /// A mean: the exact rational rounded once to the nearest even f64.
    Float(f64),
    Text(Box<str>),
    /// An ordered list of values of one type, which may be null.
    List(Box<[Value]>),
    Counts(Box<ValueCounts>),

    Timestamp(Timestamp),
    /// Finite numbers.
    Vector(Box<[f32]>),
}

impl Value {
    /// The size in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.variable_bytes() + if let Self::Vector(numbers) = self { size_of_val(&**numbers) } else { 0 }
    }

    /// The size in memory without the numbers of a vector, whose size follows from the definitions.
    #[must_use]
    pub fn variable_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.len(),
                Self::List(items) => items.iter().map(Self::variable_bytes).sum(),
                Self::Counts(counts) => {
                    counts.values.iter().map(|(value, _)| value.variable_bytes() + size_of::<u128>()).sum()
                }
                _ => 0,
            }
    }
}

/// A histogram: the number of rows per value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ValueCounts {
    /// Different values with their counts, the most frequent first.
    pub values: Vec<(Value, u64)>,
    /// Rows whose values exceeded the category limit.
    pub other: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ValueStatus {
    Present,
    /// Rows exist, but not for this feature.
    NullValue,
    /// Rows exist, but not for this feature: the value is its `default`.
    Defaulted,
    /// A value or null, and the newest row of the view is older than its `max_age`.
    OutsideMaxAge,
    /// No row of the view lies in its longest window; the value is null.
    NotFound,
    /// The evaluation time is further behind the newest event than the source's `slack` allows; use a training set
    /// instead.
    OutOfRange,
    /// The category limit or the 38 digits of a sum were exceeded; the value is null or partial.
    Overflow,
}

impl ValueStatus {
    /// Every status, in order of declaration.
    pub const ALL: [Self; 7] = [
        Self::Present,
        Self::NullValue,
        Self::Defaulted,
        Self::OutsideMaxAge,
        Self::NotFound,
        Self::OutOfRange,
        Self::Overflow,
    ];

    /// The name in protobuf, JSON and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Present => "PRESENT",
            Self::NullValue => "NULL_VALUE",
            Self::Defaulted => "DEFAULTED",
            Self::OutsideMaxAge => "OUTSIDE_MAX_AGE",
            Self::NotFound => "NOT_FOUND",
            Self::OutOfRange => "OUT_OF_RANGE",
            Self::Overflow => "OVERFLOW",
        }
    }
}

/// Whether the requested evaluation time was used exactly. Features that exclude the current event are evaluated one
/// microsecond earlier, and that time must be exact too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EdgePrecision {
    Exact,
    /// A time was rounded down to a multiple of [`crate::limits::EVALUATION_TIME_STEP`].
    Rounded,
}

/// One feature of a reply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FeatureReading<V = Value> {
    /// Null for [`ValueStatus::NullValue`], [`ValueStatus::NotFound`] and [`ValueStatus::OutOfRange`].
    /// [`ValueStatus::OutsideMaxAge`] leaves the value unchanged, so it may be null too.
    pub value: V,
    pub status: ValueStatus,
    /// An input in the window was not a finite number of the domain.
    pub inexact_input: bool,
    /// The window may lack events, for example those from before the feature was added.
    pub partial_coverage: bool,
    /// The start of an exact window was rounded down, because too many rows lie near it.
    pub rounded: bool,
}

impl fmt::Display for Value {
    /// Formats as JSON: decimals without trailing zeros, floats in the shortest form that round-trips, and counts as an
    /// object with the overflow under [`ValueCounts::OTHER`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(truth) => write!(f, "{truth}"),
            Self::Int(int) => write!(f, "{int}"),
            // The `Debug` form uses an exponent for huge floats and is always a JSON number.
            Self::Float(float) if float.is_finite() => write!(f, "{float:?}"),
            Self::Float(_) => f.write_str("null"),
            Self::Decimal { unscaled, scale } => decimal(*unscaled, *scale, f),
            Self::Text(text) => quote(text, f),
            Self::List(values) => {
                f.write_str("[")?;
                for (at, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if at == 0 { "" } else { "," })?;
                }
                f.write_str("]")
            }
            Self::Vector(numbers) => {
                f.write_str("[")?;
                for (at, number) in numbers.iter().enumerate() {
                    write!(f, "{}{number:?}", if at == 0 { "" } else { "," })?;
                }
                f.write_str("]")
            }
            Self::Counts(counts) => counts.fmt(f),
            Self::Timestamp(at) => write!(f, "\"{at}\""),
        }
    }
}

impl ValueCounts {
    /// The JSON key for rows beyond the category limit.
    pub const OTHER: &str = "__other__";
}

impl fmt::Display for ValueCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        let mut separator = "";
        for (value, count) in &self.values {
            f.write_str(separator)?;
            match value {
                Value::Text(text) => quote(text, f)?,
                value => write!(f, "\"{value}\"")?,
            }
            write!(f, ":{count}")?;
            separator = ",";
        }
        if self.other > 0 {
            write!(f, "{separator}\"{}\":{}", Self::OTHER, self.other)?;
        }
        f.write_str("}")
    }
}

fn decimal(unscaled: i128, scale: u8, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let power = 10u128.pow(u32::from(scale));
    let magnitude = unscaled.unsigned_abs();
    let sign = if unscaled < 0 { "-" } else { "" };
    let padded_fraction = format!("{:0width$}", magnitude % power, width = usize::from(scale));
    let fraction = padded_fraction.trim_end_matches('0');
    write!(f, "{sign}{}", magnitude / power)?;
    if fraction.is_empty() { Ok(()) } else { write!(f, ".{fraction}") }
}

/// Writes `text` as a JSON string.
fn quote(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    use fmt::Write as _;

    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' => write!(f, "\\{character}")?,
            character if character.is_control() => write!(f, "\\u{:04x}", u32::from(character))?,
            character => f.write_char(character)?,
        }
    }
    f.write_char('"')
}

impl<V> FeatureReading<V> {
    /// The same status and flags, with the value in another form.
    #[inline]
    pub fn map<W>(self, convert: impl FnOnce(V) -> W) -> FeatureReading<W> {
        let Self { value, status, inexact_input, partial_coverage, rounded } = self;
        FeatureReading { value: convert(value), status, inexact_input, partial_coverage, rounded }
    }
}

impl FeatureReading {
    pub const NOT_FOUND: Self = Self {
        value: Value::Null,
        status: ValueStatus::NotFound,
        inexact_input: false,
        partial_coverage: false,
        rounded: false,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_print_their_digits() {
        let print = |unscaled, scale| Value::Decimal { unscaled, scale }.to_string();
        assert_eq!(print(1_000_000, 6), "1");
        assert_eq!(print(-5, 2), "-0.05");
        assert_eq!(print(1230, 2), "12.3");
        assert_eq!(print(7, 0), "7");
    }

    #[test]
    fn values_are_formatted_as_json() {
        let text = Value::Text("a\"b\\c\n\u{7f}".into());
        let list = Value::List([Value::Int(1), Value::Null, Value::Float(1e300), Value::Bool(true)].into());
        assert_eq!(text.to_string(), r#""a\"b\\c\u000a\u007f""#);
        assert_eq!(list.to_string(), "[1,null,1e300,true]");
        let values = vec![(Value::Text("DE".into()), 3), (Value::Decimal { unscaled: 15, scale: 1 }, 2)];
        let counts = |other| Value::Counts(Box::new(ValueCounts { values: values.clone(), other })).to_string();
        assert_eq!(counts(0), r#"{"DE":3,"1.5":2}"#);
        assert_eq!(counts(9), r#"{"DE":3,"1.5":2,"__other__":9}"#);
    }
}
