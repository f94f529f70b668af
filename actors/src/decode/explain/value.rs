//! Describes a value that does not have the wanted type, and suggests a setting that would read it.
//!
//! A source's `reading` setting selects strict (version 1) or lenient (version 2) conversions.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX};
use featuregrid_protocol::number::{self, NumericDomain, SCALE_MAX, WIDE_DIGITS};
use featuregrid_protocol::plan::{
    ErrorPolicy, FieldEncoding, FieldKind, FieldPlan, FieldRules, NULL_SPELLINGS, ReadingVersion, ResultType,
    SourcePlan,
};
use featuregrid_protocol::time::{Timestamp, civil, epoch};

use super::one_line;
use crate::decode::encoding::{base64_uuid, bytes_of};
use crate::decode::fault::{FaultKind, FieldFault};
use crate::decode::field::DecodedField;
use crate::decode::placeholder::{UNAVAILABLE, UNCARRIED};

const UNAVAILABLE_ADVICE: &str =
    "is Debezium's placeholder for an unavailable value; set REPLICA IDENTITY FULL, and take a new snapshot";

/// Quotes the faulty value and states what is wrong with it.
pub(super) fn describe(field: &FieldPlan, fault: &FieldFault) -> String {
    let value = &fault.value;
    let declared = || field.kind.map_or_else(String::new, |kind| ResultType::from(kind).to_string());
    let problem = match (fault.kind, value) {
        (_, DecodedField::Invalid(text)) => describe_invalid(field, fault, text),
        (FaultKind::Key, _) => {
            format!("is not a valid join key, which must be a string or number of at most {KEY_PART_BYTES_MAX} bytes")
        }
        (FaultKind::ComputedKey, _) => "is an input of a computed join key that is null or too long".to_owned(),
        (FaultKind::EventId, _) => "is not a valid event id, which must be a string or number".to_owned(),
        (FaultKind::EventTime, _) => format!("is not a valid timestamp{}", suffix(time_advice(value, &field.rules))),
        (FaultKind::WrongType(of), _) => {
            format!("is not a valid {}{}", type_name(field, of), suffix(advice(value, of, &field.rules)))
        }
        (FaultKind::OutOfRange(of), _) => {
            format!("is out of range for {}{}", type_name(field, of), suffix(fitting_type(value)))
        }
        (FaultKind::Vector(length), _) => {
            let dimension = if let Some(FieldKind::Vector(dimension)) = field.kind { dimension } else { 0 };
            let found = length
                .map_or_else(|| "is not a list of finite numbers".to_owned(), |count| format!("has {count} numbers"));
            format!("{found}, but the type is vector({dimension})")
        }
        (FaultKind::List(None), _) => "is not a list; write it as JSON, such as [1, 2] or [\"a\"]".to_owned(),
        (FaultKind::List(Some(length)), _) => {
            format!("has {length} items, but the type is {}; shorten it, or raise `max`", declared())
        }
        (FaultKind::ListItem(at), _) => format!("has an invalid item at index {at}; the type is {}", declared()),
        (FaultKind::KeyType, _) => {
            let kind = if field.kind == Some(FieldKind::Number(NumericDomain::Int)) { "int" } else { "number" };
            format!("is not a valid {kind}, which this key requires; {}", key_advice(value))
        }
        (FaultKind::LongText, _) => format!("is longer than {TABLE_TEXT_BYTES_MAX} bytes, the limit for tables"),
        (FaultKind::LargeRow, _) => format!("makes the row larger than the limit of {TABLE_ROW_BYTES_MAX} bytes"),
        (FaultKind::Unavailable, _) => UNAVAILABLE_ADVICE.to_owned(),
        (FaultKind::Rounded, _) => {
            format!("loses digits, because a number without a type is decimal(6){}", suffix(fitting_type(value)))
        }
    };
    format!("{} {problem}", show(value))
}

