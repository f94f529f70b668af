//! Dates as spreadsheets show them: `3/5/2026 10:00 AM`, `05.03.2026 10:00`, `2026/03/05 10:00:00`, `25 Mar 2019`.

use std::borrow::Cow;

use featuregrid_protocol::time::civil;

/// The patterns of the time of day that may follow a date.
const CLOCKS: [&str; 5] = ["", " %H:%M", " %H:%M:%S%.f", " %I:%M %p", " %I:%M:%S%.f %p"];
/// Patterns with English month names, in which the order of day and month is unambiguous.
const NAMED_DATES: [&str; 5] = ["%d %b %Y", "%d-%b-%Y", "%b %d, %Y", "%d %B %Y", "%B %d, %Y"];

/// Converts a date and time to ISO 8601 without an offset. Returns `None` for an unknown notation, and for a cell that
/// is already in ISO 8601.
pub(super) fn read(cell: &str, is_day_first: bool) -> Option<Cow<'_, str>> {
    let text = cell.trim();
    // Skip ISO 8601, unless its hour has only one digit, as in `2026-03-05 9:00`.
    let starts_like_iso = text.as_bytes().get(4) == Some(&b'-');
    let has_one_digit_hour = text.as_bytes().get(12) == Some(&b':');
    if starts_like_iso && !has_one_digit_hour {
        return None;
    }

    let has_month_name = text.bytes().take(6).any(|byte| byte.is_ascii_alphabetic());
    // The year needs four digits, because the parser would take `19` for a year of the first century.
    let has_full_year = || text.split(|c: char| !c.is_ascii_digit()).any(|number| number.len() == 4);
    if has_month_name && has_full_year() {
        return NAMED_DATES.iter().find_map(|date_pattern| with_any_clock(text, date_pattern));
    }

    let (date, clock) = text.split_at(text.find(' ').unwrap_or(text.len()));
    let separator = date.chars().find(|character| matches!(character, '/' | '.' | '-'))?;
    let [first, second, third] = date.split(separator).collect::<Vec<_>>()[..] else { return None };
    // A two-digit year is accepted only with a time of day, because a bare date may be a birthday in another century.
    // With hyphens it is never accepted, because the year could also come first.
    let ends_with_short_year = third.len() == 2 && !clock.is_empty() && separator != '-';
    let ends_with_year = third.len() == 4 || ends_with_short_year;
    let (year, month, day) = if first.len() == 4 {
        (first, second, third)
    } else if !ends_with_year {
        return None;
    } else if is_day_first || separator == '.' {
        // Dots are always written with the day first.
        (third, second, first)
    } else {
        (third, first, second)
    };

    let reordered = format!("{year}-{month}-{day}{clock}");
    let date_pattern = if year.len() == 2 { "%y-%m-%d" } else { "%Y-%m-%d" };
    with_any_clock(&reordered, date_pattern)
}

fn with_any_clock(text: &str, date_pattern: &str) -> Option<Cow<'static, str>> {
    let time =
        CLOCKS.iter().find_map(|clock| civil::parse_pattern(text, &[date_pattern, clock].concat(), Some("UTC")))?;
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
