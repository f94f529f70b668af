//! The periods in which the user has confirmed that the events of a label are complete, such as a holiday.

use std::ops::Range;

use anyhow::{Context, ensure};
use featuregrid_protocol::time::Timestamp;

use crate::spine::parse_time;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConfirmedPeriods {
    /// In order of their starts. They may overlap.
    periods: Vec<Range<Timestamp>>,
}

impl ConfirmedPeriods {
    pub(super) fn add(&mut self, period: Range<Timestamp>) {
        let at = self.periods.partition_point(|earlier| earlier.start <= period.start);
        self.periods.insert(at, period);
    }

    /// The parts of `period` that are not confirmed.
    pub(super) fn remainders(&self, period: &Range<Timestamp>) -> Vec<Range<Timestamp>> {
        subtract(period, &self.periods)
    }

    pub(super) fn covers(&self, period: &Range<Timestamp>) -> bool {
        let mut reached = period.start;
        for confirmed in &self.periods {
            if confirmed.contains(&reached) {
                reached = confirmed.end;
            }
        }
        reached >= period.end
    }
}

/// The parts of `period` outside all `others`, which are in order of their starts.
pub(super) fn subtract(period: &Range<Timestamp>, others: &[Range<Timestamp>]) -> Vec<Range<Timestamp>> {
    let mut remainders = Vec::new();
    let mut start = period.start;
    for other in others {
        remainders.push(start..other.start.min(period.end));
        start = start.max(other.end);
    }
    remainders.push(start..period.end);
    remainders.retain(|remainder| !remainder.is_empty());
    remainders
}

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
    fn only_the_confirmed_parts_of_a_period_are_removed() {
        let mut confirmed = ConfirmedPeriods::default();
        for (start, end) in [(8, 9), (2, 5), (3, 4), (5, 6)] {
            confirmed.add(period(start, end));
        }
        assert_eq!(confirmed.remainders(&period(0, 10)), [period(0, 2), period(6, 8), period(9, 10)]);

        let is_confirmed = |time: i64| (2..6).contains(&time) || time == 8;
        for (start, end) in (0..11).flat_map(|end| (0..end).map(move |start| (start, end))) {
            let is_covered = (start..end).all(is_confirmed);
            assert_eq!(confirmed.covers(&period(start, end)), is_covered, "{start}..{end}");
            assert_eq!(confirmed.remainders(&period(start, end)).is_empty(), is_covered, "{start}..{end}");
        }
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
