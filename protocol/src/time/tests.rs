//! Tests of parsing, formatting and rounding of timestamps and spans.

use proptest::prelude::*;

use super::*;

#[test]
fn timestamps_parse_with_offset_and_micros() {
    assert_eq!(Timestamp::parse("1970-01-01T00:00:01.000001Z"), Ok(Timestamp(1_000_001)));
    assert_eq!(Timestamp::parse("1970-01-01T02:00:00+02:00"), Ok(Timestamp(0)));
    assert!(Timestamp::parse("1970-01-01T00:00:00").is_err(), "a timestamp needs an offset");
    assert_eq!(Timestamp(1_000_001).to_string(), "1970-01-01T00:00:01.000001Z");
}

#[test]
fn durations_read_and_print_in_their_largest_unit() {
    for text in ["5m", "1h", "30d", "250ms", "7us"] {
        assert_eq!(Span::parse(text).map(|span| span.to_string()), Ok(text.to_owned()));
    }
    for text in ["5q", "m", "", "-5m", "1.5h", "99999999999999d"] {
        assert!(Span::parse(text).is_err(), "{text}");
    }
}

proptest! {
    #[test]
    fn floor_is_the_largest_multiple_not_after(ts in -1_000_000_000i64..1_000_000_000, hop in 1i64..1_000_000) {
        let floored = Timestamp(ts).floor(Span(hop)).0;
        prop_assert!(floored <= ts && ts - floored < hop && floored.rem_euclid(hop) == 0);
    }
}

#[test]
fn every_time_of_the_year_9999_is_a_value() {
    let end = "9999-12-31T23:59:59Z";
    let time = Timestamp::parse(end).unwrap();
    assert_eq!((time.0, time.to_string().as_str()), (253_402_300_799_000_000, end));
    for read in [
        Timestamp::from_millis(253_402_300_799_000),
        epoch::TimeUnit::Seconds.timestamp(253_402_300_799),
        civil::parse("9999-12-31 23:59:59", "UTC"),
        civil::parse_exported("9999-12-31 23:59:59 UTC"),
        civil::parse_exported("9999-12-31 22:59:59 -0100"),
        civil::parse_pattern("31.12.9999 22:59:59 -0100", "%d.%m.%Y %T %z", None),
        civil::as_local(time, "UTC"),
    ] {
        assert_eq!(read, Some(time));
    }
    assert_eq!(civil::parse("9999-12-31", "Europe/Berlin").unwrap().to_string(), "9999-12-30T23:00:00Z");
    assert_eq!(Timestamp::parse("9999-12-31T23:59:59-08:00"), Ok(Timestamp::LATEST));
    assert_eq!(Timestamp::from_micros(Timestamp::LATEST.0 + 1), None);
    assert!(Timestamp::parse("9999-12-32T00:00:00Z").is_err());
    assert_eq!(Timestamp::LATEST_OF_LEVEL_THREE, cycle::floor(jiff::Timestamp::MAX));
}
