//! Parses a period in which the user has confirmed that the events of a label are complete, such as a holiday.

use std::ops::Range;

use anyhow::{Context, ensure};
use featuregrid_protocol::time::Timestamp;

use crate::spine::parse_time;

/// Parses `NAME=FROM..UNTIL`. `zone` applies to a time without an offset.
pub(super) fn parse<'a>(argument: &'a str, zone: Option<&str>) -> anyhow::Result<(&'a str, Range<Timestamp>)> {
    let parts = argument.split_once('=').and_then(|(name, period)| Some((name, period.split_once("..")?)));
    let (name, (from, until)) =
        parts.context("write NAME=FROM..UNTIL, for example fraud=2026-12-24T00:00:00Z..2026-12-28T00:00:00Z")?;
    let from = parse_time(from.trim(), zone)?;
    let until = parse_time(until.trim(), zone)?;
    ensure!(from < until, "{from} is not before {until}; give the start of the period first");
    Ok((name, from..until))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(start: i64, end: i64) -> Range<Timestamp> {
        Timestamp(start)..Timestamp(end)
    }

    #[test]
    fn argument_names_a_label_and_two_ascending_times() {
        let parsed = parse("fraud=1970-01-01T00:00:00.5Z..1970-01-01T01:00:01+01:00", None).unwrap();
        assert_eq!(parsed, ("fraud", period(500_000, 1_000_000)));

        let error = |argument| parse(argument, None).unwrap_err().to_string();
        assert!(error("2026-12-24T00:00:00Z..2026-12-28T00:00:00Z").contains("NAME=FROM..UNTIL"));
        assert!(error("fraud=2026-12-28T00:00:00Z..2026-12-24T00:00:00Z").contains("is not before"));
    }
}