/// States why a value could not be decoded at all. `text` is an excerpt of the value, in which bytes that are not UTF-8
/// appear as the replacement character.
fn describe_invalid(field: &FieldPlan, fault: &FieldFault, text: &str) -> String {
    if [UNAVAILABLE, UNCARRIED].contains(&text) {
        return UNAVAILABLE_ADVICE.to_owned();
    }
    if field.rules.encoding == Some(FieldEncoding::Uuid) && base64_uuid(text).is_some() {
        return "is not the 16 bytes of a UUID, but their base64; write encoding: uuid_base64".to_owned();
    }
    if field.rules.encoding.is_some_and(FieldEncoding::is_uuid) {
        return "is not the 16 bytes of a UUID".to_owned();
    }
    if fault.may_be_uuid {
        return "is not UTF-8; the 16 bytes of a UUID need type: text, encoding: uuid".to_owned();
    }
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return "is not UTF-8; a big-endian number needs type: int, encoding: binary".to_owned();
    }

    match field.rules.encoding {
        Some(encoding) => format!("is not valid {}", encoding.name()),
        None if text.parse::<f64>().is_ok() => format!("is not a JSON object, so {} cannot be read", field.location()),
        None => format!("is not valid JSON, so {} cannot be read", field.location()),
    }
}

/// Describes what is lost through a value of the wrong type, and the settings that prevent the loss. The result begins
/// with `; `, or is empty.
pub(super) fn consequence(source: &SourcePlan, field: &FieldPlan, fault: &FieldFault) -> String {
    let FaultKind::WrongType(_) = fault.kind else { return String::new() };
    let as_null = match &fault.value {
        DecodedField::Text(text) if NULL_SPELLINGS.iter().any(|null| null.eq_ignore_ascii_case(text)) => {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_alphabetic());
            Some(format!(
                "`nulls: [{}]` reads it as null",
                if is_plain { text.to_string() } else { show(&fault.value) }
            ))
        }
        _ => None,
    };

    let rejection = (field.rules.on_error == ErrorPolicy::Reject).then(|| {
        let setting = if source.reading == ReadingVersion::One { "reading: 2" } else { "on_error: ignore" };
        let loss =
            if source.is_table() { "the table loses the row" } else { "all features of the view lose the whole event" };
        format!("{loss}; `{setting}` leaves out only the value")
    });
    suffix(rejection) + &suffix(as_null)
}

fn suffix(advice: Option<String>) -> String {
    advice.map_or_else(String::new, |advice| format!("; {advice}"))
}

fn show(value: &DecodedField<'_>) -> String {
    match value {
        DecodedField::Text(text) | DecodedField::Invalid(text) => format!("{text:?}"),
        DecodedField::Composite(json) if json.is_empty() => "an object or list".to_owned(),
        DecodedField::Composite(json) => one_line(json),
        DecodedField::Bool(truth) => truth.to_string(),
        DecodedField::Time { count, unit } => format!("{count} {}", unit.name()),
        _ => value.text().map_or_else(|| "null".to_owned(), String::from),
    }
}

fn type_name(field: &FieldPlan, wanted: ValueType) -> String {
    match wanted {
        ValueType::Decimal(scale) if field.is_wide() => format!("decimal(38, {scale})"),
        ValueType::Bool => "bool".to_owned(),
        ValueType::Int => "int".to_owned(),
        ValueType::Float => "float".to_owned(),
        ValueType::Timestamp => "timestamp".to_owned(),
        _ => wanted.to_string(),
    }
}

