//! Estimates how many events a source usually has during a period, from the same hours of other weeks or days. All
//! estimates are low, so that a regular pause is not taken for an outage.

use std::ops::Range;

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

use super::clock_changes::{CLOCK_CHANGES, GapSurroundings};

pub(super) const DAY: Span = Span::seconds(86_400);
pub(super) const WEEK: Span = Span::seconds(7 * 86_400);
/// A period is compared with up to this many weeks or days on each side.
pub(super) const NEIGHBOURS: i64 = 3;
/// An outage that recurs, such as that of a weekly job, also affects the neighbours. So a period is compared with this
/// many weeks on each side too.
pub(super) const WEEKS_OF_HALF_A_YEAR: i64 = 26;
/// Chance explains a gap in which fewer events were to be expected.
pub(super) const EXPECTED_EVENTS_MIN: u64 = 12;
/// One in this many parts at each end of a period is left out when it is compared with other days.
const MARGIN_DIVISOR: i64 = 20;
/// With a wider margin, a weekend would hide the outage of the next morning.
const MARGIN_MAX: Span = Span::seconds(1800);

/// The hours of a period on other days.
pub(super) struct SameHours<'a> {
    times: &'a LabelTimeline,
    hours: Range<Timestamp>,
    /// Without them, estimates allow for any change of the clock. That is much faster, and less exact.
    surroundings: Option<GapSurroundings<'a>>,
}

impl<'a> SameHours<'a> {
    /// `None` for a period of a week or more, which overlaps the same hours of the next week.
    pub(super) fn new(times: &'a LabelTimeline, period: &Range<Timestamp>) -> Option<Self> {
        if period.start + WEEK <= period.end {
            return None;
        }
        // The batches on both sides of a gap recur at about the same times, and must not count as events within it.
        let margin = Span((period.end - period.start).0 / MARGIN_DIVISOR).min(MARGIN_MAX);
        Some(Self { times, hours: period.start + margin..period.end - margin, surroundings: None })
    }

    /// Like [`Self::new`], for a period without events. Its estimates follow the actual changes of the clock.
    pub(super) fn of_gap(times: &'a LabelTimeline, gap: &Range<Timestamp>) -> Option<Self> {
        Self::new(times, gap).map(|hours| Self { surroundings: Some(GapSurroundings::new(times, gap)), ..hours })
    }

    /// The usual events according to the neighbouring weeks, or the neighbouring days if the events end sooner.
    pub(super) fn of_neighbours(&self) -> u64 {
        let median_towards = |direction: i64| {
            [WEEK, DAY].into_iter().find_map(|distance| {
                let shifts = (1..=NEIGHBOURS).map(|count| Span(count * direction * distance.0));
                median(shifts.filter(|shift| self.is_known(*shift)).map(|shift| self.events_after(shift)))
            })
        };

        // At either end of the events, there is only one side to compare with. In two days, that side is incomplete.
        let of_sides = [-1, 1].into_iter().filter_map(median_towards).min();
        of_sides.unwrap_or_else(|| self.events_after(Span(-DAY.0)).max(self.events_after(DAY)))
    }

    /// The usual events according to the surrounding year, if they are at least `needed`.
    pub(super) fn of_year(&self, needed: u64) -> Option<u64> {
        let typical = self.median_of_year(|shift| self.events_after(shift)).filter(|events| *events >= needed)?;

        // Later weeks say little about the quiet start of a growing source, so the estimate follows the days around it.
        Some((typical as f64 * self.activity().min(1.0)) as u64).filter(|events| *events >= needed)
    }

    /// The events of the days around the hours, relative to those of a typical week of the year.
    fn activity(&self) -> f64 {
        let typical = self.median_of_year(|shift| self.events_around(shift)).unwrap_or(0);
        self.events_around(Span(0)) as f64 / typical.max(1) as f64
    }

    fn median_of_year(&self, events_after: impl Fn(Span) -> u64) -> Option<u64> {
        let weeks = (-WEEKS_OF_HALF_A_YEAR..=WEEKS_OF_HALF_A_YEAR).filter(|weeks| *weeks != 0);
        let shifts = Vec::from_iter(weeks.map(|weeks| Span(weeks * WEEK.0)).filter(|shift| self.is_known(*shift)));
        if shifts.len() < NEIGHBOURS as usize {
            return None;
        }
        median(shifts.into_iter().map(events_after))
    }

