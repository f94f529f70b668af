//! Reads one value from an Arrow array of any type that Parquet stores.

use std::borrow::Cow;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, downcast_dictionary_array, types as arrow};
use arrow_schema::{DataType, TimeUnit};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use featuregrid_actors::decode::{BARE_NAN, quote_non_finite};
use featuregrid_protocol::request::RawRequestValue;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The initial capacity for a JSON object, so that one with a few members needs a single allocation.
const OBJECT_BYTES_USUAL: usize = 128;
const DAY_MICROS: i64 = 86_400_000_000;
/// From here on, a double no longer tells neighbouring whole numbers apart.
pub const EXACT_FLOAT_LIMIT: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// One value of a tabular file. Imports store cells in serialized form, so variants may only be appended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TableCell<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    /// Any other number, in JSON notation.
    Number(#[serde(borrow)] Cow<'a, str>),
    Text(#[serde(borrow)] Cow<'a, str>),
    Bytes(&'a [u8]),
    /// A time without a zone is UTC.
    Time(Timestamp),
    /// Midnight in UTC.
    Date(Timestamp),
    /// A list, struct or map as JSON.
    Nested(#[serde(borrow)] Cow<'a, str>),
}

/// Numbers keep their digits.
impl<'a> From<TableCell<'a>> for RawRequestValue<'a> {
    fn from(cell: TableCell<'a>) -> Self {
        match cell {
            TableCell::Null => Self::Null,
            TableCell::Bool(truth) => Self::Bool(truth),
            TableCell::Float(float) => Self::Number(float.to_string().into()),
            number @ (TableCell::Int(_) | TableCell::Number(_)) => Self::Number(number.into_text()),
            text @ (TableCell::Text(_) | TableCell::Bytes(_)) => Self::Text(text.into_text()),
            TableCell::Time(time) | TableCell::Date(time) => Self::Timestamp(time),
            nested @ TableCell::Nested(_) => Self::Composite(nested.into_text()),
        }
    }
}

impl<'a> TableCell<'a> {
    pub fn of(array: &'a dyn Array, row: usize) -> Self {
        macro_rules! value {
            ($kind:ident) => {
                array.as_primitive::<arrow::$kind>().value(row)
            };
        }
        let time = |count: i64, micros_per_unit: i64| Timestamp(count.saturating_mul(micros_per_unit));

        match array.data_type() {
            _ if array.is_null(row) => Self::Null,
            DataType::Null => Self::Null,
            DataType::Boolean => Self::Bool(array.as_boolean().value(row)),
            DataType::Int8 => Self::Int(value!(Int8Type).into()),
            DataType::Int16 => Self::Int(value!(Int16Type).into()),
            DataType::Int32 => Self::Int(value!(Int32Type).into()),
            DataType::Int64 => Self::Int(value!(Int64Type)),
            DataType::UInt8 => Self::Int(value!(UInt8Type).into()),
            DataType::UInt16 => Self::Int(value!(UInt16Type).into()),
            DataType::UInt32 => Self::Int(value!(UInt32Type).into()),
            DataType::UInt64 => Self::decimal(value!(UInt64Type).into(), 0),
            DataType::Float16 => Self::Float(value!(Float16Type).into()),
            // Convert via decimal text, so that 0.1 does not become 0.10000000149.
            DataType::Float32 => Self::Float(value!(Float32Type).to_string().parse().unwrap_or(f64::NAN)),
            DataType::Float64 => Self::Float(value!(Float64Type)),
            DataType::Decimal32(_, scale) => Self::decimal(value!(Decimal32Type).into(), *scale),
            DataType::Decimal64(_, scale) => Self::decimal(value!(Decimal64Type).into(), *scale),
            DataType::Decimal128(_, scale) => Self::decimal(value!(Decimal128Type), *scale),
            DataType::Decimal256(_, scale) => Self::Number(scaled(value!(Decimal256Type), *scale).into()),
            DataType::Utf8 => Self::Text(array.as_string::<i32>().value(row).into()),
            DataType::LargeUtf8 => Self::Text(array.as_string::<i64>().value(row).into()),
            DataType::Utf8View => Self::Text(array.as_string_view().value(row).into()),
            DataType::Binary => Self::Bytes(array.as_binary::<i32>().value(row)),
            DataType::LargeBinary => Self::Bytes(array.as_binary::<i64>().value(row)),
            DataType::BinaryView => Self::Bytes(array.as_binary_view().value(row)),
            DataType::FixedSizeBinary(_) => {
                // A value of 16 bytes is taken for a UUID.
                let bytes = array.as_fixed_size_binary().value(row);
                bytes.try_into().map_or(Self::Bytes(bytes), Self::uuid)
            }
            // `within_last_year` clamps a time just beyond the year 9999, the last supported one, to its end.
            DataType::Timestamp(unit, _) => Self::Time(
                match unit {
                    TimeUnit::Second => time(value!(TimestampSecondType), 1_000_000),
                    TimeUnit::Millisecond => time(value!(TimestampMillisecondType), 1_000),
                    TimeUnit::Microsecond => Timestamp(value!(TimestampMicrosecondType)),
                    TimeUnit::Nanosecond => Timestamp(value!(TimestampNanosecondType).div_euclid(1_000)),
                }
                .within_last_year(),
            ),
            DataType::Date32 => Self::Date(time(value!(Date32Type).into(), DAY_MICROS)),
            DataType::Date64 => Self::Date(time(value!(Date64Type), 1_000)),
            DataType::Time32(TimeUnit::Second) => Self::time_of_day(time(value!(Time32SecondType).into(), 1_000_000)),
            DataType::Time32(_) => Self::time_of_day(time(value!(Time32MillisecondType).into(), 1_000)),
            DataType::Time64(TimeUnit::Microsecond) => Self::time_of_day(Timestamp(value!(Time64MicrosecondType))),
            DataType::Time64(_) => Self::time_of_day(Timestamp(value!(Time64NanosecondType) / 1_000)),
            DataType::Duration(TimeUnit::Second) => Self::duration(value!(DurationSecondType), 0),
            DataType::Duration(TimeUnit::Millisecond) => Self::duration(value!(DurationMillisecondType), 3),
            DataType::Duration(TimeUnit::Microsecond) => Self::duration(value!(DurationMicrosecondType), 6),
            DataType::Duration(TimeUnit::Nanosecond) => Self::duration(value!(DurationNanosecondType), 9),
            DataType::List(_) => Self::list(&array.as_list::<i32>().value(row)),
            DataType::LargeList(_) => Self::list(&array.as_list::<i64>().value(row)),
            DataType::ListView(_) => Self::list(&array.as_list_view::<i32>().value(row)),
            DataType::LargeListView(_) => Self::list(&array.as_list_view::<i64>().value(row)),
            DataType::FixedSizeList(..) => Self::list(&array.as_fixed_size_list().value(row)),
            DataType::Struct(fields) => {
                let cells = array.as_struct().columns().iter().map(|column| Self::of(column, row));
                Self::Nested(json_object(fields.iter().map(|field| field.name()).zip(cells)).into())
            }
            DataType::Map(..) => {
                let entries = array.as_map().value(row);
                let cell = |column, at| TableCell::of(entries.column(column), at);
                let members = (0..entries.len()).map(|at| (cell(0, at).into_text(), cell(1, at)));
                Self::Nested(json_object(members).into())
            }
            _ => downcast_dictionary_array! {
                array => array.key(row).map_or(Self::Null, |key| Self::of(array.values(), key)),
                other => Self::Text(format!("<{other}>").into())
            },
        }
    }

    /// The cell for a valid JSON value.
    pub fn of_json(text: &'a str) -> Self {
        match text.as_bytes() {
            b"null" => Self::Null,
            b"true" | b"false" => Self::Bool(text == "true"),
            [b'"', ..] if !text.contains('\\') => Self::Text(text.trim_matches('"').into()),
            [b'"', ..] => serde_json::from_str(text).map_or(Self::Nested(text.into()), Self::Text),
            [b'[' | b'{', ..] => Self::Nested(text.into()),
            _ => text.parse().map_or(Self::Number(text.into()), Self::Int),
        }
    }

    fn decimal(unscaled: i128, scale: i8) -> Self {
        match i64::try_from(unscaled) {
            Ok(whole) if scale == 0 => Self::Int(whole),
            // An `i64` is several times cheaper to print than an `i128`.
            Ok(narrow) => Self::Number(scaled(narrow, scale).into()),
            Err(_) => Self::Number(scaled(unscaled, scale).into()),
        }
    }

    fn uuid(bytes: [u8; 16]) -> Self {
        let mut text = format!("{:032x}", u128::from_be_bytes(bytes));
        for at in [20, 16, 12, 8] {
            text.insert(at, '-');
        }
        Self::Text(text.into())
    }

    fn time_of_day(time: Timestamp) -> Self {
        Self::Text(time.to_string().trim_start_matches("1970-01-01T").trim_end_matches('Z').to_owned().into())
    }

    /// Formats a duration in ISO 8601. `count` is in units of `10^-scale` seconds.
    fn duration(count: i64, scale: i8) -> Self {
        let sign = if count < 0 { "-" } else { "" };
        Self::Text(format!("{sign}PT{}S", without_trailing_zeros(&scaled(count.unsigned_abs(), scale))).into())
    }

    fn list(items: &dyn Array) -> Self {
        let items: Vec<_> = (0..items.len()).map(|at| TableCell::of(items, at).into_json()).collect();
        Self::Nested(format!("[{}]", items.join(",")).into())
    }

    /// Restores whole numbers, which pandas turns into floats as soon as their column has a null.
    #[inline]
    pub fn with_whole_floats(self) -> Self {
        match self {
            Self::Float(float) if float.is_nan() => Self::Null,
            Self::Float(float) if float.fract() == 0.0 && float.abs() < EXACT_FLOAT_LIMIT => Self::Int(float as i64),
            other => other,
        }
    }

    /// The value without quotes. Null is empty, and bytes that are not UTF-8 are in base64.
    pub fn into_text(self) -> Cow<'a, str> {
        match self {
            Self::Null => "".into(),
            Self::Bool(truth) => truth.to_string().into(),
            Self::Int(int) => int.to_string().into(),
            Self::Float(float) => format!("{float:?}").into(),
            Self::Number(text) | Self::Text(text) | Self::Nested(text) => text,
            Self::Bytes(bytes) => {
                str::from_utf8(bytes).map_or_else(|_| BASE64_STANDARD.encode(bytes).into(), Cow::from)
            }
            Self::Time(time) => time.to_string().into(),
            Self::Date(day) => day.to_string().trim_end_matches("T00:00:00Z").to_owned().into(),
        }
    }

    pub fn into_json(self) -> Cow<'a, str> {
        match self {
            Self::Null => "null".into(),
            Self::Float(float) => Json::from(float).to_string().into(),
            Self::Bool(_) | Self::Int(_) | Self::Number(_) | Self::Nested(_) => self.into_text(),
            Self::Text(_) | Self::Bytes(_) | Self::Time(_) | Self::Date(_) => {
                Json::from(self.into_text()).to_string().into()
            }
        }
    }
}

