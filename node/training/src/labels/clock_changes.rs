//! Finds out whether daylight saving time has moved the hours of a source between two days. The time zone of its users
//! is unknown, so this compares the patterns of the two days, such as their opening hours.

use std::ops::Range;

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

const HOUR: Span = Span::seconds(3600);
pub(super) const CLOCK_CHANGES: [Span; 3] = [Span(-HOUR.0), Span(0), HOUR];
/// A pattern has the events of this many consecutive hours.
const PATTERN_HOURS: usize = 24;
/// The ends of a gap get different changes only if a common one has more than twice their distance, plus this allowance
/// for chance.
const DISTANCE_BY_CHANCE: f64 = 10.0;
/// Both ends of a shorter gap always get the same change. Otherwise a change just beside it would take an hour from it.
const NIGHT_WITH_CHANGE_MIN: Span = Span::seconds(4 * 3600);

/// The patterns of the day before a gap and of the day after it. The clock may have changed in between.
pub(super) struct GapSurroundings<'a> {
    before: HourlyPattern<'a>,
    after: HourlyPattern<'a>,
    length: Span,
}

impl<'a> GapSurroundings<'a> {
    pub(super) fn new(times: &'a LabelTimeline, gap: &Range<Timestamp>) -> Self {
        let before = HourlyPattern::new(times, gap.start - Span(PATTERN_HOURS as i64 * HOUR.0));
        Self { before, after: HourlyPattern::new(times, gap.end), length: gap.end - gap.start }
    }

    /// The most likely change of the clock between the gap and the time `shift` later, at its start and at its end.
    pub(super) fn likely_changes(&self, shift: Span) -> [Span; 2] {
        let at_start = self.before.distances(shift);
        let at_end = self.after.distances(shift);
        let common = closest(std::array::from_fn(|change| at_start[change] + at_end[change]));
        if self.length < NIGHT_WITH_CHANGE_MIN {
            return [CLOCK_CHANGES[common]; 2];
        }
        [at_start, at_end].map(|distances| {
            let own = closest(distances);
            let is_common_likely = distances[common] <= 2.0 * distances[own] + DISTANCE_BY_CHANCE;
            CLOCK_CHANGES[if is_common_likely { common } else { own }]
        })
    }
}

/// The index of the smallest distance. Among equal ones, it is that of an unchanged clock.
fn closest(distances: [f64; CLOCK_CHANGES.len()]) -> usize {
    [0, 2].into_iter().fold(1, |best, change| if distances[change] < distances[best] { change } else { best })
}

struct HourlyPattern<'a> {
    times: &'a LabelTimeline,
    start: Timestamp,
    events: [u64; PATTERN_HOURS],
}

impl<'a> HourlyPattern<'a> {
    fn new(times: &'a LabelTimeline, start: Timestamp) -> Self {
        Self { times, start, events: hourly_events(times, start) }
    }

    /// How much the pattern `shift` later differs, after each of the [`CLOCK_CHANGES`].
    fn distances(&self, shift: Span) -> [f64; CLOCK_CHANGES.len()] {
        let other: [u64; PATTERN_HOURS + 2] = hourly_events(self.times, self.start + shift - HOUR);
        std::array::from_fn(|change| distance(&self.events, &other[change..]))
    }
}

fn hourly_events<const HOURS: usize>(times: &LabelTimeline, start: Timestamp) -> [u64; HOURS] {
    let time = |hour: usize| start + Span(hour as i64 * HOUR.0);
    std::array::from_fn(|hour| times.events_within(&(time(hour)..time(hour + 1))))
}

/// The chi-squared distance, to which chance adds about 1 for each hour with events.
fn distance(one: &[u64], other: &[u64]) -> f64 {
    one.iter().zip(other).map(|(one, other)| (one.abs_diff(*other) as f64).powi(2) / (one + other).max(1) as f64).sum()
}
