//! The value of one field of one record, in any format, and its conversions.
//!
//! A typed value of a binary format converts like its JSON text, so the format never changes a feature.
//!
//! A source's `reading` setting selects strict (version 1) or lenient (version 2) conversions. An *unscaled* number is
//! a decimal without its point: 1.50 at scale 2 is 150.

use std::borrow::Cow;

use ethnum::I256;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::number;
use featuregrid_protocol::number::{NumericDomain, ParsedNumber, parse_wide};
use featuregrid_protocol::plan::FieldKind;
use featuregrid_protocol::plan::{FieldPlan, FieldRules, ReadingVersion, TimeUnit};
use featuregrid_protocol::time::{Timestamp, civil, epoch};
use featuregrid_protocol::value::Value;

#[derive(Clone, Debug, Default, PartialEq)]
// A plain tag is cheaper to match on than one that is packed into the capacity of a string.
#[repr(u8)]
pub enum DecodedField<'a> {
    /// The path does not exist.
    #[default]
    Missing,
    Null,
    Bool(bool),
    Int(i64),
    /// A float, which converts like its shortest decimal text.
    Float(f64),
    Bytes(&'a [u8]),
    /// `unscaled` is big-endian two's complement.
    Decimal {
        scale: u8,
        unscaled: &'a [u8],
    },
    /// A time, as a count of units since the Unix epoch.
    Time {
        unit: TimeUnit,
        count: i64,
    },
    /// A number, as written.
    Number(Cow<'a, str>),
    /// Text, unescaped.
    Text(Cow<'a, str>),
    /// An object or a list, with its text if it is JSON.
    Composite(Cow<'a, str>),
    /// An excerpt of a text with broken base64 or JSON. Every conversion of this value fails.
    Invalid(Cow<'a, str>),
}

const _: () = assert!(size_of::<DecodedField<'_>>() <= 32);

/// Bytes of a value that a message shows.
const EXCERPT_BYTES: usize = 60;
const TRUE_WORDS: [&str; 5] = ["1", "t", "true", "yes", "on"];
const FALSE_WORDS: [&str; 5] = ["0", "f", "false", "no", "off"];

impl<'a> DecodedField<'a> {
    /// An object or a list of a format other than JSON.
    pub const COMPOSITE: Self = Self::Composite(Cow::Borrowed(""));

    /// Converts a looked-up value. Anything but a scalar becomes null.
    pub(crate) fn of_value(value: &Value) -> Self {
        match value {
            Value::Bool(truth) => Self::Bool(*truth),
            Value::Int(int) if let Ok(int) = i64::try_from(*int) => Self::Int(int),
            Value::Int(_) | Value::Decimal { .. } => Self::Number(value.to_string().into()),
            Value::Float(float) => Self::Float(*float),
            Value::Text(text) => Self::Text(String::from(&**text).into()),
            Value::Timestamp(time) => Self::Time { count: time.0, unit: TimeUnit::Micros },
            Value::Null | Value::List(_) | Value::Counts(_) | Value::Vector(_) => Self::Null,
        }
    }

    /// Returns `Text` if the bytes are valid UTF-8, and `Bytes` otherwise.
    #[must_use]
    pub fn of_bytes(bytes: &'a [u8]) -> Self {
        std::str::from_utf8(bytes).map_or(Self::Bytes(bytes), |text| Self::Text(text.into()))
    }

    #[must_use]
    pub fn invalid(bytes: &[u8]) -> Self {
        Self::Invalid(excerpt(bytes).into())
    }

    /// The same value, without a copy of its text.
    pub(crate) fn borrowed(&self) -> DecodedField<'_> {
        match self {
            Self::Number(text) => DecodedField::Number(Cow::Borrowed(text)),
            Self::Text(text) => DecodedField::Text(Cow::Borrowed(text)),
            Self::Composite(text) => DecodedField::Composite(Cow::Borrowed(text)),
            other => other.clone(),
        }
    }

    /// An equivalent value that does not borrow from the record.
    #[must_use]
    pub fn into_owned(self) -> DecodedField<'static> {
        match self {
            Self::Missing => DecodedField::Missing,
            Self::Null => DecodedField::Null,
            Self::Bool(truth) => DecodedField::Bool(truth),
            Self::Int(number) => DecodedField::Int(number),
            Self::Float(number) => DecodedField::Float(number),
            Self::Bytes(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => DecodedField::Text(text.to_owned().into()),
                Err(_) => DecodedField::invalid(bytes),
            },
            Self::Decimal { unscaled, scale } => DecodedField::Number(decimal_text(unscaled, scale).into()),
            Self::Time { count, unit } => DecodedField::Time { count, unit },
            Self::Number(text) => DecodedField::Number(text.into_owned().into()),
            Self::Text(text) => DecodedField::Text(text.into_owned().into()),
            Self::Composite(text) => DecodedField::Composite(text.into_owned().into()),
            Self::Invalid(text) => DecodedField::Invalid(text.into_owned().into()),
        }
    }

    /// A text, the digits of a number, or a time in RFC 3339.
    #[must_use]
    pub fn text(&self) -> Option<Cow<'_, str>> {
        Some(match self {
            Self::Text(text) | Self::Number(text) => Cow::Borrowed(&**text),
            Self::Int(number) => number.to_string().into(),
            Self::Float(number) => format!("{number:?}").into(),
            Self::Bytes(bytes) => std::str::from_utf8(bytes).ok()?.into(),
            Self::Decimal { unscaled, scale } => decimal_text(unscaled, *scale).into(),
            Self::Time { count, unit } => unit.timestamp(*count)?.to_string().into(),
            Self::Missing | Self::Null | Self::Bool(_) | Self::Composite(_) | Self::Invalid(_) => return None,
        })
    }

    /// Whether the field's `nulls` setting lists this value.
    pub(super) fn is_listed_as_null(&self, field: &FieldPlan) -> bool {
        let FieldPlan { rules, kind, .. } = field;
        // A number must be printed to be compared with the list, which costs more than the rest of its decoding. Most
        // lists have only words such as `NA`, so first check whether any entry could be a number.
        let has_numbers = || rules.nulls.iter().any(|null| null.ends_with(|last: char| last.is_ascii_digit()));
        // If its second argument is true, `lists_as_null` also matches other spellings of a number, such as `-1.0` for
        // `-1`.
        match self {
            Self::Text(text) => {
                let is_number = field.scale().is_some() || *kind == Some(FieldKind::Float);
                rules.lists_as_null(text, is_number && has_numbers())
            }
            Self::Float(float) if !float.is_finite() => rules.lists_as_null(&float.to_string(), false),
            Self::Bytes(_) => self.text().is_some_and(|text| rules.lists_as_null(&text, false)),
            _ => has_numbers() && self.text().is_some_and(|text| rules.lists_as_null(&text, true)),
        }
    }

    /// Applies [`number::digits_beyond`] to this value, which detects digits that `scale` would round away.
    #[inline]
    pub(super) fn digits_beyond(&self, scale: u8) -> Option<usize> {
        match self {
            Self::Number(text) | Self::Text(text) => number::digits_beyond(text, scale),
            Self::Int(_) | Self::Time { .. } => None,
            Self::Decimal { scale: value_scale, .. } if *value_scale <= scale => None,
            Self::Float(float) if exactly_scaled(*float, scale).is_some() => None,
            _ => number::digits_beyond(&self.text()?, scale),
        }
    }

    /// Whether the value is null when read as a number, boolean or time.
    #[must_use]
    pub fn is_null(&self, rules: &FieldRules) -> bool {
        match self {
            Self::Missing | Self::Null => true,
            Self::Text(text) => text.is_empty() && rules.reading == ReadingVersion::Two,
            _ => false,
        }
    }

    #[must_use]
    pub fn number(&self, domain: NumericDomain) -> ParsedNumber {
        let scaled = |number: i64, digits: u8| {
            number.checked_mul(10i64.pow(digits.into())).map_or(ParsedNumber::Bad, ParsedNumber::Unscaled)
        };
        match *self {
            Self::Int(number) | Self::Time { count: number, .. } => scaled(number, domain.scale()),
            // The fast path: the bytes fit into an `i64`, and no rounding is needed. The first byte carries the sign.
            Self::Decimal { unscaled: [first, rest @ ..], scale } if rest.len() < 8 && scale <= domain.scale() => {
                let number = rest.iter().fold(i64::from(*first as i8), |high, byte| high << 8 | i64::from(*byte));
                scaled(number, domain.scale() - scale)
            }
            Self::Float(number) => match exactly_scaled(number, domain.scale()) {
                Some(unscaled) => ParsedNumber::Unscaled(unscaled),
                None => domain.parse(&format!("{number:?}")),
            },
            _ => self.text().map_or(ParsedNumber::NotANumber, |text| domain.parse(&text)),
        }
    }

    /// The unscaled value as `decimal(38, scale)`, if it is a number that fits.
    #[must_use]
    pub fn wide_number(&self, scale: u8) -> Option<i128> {
        match self {
            Self::Int(number) | Self::Time { count: number, .. } => {
                Some(i128::from(*number) * 10i128.pow(scale.into()))
            }
            _ => parse_wide(&self.text()?, scale),
        }
    }

    #[must_use]
    pub fn truth(&self, rules: &FieldRules) -> Option<bool> {
        if let Self::Bool(truth) = self {
            return Some(*truth);
        }

        if rules.reading != ReadingVersion::Two {
            return None;
        }

        let text = self.text()?;
        // Normalize numbers, so that `1.0` matches `1`.
        let text = rules.reading.number_key(&text);
        let is_among = |words: [&str; 5]| words.iter().any(|word| word.eq_ignore_ascii_case(&text));
        if is_among(TRUE_WORDS) { Some(true) } else { is_among(FALSE_WORDS).then_some(false) }
    }

    /// The value as a part of a join key, or as an event id.
    #[must_use]
    pub fn key(&self, field: &FieldPlan) -> Option<Cow<'_, str>> {
        let reading = field.rules.reading;
        match self {
            // In a numeric field, an empty text can mean null. `text_key` and `number_key` normalize the spelling.
            Self::Text(_) if field.scale().is_some() && self.is_null(&field.rules) => None,
            Self::Text(text) => Some(field.text_key(text)),
            Self::Bytes(bytes) => Some(field.text_key(std::str::from_utf8(bytes).ok()?)),
            Self::Number(text) => Some(reading.number_key(text)),
            Self::Bool(truth) if reading == ReadingVersion::Two => Some(truth.to_string().into()),
            Self::Float(number) if !number.is_finite() => None,
            Self::Float(_) | Self::Decimal { .. } => Some(reading.number_key(&self.text()?).into_owned().into()),
            _ => self.text(),
        }
    }

    /// The value as the time of its event.
    #[must_use]
    #[inline]
    pub fn event_time(&self, rules: &FieldRules, level: FormatLevel) -> Option<Timestamp> {
        let can_tell_unit = rules.unit.is_some() || rules.reading == ReadingVersion::Two;
        self.time_at_level(rules, can_tell_unit, level)
    }

    /// The value as a timestamp other than the event time. Such a time may be as old as a birthday, so the unit is not
    /// inferred from the number's size.
    #[must_use]
    pub fn timestamp(&self, rules: &FieldRules, level: FormatLevel) -> Option<Timestamp> {
        self.time_at_level(rules, rules.unit.is_some(), level)
    }

    /// Accepts only the times that format `level` allows, so that nodes of earlier releases decode the record
    /// identically.
    #[inline]
    fn time_at_level(&self, rules: &FieldRules, can_tell_unit: bool, level: FormatLevel) -> Option<Timestamp> {
        let time = self.time(rules, can_tell_unit).or_else(|| self.exported_time(rules, level))?;
        let is_allowed = time <= Timestamp::LATEST_OF_LEVEL_THREE || level >= FormatLevel::LATEST_TIMESTAMPS;
        is_allowed.then_some(time)
    }

    /// Parses a time with a space before its zone, as data warehouses export it.
    #[cold]
    fn exported_time(&self, rules: &FieldRules, level: FormatLevel) -> Option<Timestamp> {
        if level < FormatLevel::EXPORTED_TIMES || rules.pattern.is_some() {
            return None;
        }
        civil::parse_exported(&self.text()?)
    }

    /// Parses the value as a time. `can_tell_unit` is set if the unit of a number is declared or may be inferred from
    /// its size.
    ///
    /// The first case that applies decides:
    ///
    /// ```text
    /// the unit is Excel's           a day number
    /// the value is a typed time     its count, in the declared unit or else in its own
    /// the field has a pattern       parsed by the pattern
    /// text or bytes                 a number (if `can_tell_unit`), else RFC 3339, else a local time in the zone
    /// a number, if `can_tell_unit`  units since 1970
    /// any other number              refused by `reading: 2`; milliseconds for `reading: 1`
    /// ```
    fn time(&self, rules: &FieldRules, can_tell_unit: bool) -> Option<Timestamp> {
        let zone = || rules.zone.as_ref().map(|zone| zone.name());
        if rules.unit == Some(TimeUnit::Excel) {
            // Excel's day numbers are local times. A value that is not such a number is parsed as ordinary text.
            let Some(time) = epoch::parse(&self.text()?, rules.unit) else {
                return DecodedField::Text(self.text()?).time(&FieldRules { unit: None, ..rules.clone() }, false);
            };
            return zone().map_or(Some(time), |zone| civil::as_local(time, zone));
        }

        match (self, &rules.pattern) {
            (Self::Time { count, unit }, _) => rules.absolute_time(rules.unit.unwrap_or(*unit).timestamp(*count)?),
            (_, Some(pattern)) => civil::parse_pattern(&self.text()?, pattern, zone()),
            (Self::Text(text), _) => {
                let number = if can_tell_unit { epoch::parse(text, rules.unit) } else { None };
                match number {
                    Some(time) => rules.absolute_time(time),
                    None => Timestamp::parse(text).ok().or_else(|| civil::parse(text, zone()?)),
                }
            }
            (Self::Bytes(_), _) => DecodedField::Text(self.text()?).time(rules, can_tell_unit),
            _ => rules.absolute_time(self.time_of_number(rules, can_tell_unit)?),
        }
    }

    /// The last two cases of `time`. The arms for `Int` and `Number` are shortcuts that avoid the conversion to text.
    #[inline]
    fn time_of_number(&self, rules: &FieldRules, can_tell_unit: bool) -> Option<Timestamp> {
        if can_tell_unit {
            return match self {
                Self::Int(count) => rules.unit.unwrap_or(TimeUnit::of_size((*count).into())).timestamp(*count),
                _ => epoch::parse(&self.text()?, rules.unit),
            };
        }
        if rules.reading == ReadingVersion::Two {
            return None;
        }

        match self {
            Self::Number(text) => Timestamp::from_millis(text.parse().ok()?),
            Self::Int(count) => Timestamp::from_millis(*count),
            _ => Timestamp::from_millis(self.text()?.parse().ok()?),
        }
    }
}

/// Returns `number x 10^scale` if that is exact, without formatting the float: 12.5 at scale 2 is 1250.
///
/// The result must equal what parsing the float's shortest text would yield. No two decimals of at most 15 digits share
/// a float. So if the rounded decimal has at most 15 digits and converts back to `number`, it is that text.
fn exactly_scaled(number: f64, scale: u8) -> Option<i64> {
    let power = 10_i64.pow(scale.into()) as f64;
    let unscaled = (number * power).round();
    (unscaled.abs() < 1e15 && unscaled / power == number).then_some(unscaled as i64)
}

/// The start of a value, for messages.
pub(super) fn excerpt(bytes: &[u8]) -> String {
    if bytes.len() <= EXCERPT_BYTES {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let start = String::from_utf8_lossy(&bytes[..EXCERPT_BYTES - '…'.len_utf8()]);
    format!("{}…", start.trim_end_matches(char::REPLACEMENT_CHARACTER))
}

/// Formats a big-endian two's complement number. A number of more than 256 bits fits no type, and becomes `Infinity`.
pub(super) fn decimal_text(unscaled: &[u8], scale: u8) -> String {
    let is_negative = unscaled.first().is_some_and(|first| *first >= 0x80);
    let sign_extension = I256::new(if is_negative { -1 } else { 0 });
    let number = unscaled
        .iter()
        .try_fold(sign_extension, |high, byte| high.checked_mul(I256::new(256))?.checked_add(I256::from(*byte)));
    let Some(number) = number else { return "Infinity".to_owned() };

    let scale = usize::from(scale);
    let sign = if is_negative { "-" } else { "" };
    let mut text = format!("{sign}{:0>width$}", number.unsigned_abs().to_string(), width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    text
}

/// Keeps the control characters of a record out of terminals and logs.
pub(super) fn one_line(text: &str) -> String {
    text.replace(|c: char| c.is_control() || c == '\u{feff}', " ").trim().to_owned()
}
