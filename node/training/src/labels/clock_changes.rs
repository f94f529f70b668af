//! Finds out whether daylight saving time has moved the hours of a source between two days. The time zone of its users
//! is unknown, so this compares the patterns of the two days, such as their opening hours.

use std::ops::Range;

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

const HOUR: Span = Span::seconds(3600);
pub(super) const CLOCK_CHANGES: [Span; 3] = [Span(-HOUR.0), Span(0), HOUR];
/// A pattern has the events of this many consecutive hours.
const PATTERN_HOURS: usize = 24;
/// A change is possible if its distance is at most twice that of the best one, plus this allowance for chance.
const DISTANCE_BY_CHANCE: f64 = 10.0;

/// The patterns of the day before a gap and of the day after it. The clock may have changed in between.
pub(super) struct GapSurroundings<'a> {
    before: HourlyPattern<'a>,
    after: HourlyPattern<'a>,
}

impl<'a> GapSurroundings<'a> {
    pub(super) fn new(times: &'a LabelTimeline, gap: &Range<Timestamp>) -> Self {
        let before = HourlyPattern::new(times, gap.start - Span(PATTERN_HOURS as i64 * HOUR.0));
        Self { before, after: HourlyPattern::new(times, gap.end) }
    }

    /// The changes of the clock that are possible between the gap and the time `shift` later. Each has one change for the
    /// start of the gap and one for its end, which differ only if no single change fits both.
    pub(super) fn possible_changes(&self, shift: Span) -> Vec<[Span; 2]> {
        let at_start = self.before.possible_changes(shift);
        let at_end = self.after.possible_changes(shift);
        let mut pairs = Vec::from_iter(at_start.iter().flat_map(|start| at_end.iter().map(|end| [*start, *end])));
        if pairs.iter().any(|[start, end]| start == end) {
            pairs.retain(|[start, end]| start == end);
        }
        pairs
    }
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

    /// Never empty.
    fn possible_changes(&self, shift: Span) -> Vec<Span> {
        let other: [u64; PATTERN_HOURS + 2] = hourly_events(self.times, self.start + shift - HOUR);
        let distances = Vec::from_iter(other.windows(PATTERN_HOURS).map(|hours| distance(&self.events, hours)));
        let best = distances.iter().copied().fold(f64::INFINITY, f64::min);
        let changes = CLOCK_CHANGES.into_iter().zip(distances);
        changes.filter(|(_, distance)| *distance <= 2.0 * best + DISTANCE_BY_CHANCE).map(|(change, _)| change).collect()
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