    fn shifted(&self, shift: Span) -> Range<Timestamp> {
        self.hours.start + shift..self.hours.end + shift
    }

    fn is_known(&self, shift: Span) -> bool {
        let extent = self.times.times();
        let shifted = self.shifted(shift);
        extent.contains(shifted.start) && extent.contains(shifted.end)
    }

    fn events_after(&self, shift: Span) -> u64 {
        let Range { start, end } = self.shifted(shift);
        let events = |[at_start, at_end]: [Span; 2]| self.times.events_within(&(start + at_start..end + at_end));
        match &self.surroundings {
            Some(surroundings) => events(surroundings.likely_changes(shift)),
            None => CLOCK_CHANGES.into_iter().map(|change| events([change, change])).min().unwrap_or(0),
        }
    }

    /// The events of the half week before the hours and of the half week after them.
    fn events_around(&self, shift: Span) -> u64 {
        let Range { start, end } = self.shifted(shift);
        let reach = Span(WEEK.0 / 2);
        self.times.events_within(&(start - reach..start)) + self.times.events_within(&(end..end + reach))
    }
}

/// Whether several other weeks show that chance can leave `period` without events, as on a night or a slow weekend.
pub(super) fn is_usually_quiet(times: &LabelTimeline, period: &Range<Timestamp>) -> bool {
    let Some(hours) = SameHours::new(times, period) else { return false };
    let Some(of_year) = hours.median_of_year(|shift| hours.events_after(shift)) else { return false };

    // During a peak, such as a campaign, events are to be expected even in hours that usually have none.
    let usual_events = of_year.max(hours.of_neighbours()).max(1) as f64;
    usual_events < EXPECTED_EVENTS_MIN as f64 && usual_events * hours.activity() < EXPECTED_EVENTS_MIN as f64
}

pub(super) fn median<T: Copy + Ord>(counts: impl Iterator<Item = T>) -> Option<T> {
    let mut counts = Vec::from_iter(counts);
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(3600 * number)
    }

    /// Thirty events in each working hour of this many weeks, except on the `lost` days.
    fn office(weeks: i64, lost: &[i64]) -> LabelTimeline {
        let is_open = |number: &i64| (9..17).contains(&(number % 24)) && number / 24 % 7 < 5;
        let mut times = LabelTimeline::default();
        for number in (0..weeks * 168).filter(is_open).filter(|number| !lost.contains(&(number / 24))) {
            (0..30).for_each(|event| times.add(hour(number) + Span::seconds(120 * event), 0));
        }
        times
    }

    fn day(number: i64) -> Range<Timestamp> {
        hour(24 * number)..hour(24 * number + 24)
    }

    #[test]
    fn year_shows_the_usual_events_of_a_day_that_its_neighbours_lack_too() {
        let times = office(20, &[60, 67, 74]);
        let first = SameHours::new(&times, &day(60)).unwrap();
        assert_eq!(first.of_neighbours(), 0);
        assert_eq!([first.of_year(240), first.of_year(241)], [Some(240), None]);
        assert!(!is_usually_quiet(&times, &day(60)));
    }

    #[test]
    fn day_is_not_quiet_during_a_peak_of_a_sparse_source() {
        let mut times = LabelTimeline::default();
        (0..140).filter(|number| *number != 72).for_each(|number| times.add(day(number).start, 0));
        assert!(is_usually_quiet(&times, &day(72)));
        (24 * 70..24 * 72).flat_map(|number| [hour(number); 10]).for_each(|time| times.add(time, 0));
        assert!(!is_usually_quiet(&times, &day(72)));
    }

    #[test]
    fn weekend_is_quiet_if_several_weeks_show_it() {
        let weekend = hour(24 * 5)..hour(24 * 7);
        assert!(is_usually_quiet(&office(5, &[]), &weekend));
        assert!(!is_usually_quiet(&office(3, &[]), &weekend));
        assert!(!is_usually_quiet(&office(5, &[]), &(Timestamp::MIN..hour(0))));
    }
}
