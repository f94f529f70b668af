//! Finds days that begin late or end early. A change of the clock moves a day without shortening it, so this also finds
//! a lost hour that looks like such a change. It cannot tell at which end of the day that hour is missing.

use std::ops::{Range, RangeInclusive};

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

use super::usual_events::{NEIGHBOURS, WEEK, WEEKS_OF_HALF_A_YEAR, median};

/// A gap of this length ends a day.
const NIGHT_MIN: Span = Span::seconds(2 * 3600);
/// Opening hours may vary by less than this. A longer loss is found as a gap, whatever the clock has done.
const SHORTFALLS: RangeInclusive<Span> = Span::seconds(45 * 60)..=Span::seconds(170 * 60);
/// The number of ways in which a shortfall is divided between the two ends of a day, less one.
const DIVISIONS: i64 = 4;

/// How much shorter a day is than a usual one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct DayShortfall {
    events: u64,
    length: Span,
}

/// The times at both ends of each day that lacks at least `events_min` events there. `gaps` are in order of time.
pub(super) fn edges_of_short_days(
    times: &LabelTimeline,
    gaps: impl Iterator<Item = Range<Timestamp>>,
    events_min: u64,
) -> Vec<Range<Timestamp>> {
    let nights = Vec::from_iter(gaps.filter(|gap| gap.start + NIGHT_MIN <= gap.end));
    let days = Vec::from_iter(nights.array_windows().map(|[before, after]| before.end..after.start));
    let mut edges = Vec::new();
    for day in &days {
        let usual = usual_shortfall(times, &days, day);
        if let Some(DayShortfall { length, .. }) = usual.filter(|it| it.events >= events_min) {
            edges.extend([day.start - length..day.start, day.end..day.end + length]);
        }
    }
    edges
}

/// Like a gap, a day is compared with its neighbours on both sides, and with the surrounding year in case they are short
/// too.
fn usual_shortfall(times: &LabelTimeline, days: &[Range<Timestamp>], day: &Range<Timestamp>) -> Option<DayShortfall> {
    let length = day.end - day.start;
    let known = days.first()?.start..days.last()?.end;
    let in_week = |weeks: i64| {
        let middle = day.start + Span(length.0 / 2 + weeks * WEEK.0);
        let other = days.get(days.partition_point(|other| other.end < middle)).filter(|other| other.start <= middle);
        known.contains(&middle).then(|| other.map(|other| shortfall(times, other, length)).unwrap_or_default())
    };

    let of_side = |direction: i64| median((1..=NEIGHBOURS).filter_map(|weeks| in_week(direction * weeks)));
    let of_neighbours = [-1, 1].into_iter().filter_map(of_side).min();
    let of_year = Vec::from_iter((1..=WEEKS_OF_HALF_A_YEAR).flat_map(|weeks| [-weeks, weeks]).filter_map(in_week));
    if of_year.len() < NEIGHBOURS as usize {
        return of_neighbours;
    }
    of_neighbours.max(median(of_year.into_iter()))
}

/// The fewest events that the `usual` day loses if it is cut to this length.
fn shortfall(times: &LabelTimeline, usual: &Range<Timestamp>, length: Span) -> DayShortfall {
    let missing = Span((usual.end - usual.start).0 - length.0);
    if !SHORTFALLS.contains(&missing) {
        return DayShortfall::default();
    }
    let lost_events = (0..=DIVISIONS).map(|part| {
        let start = usual.start + Span(missing.0 * part / DIVISIONS);
        times.events_within(&(usual.start..start)) + times.events_within(&(start + length..usual.end))
    });
    DayShortfall { events: lost_events.min().unwrap_or(0), length: missing }
}