fn advice(value: &DecodedField<'_>, wanted: ValueType, rules: &FieldRules) -> Option<String> {
    const DEBEZIUM: &str = "Debezium's decimals need encoding: base64";
    let lenient = FieldRules::of(ReadingVersion::Two);
    let advice = match (wanted, value) {
        _ if value.is_null(&lenient) => "reading: 2 reads it as null",
        (ValueType::Timestamp, _) => return time_advice(value, rules),
        (ValueType::Decimal(_), DecodedField::Composite(json)) if json.contains("\"scale\"") => DEBEZIUM,
        (_, DecodedField::Composite(_)) => "extend the path to a value inside it",
        // No setting helps with a float.
        (ValueType::Float, _) => return None,
        (ValueType::Bool, _) => value.truth(&lenient).map(|_| "reading: 2 accepts it")?,
        (ValueType::Text, _) if rules.reading == ReadingVersion::One => "reading: 2 reads it as text",
        (_, DecodedField::Text(text)) if text.starts_with("0x") => "hexadecimal numbers need encoding: hex",
        (_, DecodedField::Text(text)) if text.starts_with('\0') => "big-endian numbers need encoding: binary",
        (ValueType::Decimal(_) | ValueType::Int, DecodedField::Text(text)) if resembles_base64(text) => {
            // With another scale, the same bytes would silently be another number.
            return Some(format!("{DEBEZIUM}, and a type with the same scale as the database column"));
        }
        _ => return None,
    };
    Some(advice.to_owned())
}

fn key_advice(value: &DecodedField<'_>) -> &'static str {
    match value.text().unwrap_or_default().as_bytes() {
        [b'{' | b'[', ..] => "it is JSON, so name the member with `path`, as in { from: key, path: id, type: int }",
        [b'"', ..] => "it is in JSON quotes, so write it without them, or take it from the payload",
        bytes if bytes.iter().any(u8::is_ascii_control) => "big-endian numbers need encoding: binary",
        _ => "correct it, or declare type: text",
    }
}

/// Whether `text` is probably base64. Words such as `none` and `NULL` are excluded, although they are valid base64.
fn resembles_base64(text: &str) -> bool {
    let is_word = text.bytes().skip(1).all(|byte| byte.is_ascii_lowercase()) || text == "NULL";
    !is_word && text.len().is_multiple_of(4) && bytes_of(text, FieldEncoding::Base64).is_some()
}

fn time_advice(value: &DecodedField<'_>, rules: &FieldRules) -> Option<String> {
    if let DecodedField::Composite(_) = value {
        return Some("extend the path to a value inside it".to_owned());
    }

    let text = value.text().filter(|text| !text.is_empty())?;
    // The newest format level (the cluster-wide version) accepts slightly later times than level 3.
    let needs_upgrade =
        value.timestamp(rules, FormatLevel::NEWEST).is_some_and(|time| time > Timestamp::LATEST_OF_LEVEL_THREE);
    Some(if needs_upgrade {
        "the last day of 9999 needs `featuregrid upgrade`".to_owned()
    } else if text.strip_suffix("us").is_some_and(|micros| micros.parse::<i64>().is_ok()) {
        "it is outside the supported years (up to 9999), as `infinity` is; export null or 9999-12-31 instead".to_owned()
    } else if let Some(pattern) = &rules.pattern {
        format!("it does not match the pattern {pattern:?}")
    } else if let Some(number) = number::shortest(&text) {
        let settings = epoch::plausible_settings(number.split('.').next()?.parse().ok()?);
        format!("name its unit, for example {}", settings.as_deref().unwrap_or("type: timestamp(s)"))
    } else if civil::parse(&text, "UTC").is_some() {
        "it has no UTC offset, so specify a time zone, for example zone: UTC".to_owned()
    } else {
        "a time that is not RFC 3339 needs a pattern, for example pattern: \"%d/%m/%Y %H:%M:%S\"".to_owned()
    })
}

/// Suggests a decimal type that holds all digits of `value`.
fn fitting_type(value: &DecodedField<'_>) -> Option<String> {
    let text = value.text()?;
    let number = number::shortest(&text)?;
    let unsigned = number.trim_start_matches(['-', '0']);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let scale = fraction.len();

    let kind = match whole.len() + scale {
        // `SCALE_MAX` is both the largest scale and the number of digits that an ordinary 64-bit decimal holds.
        digits if digits > usize::from(WIDE_DIGITS) || scale > SCALE_MAX.into() => "no type".to_owned(),
        digits if digits > SCALE_MAX.into() => format!("type: decimal(38, {scale})"),
        _ => format!("type: decimal({scale})"),
    };
    Some(format!("it has {} digits before the point and {scale} after it, which {kind} holds", whole.len()))
}