pub fn json_object<'a>(members: impl Iterator<Item = (impl AsRef<str>, TableCell<'a>)>) -> String {
    let mut object = Vec::with_capacity(OBJECT_BYTES_USUAL);
    let written = write_object(members, &mut object).ok().and_then(|()| String::from_utf8(object).ok());
    written.unwrap_or_else(|| unreachable!("JSON is UTF-8, and a write to memory does not fail"))
}

fn write_object<'a>(
    members: impl Iterator<Item = (impl AsRef<str>, TableCell<'a>)>,
    out: &mut Vec<u8>,
) -> serde_json::Result<()> {
    out.push(b'{');
    for (at, (name, cell)) in members.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        serde_json::to_writer(&mut *out, name.as_ref())?;
        out.push(b':');
        match cell {
            TableCell::Text(text) => serde_json::to_writer(&mut *out, &text)?,
            TableCell::Int(number) => serde_json::to_writer(&mut *out, &number)?,
            other => out.extend_from_slice(other.into_json().as_bytes()),
        }
    }
    out.push(b'}');
    Ok(())
}

/// Whether a text begins like a JSON object or array.
pub(crate) fn looks_like_json(text: &str) -> bool {
    text.trim_ascii_start().starts_with(['{', '['])
}

/// The content of `json`, if that is a text with an object or a list. The content may be quoted several times.
pub(super) fn json_in_text(json: &str) -> Option<String> {
    let text: String = serde_json::from_str(json).ok()?;
    if looks_like_json(&text) { Some(repaired(&text).into_owned()) } else { json_in_text(&text) }
}

