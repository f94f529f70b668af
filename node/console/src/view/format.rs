//! Numbers, times and types as text.

use std::time::{SystemTime, UNIX_EPOCH};

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::time::Timestamp;

pub(crate) fn count(number: u64) -> String {
    value(&number.to_string())
}

/// A JSON value, with all its digits. Those of a plain number are grouped by thousands.
pub(crate) fn value(json: &str) -> String {
    let unsigned = json.strip_prefix('-').unwrap_or(json);
    let mut text = json.to_owned();
    if unsigned.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        let sign = json.len() - unsigned.len();
        let digits = unsigned.find('.').unwrap_or(unsigned.len());
        (1..digits).rev().filter(|at| (digits - at).is_multiple_of(3)).for_each(|at| text.insert(sign + at, ','));
    }
    text
}

/// An estimate, with about three significant digits.
pub(crate) fn estimate(number: f64) -> String {
    match number.abs() {
        0.0 => "0".to_owned(),
        0.001..100.0 => format!("{number:.2e}").parse().unwrap_or(number).to_string(),
        100.0..1e15 => value(&format!("{number:.0}")),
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

pub(crate) fn ago(micros: i64) -> String {
    match now_micros().saturating_sub(micros) {
        age @ 0.. => format!("{} ago", duration(age)),
        age => format!("in {}", duration(age.saturating_neg())),
    }
}

pub(crate) fn time(micros: i64) -> String {
    Timestamp(micros).to_string().replace('T', " ").replace('Z', "")
}

/// Does not repeat the day.
pub(crate) fn interval(start_micros: Option<i64>, end_micros: i64) -> String {
    let end = time(end_micros);
    let Some(start) = start_micros.map(time) else { return format!("all before {end}") };
    let day = start.split_inclusive(' ').next().unwrap_or_default();
    format!("{start} to {}", end.strip_prefix(day).unwrap_or(&end))
}

pub(crate) fn result_type(of: ResultType) -> String {
    let item = match of.item() {
        ValueType::Bool => "bool".to_owned(),
        ValueType::Int => "int".to_owned(),
        ValueType::Float => "float".to_owned(),
        ValueType::Timestamp => "timestamp".to_owned(),
        other => other.to_string(),
    };
    match of {
        ResultType::Scalar(_) => item,
        ResultType::List(_) => format!("list of {item}"),
        ResultType::Counts(_) => format!("counts of {item}"),
        ResultType::Vector(dimension) => format!("vector({dimension})"),
    }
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
    fn only_plain_numbers_are_grouped() {
        let shown = ["0", "-123", "-1234.5678", "1234567", "1e21", "\"1234\"", "[1234]", ""].map(value);
        assert_eq!(shown, ["0", "-123", "-1,234.5678", "1,234,567", "1e21", "\"1234\"", "[1234]", ""]);
    }

    #[test]
    fn estimates_have_about_three_digits() {
        let shown = [0.0, 2.0, -0.012_34, 12.345, 12_345.6, 1e20].map(estimate);
        assert_eq!(shown, ["0", "2", "-0.0123", "12.3", "12,346", "1.00e20"]);
    }

    #[test]
    fn a_key_cannot_end_its_quotes() {
        assert_eq!(shell_word("id=u1"), "id=u1");
        assert_eq!(shell_word("id=';x"), r"'id='\'';x'");
    }
}
