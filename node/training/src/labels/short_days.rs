//! Finds days that begin late or end early. A change of the clock moves a day without shortening it, so this also finds
//! a lost hour that looks like such a change. It cannot tell at which end of the day that hour is missing.

use std::ops::{Range, RangeInclusive};

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

use super::usual_events::{NEIGHBOURS, WEEK, median};

/// A gap of this length ends a day.
const NIGHT_MIN: Span = Span::seconds(2 * 3600);
/// Opening hours may vary by less than this. A longer loss is found as a gap, whatever the clock has done.
const SHORTFALLS: RangeInclusive<Span> = Span::seconds(45 * 60)..=Span::seconds(150 * 60);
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
        let of_sides = [-1, 1].into_iter().filter_map(|direction| usual_shortfall(times, &days, day, direction));
        if let Some(DayShortfall { length, .. }) = of_sides.min().filter(|it| it.events >= events_min) {
            edges.extend([day.start - length..day.start, day.end..day.end + length]);
        }
    }
    edges
}

/// The median among the same days of the next weeks in `direction`. `None` if there are no such weeks.
fn usual_shortfall(
    times: &LabelTimeline,
    days: &[Range<Timestamp>],
    day: &Range<Timestamp>,
    direction: i64,
) -> Option<DayShortfall> {
    let length = day.end - day.start;
    let middles = (1..=NEIGHBOURS).map(|weeks| day.start + Span(length.0 / 2 + direction * weeks * WEEK.0));
    let known = days.first()?.start..days.last()?.end;
    median(middles.filter(|middle| known.contains(middle)).map(|middle| {
        let other = days.get(days.partition_point(|other| other.end < middle)).filter(|other| other.start <= middle);
        other.map_or_else(DayShortfall::default, |other| shortfall(times, other, length))
    }))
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
