//! The rules of `reading: 2` for JSON texts, and numbers as keys and times, computed with big integers.

use featuregrid_protocol::plan::{FieldPlan, PathStep, ReadingVersion, TimeUnit};
use featuregrid_protocol::time::Timestamp;
use num_bigint::BigInt;

use crate::json::ReferenceJson;
use crate::number::{self, ReferenceNumber};

/// Stands for a bare `NaN`: a number that is beyond every type.
pub(crate) const NAN: &str = "7e7777777";

/// The payload as standard JSON, if it can be made that.
pub(crate) fn repair_payload(payload: &[u8]) -> Vec<u8> {
    let prefixes: [(&[u8], usize); 3] = [("\u{feff}".as_bytes(), 3), (&[0; 6], 9), (&[0], 5)];
    let skipped = prefixes.iter().find(|(start, _)| payload.starts_with(start)).map_or(0, |(_, length)| *length);
    repair(std::str::from_utf8(payload.get(skipped..).unwrap_or_default()).unwrap_or_default()).into_bytes()
}

fn repair(text: &str) -> String {
    let masked = text.replace("\\\\", "\\u005c").replace("\\\"", "\\u0022");
    let parts = masked.split('"').enumerate().map(|(number, part)| match number % 2 {
        0 => part.replace("NaN", &format!(" {NAN} ")).replace("Infinity", "\"Infinity\"").replace("-\"", "\"-"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("\"")
}

/// The value of a field.
pub(crate) fn find<'a>(json: &ReferenceJson<'a>, field: &FieldPlan) -> ReferenceJson<'a> {
    match field.rules.reading {
        ReadingVersion::One => json.at(&field.path),
        ReadingVersion::Two => follow(json, &field.path, 4),
    }
}

fn follow(json: &ReferenceJson<'_>, path: &[PathStep], texts_left: u8) -> ReferenceJson<'static> {
    let unusable = ReferenceJson::Array("[]");
    match (json, path) {
        (ReferenceJson::Null, _) => ReferenceJson::Null,
        (ReferenceJson::Bool(truth), []) => ReferenceJson::Bool(*truth),
        (ReferenceJson::Number(text), []) => ReferenceJson::Number(text.to_string().into()),
        (ReferenceJson::Text(text), []) => ReferenceJson::Text(text.to_string().into()),
        (_, []) => unusable,
        (ReferenceJson::Text(text), _) if texts_left > 0 && text.trim_ascii().starts_with(['{', '[', '"']) => {
            let text = repair(text);
            ReferenceJson::parse(text.as_bytes(), &[""]).map_or(unusable, |json| follow(&json, path, texts_left - 1))
        }
        _ => follow(&json.at(&path[..1]), &path[1..], texts_left),
    }
}

/// A finite number as digits and the count of those after the point, the last of which is not 0.
fn exact(text: &str) -> Option<(BigInt, u32)> {
    if number::read(text, 0) == ReferenceNumber::Malformed {
        return None;
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut digits: BigInt = format!("{whole}{fraction}").parse().ok()?;
    let mut places = fraction.len() as i32 - exponent.parse::<i32>().ok().filter(|it| (-400..=400).contains(it))?;
    while places < 0 {
        digits *= 10u8;
        places += 1;
    }
    while places > 0 && &digits % 10u8 == BigInt::ZERO {
        digits /= 10u8;
        places -= 1;
    }
    Some((digits, places as u32))
}

/// A number with the fewest digits; any other text as it is.
pub(crate) fn shortest(text: &str) -> String {
    let Some((digits, places)) = exact(text) else { return text.to_owned() };
    let sign = if digits < BigInt::ZERO { "-" } else { "" };
    let all = format!("{:0>1$}", digits.magnitude().to_string(), places as usize + 1);
    let (whole, fraction) = all.split_at(all.len() - places as usize);
    format!("{sign}{whole}.{fraction}").trim_end_matches('.').to_owned()
}

/// A number since 1970 in `unit`, or else in the unit of its size.
pub(crate) fn since_1970(text: &str, unit: Option<TimeUnit>) -> Option<Timestamp> {
    let (digits, places) = exact(text)?;
    let whole_digits = digits.magnitude().to_string().len().saturating_sub(places as usize);
    let nanos: i64 = match (unit, whole_digits) {
        (Some(TimeUnit::Days), _) => 86_400_000_000_000,
        (Some(TimeUnit::Seconds), _) | (None, ..=11) => 1_000_000_000,
        (Some(TimeUnit::Millis), _) | (None, 12..=14) => 1_000_000,
        (Some(TimeUnit::Micros), _) | (None, 15..=17) => 1_000,
        _ => 1,
    };
    let scaled = digits * nanos;
    let divisor = BigInt::from(10u8).pow(places + 3);
    let micros = i64::try_from(&scaled / &divisor - u8::from(&scaled % &divisor < BigInt::ZERO)).ok()?;
    (jiff::Timestamp::MIN.as_microsecond()..253_402_300_800_000_000).contains(&micros).then_some(Timestamp(micros))
}
