//! Detects *holes* among event times: gaps that are too long to be natural pauses, such as a month that an export has
//! left out. Imports warn of them, and labels that reach them are null.

use std::cmp::Reverse;
use std::ops::Range;

use super::{Span, TimeRange, Timestamp};

/// A time of this length without events is treated as missing data. A shorter one is usually a pause, such as a night.
pub const HOLE_MIN: Span = Span::seconds(86_400);
/// The mean gap of fewer events says too little about a source.
pub const EVENTS_FOR_GAP_MIN: u64 = 100;

/// A shorter gap is a hole too if it exceeds the source's regular pause by this much.
const OUTAGE_MIN: Span = Span::seconds(6 * 3600);
/// A pause is regular if it occurs at least this often, and lasts for at least [`REGULAR_PAUSE_MIN`].
const REGULAR_INTERVAL_MAX: Span = Span::seconds(4 * 86_400);
const REGULAR_PAUSE_MIN: Span = Span::seconds(2 * 3600);
/// A natural pause lasts at most this many mean gaps. Random arrivals leave no longer one.
const MEAN_GAPS_MAX: i64 = 20;
/// A pause of this length is natural in any source.
pub const QUIET_MAX: Span = Span::seconds(3600);
/// Events are sparse from this mean gap on. They often come in bursts, with many long pauses in between.
const SPARSE_GAP_MIN: Span = Span::seconds(3600);
/// Among sparse events, a pause is usual if this many others are at least a third as long.
const USUAL_PAUSES_MIN: usize = 10;
const WEEK: Span = Span::seconds(7 * 86_400);

/// The longest natural pause of a source whose events are this far apart on average.
#[must_use]
pub fn longest_pause(mean_gap: Span) -> Span {
    Span(mean_gap.0.saturating_mul(MEAN_GAPS_MAX)).max(QUIET_MAX)
}

#[derive(Clone, Debug)]
pub struct HoleFinder {
    length_min: Span,
    times: TimeRange,
    events: u64,
    /// Each gap that may be a hole or a regular pause, in ascending order.
    long_gaps: Vec<Range<Timestamp>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundHoles {
    /// The longest comes first. Each begins and ends with the time of an event.
    pub holes: Vec<Range<Timestamp>>,
    /// The mean of all other gaps, or `None` if there are none.
    pub mean_gap: Option<Span>,
    pub times: TimeRange,
    pub events: u64,
}

impl HoleFinder {
    /// A gap that is shorter than `length_min` is a hole only if it is much longer than the regular pauses.
    #[must_use]
    pub fn new(length_min: Span) -> Self {
        Self { length_min, times: TimeRange::default(), events: 0, long_gaps: Vec::new() }
    }

    /// Adds an event time. Times must be added in ascending order.
    pub fn add(&mut self, time: Timestamp) {
        self.add_run(TimeRange::at(time), 1);
    }

    /// Like [`Self::add`], for several events without a hole between them.
    pub fn add_run(&mut self, run: TimeRange, events: u64) {
        let noted_min = self.length_min.min(REGULAR_PAUSE_MIN);
        if self.events > 0 && run.oldest - self.times.newest >= noted_min {
            self.long_gaps.push(self.times.newest..run.oldest);
        }
        self.times.extend(run);
        self.events += events;
    }

    #[must_use]
    pub fn finish(self) -> FoundHoles {
        let mut gaps = self.events.saturating_sub(1) as i64;
        let mut total = self.times.newest - self.times.oldest;
        let is_sparse = gaps > 0 && total.0 / gaps >= SPARSE_GAP_MIN.0;
        let mut longest_first = self.long_gaps.clone();
        longest_first.sort_by_key(|gap| Reverse(length(gap)));

        // A hole does not count towards the mean, so that a very long one cannot hide the others.
        let mut holes = Vec::new();
        for gap in &longest_first {
            let others = Span(total.0 - length(gap).0);
            if gaps < 2 || length(gap) <= longest_pause(Span(others.0 / (gaps - 1))) {
                break;
            }

            let regular_pause = longest_first.get((others.0 / REGULAR_INTERVAL_MAX.0) as usize).map_or(Span(0), length);
            let is_long = length(gap) >= self.length_min || length(gap).0 - regular_pause.0 >= OUTAGE_MIN.0;
            let similar = longest_first.partition_point(|other| length(other).0 >= length(gap).0 / 3);
            let is_usual = (is_sparse && similar > USUAL_PAUSES_MIN) || self.recurs_weekly(gap);
            if is_long && !is_usual {
                holes.push(gap.clone());
                total = others;
                gaps -= 1;
            }
        }
        let mean_gap = (gaps > 0).then(|| Span(total.0 / gaps));
        FoundHoles { holes, mean_gap, times: self.times, events: self.events }
    }

