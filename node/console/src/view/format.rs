//! Numbers, times and types as text.

use std::time::{SystemTime, UNIX_EPOCH};

use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::TypedName;
use featuregrid_protocol::wire::v1::data_type::{Kind, Shape};

/// Formats a count with thousands separators. Not meant for feature values, which may be ids or years.
pub(crate) fn count(number: u64) -> String {
    let mut text = number.to_string();
    let digits = text.len();
    for at in (1..digits).rev().filter(|at| (digits - at).is_multiple_of(3)) {
        text.insert(at, ',');
    }
    text
}

/// An estimate, with about three significant digits.
pub(crate) fn estimate(number: f64) -> String {
    match number.abs() {
        0.0 => "0".to_owned(),
        // Round through scientific notation, and print the result as a plain decimal.
        0.001..100.0 => format!("{number:.2e}").parse().unwrap_or(number).to_string(),
        size @ 100.0..1e15 => format!("{}{}", if number < 0.0 { "-" } else { "" }, count(size.round() as u64)),
        _ => format!("{number:.2e}"),
    }
}

pub(crate) fn percent(ratio: f64) -> String {
    format!("{:.1} %", ratio * 100.0)
}

pub(crate) fn bytes(bytes: u64) -> String {
    match bytes {
        ..0x10_0000 => format!("{:.0} KiB", bytes as f64 / f64::from(1 << 10)),
        0x10_0000..0x4000_0000 => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

pub(crate) fn duration(micros: i64) -> String {
    let seconds = micros.max(0) as f64 / 1e6;
    match seconds {
        _ if micros == i64::MAX => "unknown".to_owned(),
        ..1.0 => format!("{:.0} ms", seconds * 1e3),
        1.0..10.0 => format!("{seconds:.1} s"),
        10.0..120.0 => format!("{seconds:.0} s"),
        120.0..7200.0 => format!("{:.0} min", seconds / 60.0),
        7200.0..172_800.0 => format!("{:.1} h", seconds / 3600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

pub(crate) fn now_micros() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64)
}

/// Returns `None` for time 0, which is what table rows without a timestamp have.
pub(crate) fn dated(micros: i64) -> Option<i64> {
    (micros != 0).then_some(micros)
}

pub(crate) fn ago(micros: i64) -> String {
    match now_micros().saturating_sub(micros) {
        age @ 0.. => format!("{} ago", duration(age)),
        age => format!("in {}", duration(age.saturating_neg())),
    }
}

pub(crate) fn time(micros: i64) -> String {
    Timestamp(micros).to_string().replace('T', " ").replace('Z', "")
}

/// Formats an interval, and omits the date of the end if it equals the date of the start.
pub(crate) fn interval(start_micros: Option<i64>, end_micros: i64) -> String {
    let end = time(end_micros);
    let Some(start) = start_micros.map(time) else { return format!("all before {end}") };
    let day = start.split_inclusive(' ').next().unwrap_or_default();
    format!("{start} to {}", end.strip_prefix(day).unwrap_or(&end))
}

pub(crate) fn type_of(feature: &TypedName) -> String {
    let value_type = feature.r#type.unwrap_or_default();
    let item = match value_type.kind() {
        Kind::Decimal => format!("decimal({})", value_type.scale),
        other => other.as_str_name().to_lowercase(),
    };
    match value_type.shape() {
        Shape::Scalar => item,
        Shape::List if value_type.dimension > 0 => format!("vector({})", value_type.dimension),
        Shape::List => format!("list of {item}"),
        Shape::Counts => format!("counts of {item}"),
    }
}

pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    match text.chars().count() > chars_max {
        true => text.chars().take(chars_max - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

/// Formats the beginning of a payload whose full length is `bytes`.
pub(crate) fn payload(start: &[u8], bytes: u64) -> String {
    let text = String::from_utf8_lossy(start);
    if bytes > start.len() as u64 { format!("{text}… ({} bytes)", count(bytes)) } else { text.into_owned() }
}

/// Quotes an argument of a command where a shell needs it.
pub(crate) fn shell_word(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:=/@".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_grouped() {
        assert_eq!([0, 123, 1234, 1_234_567].map(count), ["0", "123", "1,234", "1,234,567"]);
    }

    #[test]
    fn estimates_have_about_three_digits() {
        let shown = [0.0, 2.0, -0.012_34, 12.345, 12_345.6, -1234.5678, 1e20].map(estimate);
        assert_eq!(shown, ["0", "2", "-0.0123", "12.3", "12,346", "-1,235", "1.00e20"]);
    }

    #[test]
    fn a_key_cannot_end_its_quotes() {
        assert_eq!(shell_word("id=u1"), "id=u1");
        assert_eq!(shell_word("id=';x"), r"'id='\'';x'");
    }
}
