//! Finds *dips*: periods in which a source has far fewer events than both before and after them. A few stray events
//! hide an outage from the search for holes, but not from this one.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_actors::training::EventTimeline;
use featuregrid_protocol::time::{Span, Timestamp};

const DAY: Span = Span::seconds(86_400);
const WEEK: Span = Span::seconds(7 * 86_400);
/// The lengths of the periods that are compared. A sparse source has enough events only in long ones.
const PERIODS: [Span; 3] = [Span::seconds(6 * 3600), DAY, WEEK];
/// A period is compared with up to this many on each side.
const NEIGHBOURS: i64 = 3;
/// A dip has less than one in this many of the usual events.
const DIP_FACTOR: u64 = 5;
/// If fewer events are usual, chance alone can cause a dip.
const USUAL_EVENTS_MIN: u64 = 25;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RateDip {
    pub(super) period: Range<Timestamp>,
    pub(super) events: u64,
    pub(super) usual_events: u64,
}

pub(super) fn find(times: &EventTimeline) -> Vec<RateDip> {
    PERIODS.into_iter().flat_map(|length| PeriodCounts::new(times, length).dips()).collect()
}

struct PeriodCounts {
    length: Span,
    /// By the number of the period since 1970. Periods without events are absent, and left to the search for holes.
    events: BTreeMap<i64, u64>,
}

impl PeriodCounts {
    fn new(times: &EventTimeline, length: Span) -> Self {
        let mut events = BTreeMap::new();
        for (run, count) in times.runs() {
            *events.entry(run.oldest.0.div_euclid(length.0)).or_default() += count;
        }
        Self { length, events }
    }

    fn dips(&self) -> Vec<RateDip> {
        let dip = |(&number, &events): (&i64, &u64)| {
            let usual_events = self.usual_events(number, -1)?.min(self.usual_events(number, 1)?);
            let start = Timestamp(number * self.length.0);
            let is_dip = usual_events >= USUAL_EVENTS_MIN && events * DIP_FACTOR < usual_events;
            is_dip.then(|| RateDip { period: start..start + self.length, events, usual_events })
        };
        self.events.iter().filter_map(dip).collect()
    }

    /// The median of the same period in the next weeks in `direction`, or in the next days if the events end sooner.
    fn usual_events(&self, number: i64, direction: i64) -> Option<u64> {
        let known = *self.events.first_key_value()?.0..=*self.events.last_key_value()?.0;
        [WEEK, DAY].into_iter().filter(|distance| *distance >= self.length).find_map(|distance| {
            let step = direction * distance.0 / self.length.0;
            let neighbours = (1..=NEIGHBOURS).map(|count| number + count * step).filter(|other| known.contains(other));
            let mut counts = Vec::from_iter(neighbours.map(|other| self.events.get(&other).copied().unwrap_or(0)));
            counts.sort_unstable();
            counts.get(counts.len() / 2).copied()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first days of the dips of a source with this many evenly spaced events on each day.
    fn dips(days: i64, events_on: impl Fn(i64) -> i64) -> Vec<i64> {
        let mut times = EventTimeline::default();
        for day in 0..days {
            let count = events_on(day);
            (0..count).for_each(|number| times.add(Timestamp(day * DAY.0 + number * DAY.0 / count), 0));
        }
        let mut days = Vec::from_iter(find(&times).iter().map(|dip| dip.period.start.0 / DAY.0));
        days.sort_unstable();
        days.dedup();
        days
    }

    #[test]
    fn days_with_stray_events_are_dips() {
        assert_eq!(dips(42, |day| if (17..19).contains(&day) { 12 } else { 200 }), [17, 18]);
        assert_eq!(dips(5, |day| if day == 2 { 12 } else { 200 }), [2]);
    }

    #[test]
    fn sparse_source_has_dips_of_weeks() {
        assert_eq!(dips(70, |day| if (28..35).contains(&day) { 1 } else { 8 }), [28]);
        assert!(dips(70, |day| if day == 30 { 1 } else { 8 }).is_empty());
    }

    #[test]
    fn weekends_trends_and_peaks_are_no_dips() {
        assert!(dips(42, |day| if day % 7 < 5 { 200 } else { 12 }).is_empty());
        assert!(dips(42, |day| 1 + day * day).is_empty());
        assert!(dips(42, |day| 1 + 20 * day.min(41 - day)).is_empty());
        assert!(dips(42, |day| if day == 20 { 2000 } else { 100 }).is_empty());
    }
}