    /// Whether the two nearest weeks on one side or on both are quiet at the time of this gap, as on a weekend. One week
    /// suffices if the events do not reach the other.
    fn recurs_weekly(&self, gap: &Range<Timestamp>) -> bool {
        let [two_before, before, after, two_after] = [-2, -1, 1, 2].map(|weeks| {
            let shift = Span(WEEK.0 * weeks);
            self.is_quiet(&(gap.start + shift..gap.end + shift))
        });
        let is_weekly = match (before, after) {
            (Some(true), Some(true)) => true,
            (Some(true), None) => two_before != Some(false),
            (None, Some(true)) => two_after != Some(false),
            _ => [[two_before, before], [after, two_after]].contains(&[Some(true); 2]),
        };
        is_weekly && length(gap) < WEEK
    }

    /// Whether one gap covers most of the period. `None` if the period is not among the events, or in a gap of weeks.
    fn is_quiet(&self, period: &Range<Timestamp>) -> Option<bool> {
        let first = self.long_gaps.partition_point(|gap| gap.end <= period.start);
        let mut overlapping = self.long_gaps[first..].iter().take_while(|gap| gap.start < period.end);
        let overlap = |gap: &Range<Timestamp>| gap.end.min(period.end) - gap.start.max(period.start);
        match overlapping.find(|gap| overlap(gap).0 >= length(period).0 / 5 * 4) {
            Some(covering) => (length(covering) < WEEK).then_some(true),
            None => (self.times.contains(period.start) && self.times.contains(period.end)).then_some(false),
        }
    }
}

fn length(gap: &Range<Timestamp>) -> Span {
    gap.end - gap.start
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000_000;

    fn found(hours: impl IntoIterator<Item = i64>) -> FoundHoles {
        let mut finder = HoleFinder::new(HOLE_MIN);
        hours.into_iter().for_each(|hour| finder.add(Timestamp(hour * HOUR)));
        finder.finish()
    }

    fn holes(hours: impl IntoIterator<Item = i64>) -> Vec<[i64; 2]> {
        found(hours).holes.iter().map(|hole| [hole.start.0 / HOUR, hole.end.0 / HOUR]).collect()
    }

    /// A hundred events in each hour of these days.
    fn busy(days: impl IntoIterator<Item = i64>) -> impl Iterator<Item = i64> {
        days.into_iter().flat_map(|day| (0..2400).map(move |at| day * 24 + at / 100))
    }

    #[test]
    fn only_a_long_and_unusual_gap_is_a_hole() {
        assert!(holes([]).is_empty());
        assert!(holes([0, 9_000]).is_empty());
        assert!(holes((0..100).map(|day| day * 24 * 7)).is_empty());
        assert!(holes((0..30).chain(52..90)).is_empty());
        assert_eq!(holes((0..24).chain(48..72)), [[23, 48]]);
        assert_eq!(holes((0..20).chain(50..80).map(|day| day * 24)), [[19 * 24, 50 * 24]]);
    }

    #[test]
    fn one_very_old_event_hides_no_hole() {
        let hours = || [-400_000].into_iter().chain(0..100).chain(150..250);
        assert_eq!(holes(hours()), [[-400_000, 0], [99, 150]]);
        assert_eq!(found(hours()).mean_gap, Some(Span(HOUR)));
    }

    #[test]
    fn usual_pauses_between_sparse_bursts_are_no_holes() {
        let bursts =
            |numbers: Vec<i64>| holes(numbers.into_iter().flat_map(|it| (0..40).map(move |at| it * 200 + at / 10)));
        assert!(bursts((0..50).collect()).is_empty());
        assert_eq!(bursts((0..25).chain(30..55).collect()).len(), 1);
        assert_eq!(holes(busy((0..30).map(|day| day * 2))).len(), 29);
    }

    #[test]
    fn outage_of_hours_is_a_hole_if_it_exceeds_the_regular_pause() {
        let without = |is_quiet: fn(i64) -> bool| holes(busy(0..30).filter(move |hour| !is_quiet(*hour)));
        assert_eq!(without(|hour| (100..105).contains(&hour)), [[99, 105]]);
        assert!(without(|hour| (100..104).contains(&hour)).is_empty());
        assert!(without(|hour| (100..106).contains(&hour) || hour % 24 < 5).is_empty());
        assert_eq!(without(|hour| (100..107).contains(&hour) || hour % 24 < 5), [[95, 107]]);
    }

    #[test]
    fn weekends_are_no_holes() {
        let without = |missing: &[i64]| holes(busy((0..42).filter(|day| day % 7 < 5 && !missing.contains(day))));
        assert!(without(&[]).is_empty());
        assert!(holes(busy((0..19).filter(|day| day % 7 < 5))).is_empty());
        assert_eq!(without(&[14]), [[12 * 24 - 1, 15 * 24]]);
        assert_eq!(without(&[16]), [[16 * 24 - 1, 17 * 24]]);
        assert_eq!(without(&[14, 15, 16, 17]), [[12 * 24 - 1, 18 * 24]]);
    }
}
