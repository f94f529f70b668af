//! The fast path for the usual spelling of an event time, `2026-01-01T12:00:00.123Z` or with `+00:00`.

use jiff::civil::Date;

use super::Timestamp;

/// From 0000-03-01 to 1970-01-01.
const EPOCH_DAYS: u32 = 719_468;

/// Parses the usual spelling. Returns `None` for any other text, including valid ones such as leap seconds and the ends
/// of the supported years.
#[inline]
pub(super) fn parse(text: &[u8]) -> Option<Timestamp> {
    let (head, rest) = text.split_first_chunk::<19>()?;
    let [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', _, _] = head else { return None };
    let pair = |at: usize| digits(&head[at..at + 2]);

    let year = digits(&head[..4]).filter(|year| (1..9999).contains(year))?;
    let month = pair(5)?;
    let day = pair(8)?;
    // Only validates the date.
    Date::new(year as i16, month as i8, day as i8).ok()?;

    let hour = pair(11).filter(|hour| *hour < 24)?;
    let minute = pair(14).filter(|minute| *minute < 60)?;
    let second = pair(17).filter(|second| *second < 60)?;
    let micros = match rest.strip_suffix(b"Z").or_else(|| rest.strip_suffix(b"+00:00"))? {
        [] => 0,
        [b'.', fraction @ ..] if (1..=9).contains(&fraction.len()) => {
            let nanos = digits(fraction)? * 10_u32.pow(9 - fraction.len() as u32);
            nanos / 1000
        }
        _ => return None,
    };

    let seconds = days(year, month, day) * 86_400 + i64::from(hour * 3600 + minute * 60 + second);
    Some(Timestamp(seconds * 1_000_000 + i64::from(micros)))
}

#[inline]
fn digits(text: &[u8]) -> Option<u32> {
    text.iter().try_fold(0, |number, byte| byte.is_ascii_digit().then(|| number * 10 + u32::from(byte - b'0')))
}

/// Days since 1970. Years count from March, so that a leap day is the last of its year.
fn days(year: u32, month: u32, day: u32) -> i64 {
    let march_year = year - u32::from(month < 3);
    let months_since_march = (month + 9) % 12;
    // From March on, the month lengths 31, 30, 31, 30, 31 repeat: 153 days in every five months.
    let days_before_month = (153 * months_since_march + 2) / 5;
    let leap_days = march_year / 4 - march_year / 100 + march_year / 400;
    i64::from(march_year * 365 + leap_days + days_before_month + day - 1) - i64::from(EPOCH_DAYS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn usual_spellings_take_the_fast_path() {
        assert_eq!(parse(b"1970-01-01T00:00:00Z"), Some(Timestamp(0)));
        assert_eq!(parse(b"1969-12-31T23:59:59.9999999+00:00"), Some(Timestamp(-1)));
        assert_eq!(parse(b"2000-02-29T12:00:00.5Z"), Some(Timestamp(951_825_600_500_000)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn accepted_texts_have_the_value_of_the_general_parser(
            text in r"([0-9]{4}|[012]000|[0-9]{2}00|0001|999[89])-[01][0-9]-[0-3][0-9]T[0-2][0-9]:[0-6][0-9]:[0-6][0-9](\.[0-9]{0,10})?(Z|\+00:00|\+01:00|)"
        ) {
            if let Some(Timestamp(micros)) = parse(text.as_bytes()) {
                prop_assert_eq!(i128::from(micros), text.parse::<jiff::Timestamp>().unwrap().as_nanosecond().div_euclid(1000));
            }
        }
    }
}