/// `json` as the decoder reads it, with quotes around each bare `NaN` and `Infinity`.
pub(crate) fn repaired(json: &str) -> Cow<'_, str> {
    quote_non_finite(json).map_or(Cow::Borrowed(json), Cow::Owned)
}

/// Whether the JSON value `json` is null, or a text that exports commonly write in place of null.
pub(super) fn resembles_null(json: &[u8]) -> bool {
    const NULL_TEXTS: [&[u8]; 8] = [b"", b"nan", b"null", b"none", b"na", b"n/a", b"-", br"\\n"];
    match json {
        _ if json == BARE_NAN.as_bytes() => true,
        [b'"', text @ .., b'"'] => NULL_TEXTS.iter().any(|null| text.trim_ascii().eq_ignore_ascii_case(null)),
        _ => json == b"null",
    }
}

/// Whether text is a number in JSON notation, which excludes codes such as `007` and `+49`.
pub fn is_number(text: &str) -> bool {
    text.parse::<serde_json::Number>().is_ok()
}

pub fn without_trailing_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}

fn scaled(unscaled: impl ToString, scale: i8) -> String {
    let mut text = unscaled.to_string();
    insert_point(&mut text, scale);
    text
}

/// Turns the digits of an unscaled number into a decimal: at scale 2, `-5` becomes `-0.05`. Parquet has no negative
/// scales.
pub(super) fn insert_point(text: &mut String, scale: i8) {
    if let Ok(scale @ 1..) = usize::try_from(scale) {
        let sign_length = usize::from(text.starts_with('-'));
        while text.len() - sign_length <= scale {
            text.insert(sign_length, '0');
        }
        text.insert(text.len() - scale, '.');
    }
}
