//! Dates as spreadsheets show them: `3/5/2026 10:00 AM`, `05.03.2026 10:00`, `2026/03/05 10:00:00`, `25 Mar 2019`.

use std::borrow::Cow;

use featuregrid_protocol::time::civil;

const CLOCKS: [&str; 5] = ["", " %H:%M", " %H:%M:%S%.f", " %I:%M %p", " %I:%M:%S%.f %p"];
/// Patterns with English month names, in which the order of day and month is unambiguous.
const NAMED_DATES: [&str; 5] = ["%d %b %Y", "%d-%b-%Y", "%b %d, %Y", "%d %B %Y", "%B %d, %Y"];

/// Converts a date and time to ISO 8601 without an offset. Returns `None` for an unknown notation, and for a cell that
/// is already in ISO 8601.
pub(super) fn read(cell: &str, is_day_first: bool) -> Option<Cow<'_, str>> {
    let text = cell.trim();
    // Skip ISO 8601, unless its hour has only one digit, as in `2026-03-05 9:00`, where byte 12 is the colon.
    if text.as_bytes().get(4) == Some(&b'-') && text.as_bytes().get(12) != Some(&b':') {
        return None;
    }

    // The parser would take `19` for a year of the first century.
    let has_year = || text.split(|c: char| !c.is_ascii_digit()).any(|number| number.len() == 4);
    if text.bytes().take(6).any(|byte| byte.is_ascii_alphabetic()) && has_year() {
        return NAMED_DATES.iter().find_map(|date| with_any_clock(text, date));
    }

    let (date, clock) = text.split_at(text.find(' ').unwrap_or(text.len()));
    let separator = date.chars().find(|character| matches!(character, '/' | '.' | '-'))?;
    let [first, second, third] = date.split(separator).collect::<Vec<_>>()[..] else { return None };
    // A year of two digits may be a birthday of another century, unless it has a time of day. With hyphens, the year
    // could also come first.
    let ends_with_short_year = third.len() == 2 && !clock.is_empty() && separator != '-';
    let (year, month, day) = match (first.len(), third.len()) {
        (4, _) => (first, second, third),
        (_, digits) if digits != 4 && !ends_with_short_year => return None,
        // Dots are always written with the day first.
        _ if is_day_first || separator == '.' => (third, second, first),
        _ => (third, first, second),
    };

    let text = format!("{year}-{month}-{day}{clock}");
    let date = if year.len() == 2 { "%y-%m-%d" } else { "%Y-%m-%d" };
    with_any_clock(&text, date)
}

fn with_any_clock(text: &str, date: &str) -> Option<Cow<'static, str>> {
    let time = CLOCKS.iter().find_map(|clock| civil::parse_pattern(text, &[date, clock].concat(), Some("UTC")))?;
    Some(time.to_string().trim_end_matches('Z').to_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_has_one_or_two_readings() {
        for (text, month_first, day_first) in [
            ("3/5/2026 10:00", "2026-03-05T10:00:00", "2026-05-03T10:00:00"),
            ("3/25/26 1:02:03 PM", "2026-03-25T13:02:03", ""),
            ("25/03/2026", "", "2026-03-25T00:00:00"),
            ("05.03.2026 10:00:00.5", "2026-03-05T10:00:00.5", "2026-03-05T10:00:00.5"),
            ("2026/3/5 0:00", "2026-03-05T00:00:00", "2026-03-05T00:00:00"),
            ("2026-03-05 9:00", "2026-03-05T09:00:00", "2026-03-05T09:00:00"),
            ("2026-03-05 10:00:00", "", ""),
            ("25 Mar 2019", "2019-03-25T00:00:00", "2019-03-25T00:00:00"),
            ("5-MAR-2019 10:00", "2019-03-05T10:00:00", "2019-03-05T10:00:00"),
            ("March 5, 2019 1:02 PM", "2019-03-05T13:02:00", "2019-03-05T13:02:00"),
            ("12/31/9999 23:59", "9999-12-31T23:59:00", ""),
            ("25-Mar-19", "", ""),
            ("3/5/68", "", ""),
            ("3/5/2026 10:00 +01:00", "", ""),
            ("1.250.000", "", ""),
        ] {
            assert_eq!([false, true].map(|it| read(text, it).unwrap_or_default()), [month_first, day_first], "{text}");
        }
    }
}
