//! Finds periods in which the events of a label may be incomplete, although the evidence is too weak to withhold the
//! label. For example, a few stray events hide an outage from the search for holes, but not from the search for dips.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use featuregrid_actors::training::EventTimeline;
use featuregrid_protocol::time::holes::{HOLE_MIN, longest_pause};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};

const DAY: Span = Span::seconds(86_400);
const WEEK: Span = Span::seconds(7 * 86_400);
/// The lengths of the periods that are compared. A sparse source has enough events only in long ones.
const PERIODS: [Span; 3] = [Span::seconds(6 * 3600), DAY, WEEK];
/// A period is compared with up to this many on each side.
const NEIGHBOURS: i64 = 3;
/// A dip has less than one in this many of the usual events.
const DIP_FACTOR: u64 = 5;
/// If fewer events are usual, chance alone can cause a dip. It is much less likely to leave no event at all.
const USUAL_EVENTS_MIN: u64 = 25;
const USUAL_EVENTS_FOR_EMPTY_MIN: u64 = 12;
/// A step changes the rate by this factor from one week to the next. Growth and the decay of outcomes are slower.
const STEP_FACTOR: u64 = 10;
/// The periods on either side of a step that are compared. Of the fewest days, half are working days.
const STEP_PERIODS: Range<i64> = 4..8;
/// Random arrivals leave a longest gap of about `ln(events)` mean gaps. One in 400 sources exceeds that by this many.
const EXCESS_MEAN_GAPS: f64 = 6.0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DoubtfulPeriod {
    pub(super) period: Range<Timestamp>,
    pub(super) sign: LossSign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LossSign {
    FewEvents { events: u64, usual_events: u64 },
    NoEvents,
    QuietPartition(u32),
}

impl fmt::Display for DoubtfulPeriod {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sign {
            LossSign::FewEvents { events, usual_events } => write!(out, "{events} instead of about {usual_events}")?,
            LossSign::NoEvents => write!(out, "none")?,
            LossSign::QuietPartition(number) => write!(out, "none in partition {number}")?,
        }
        write!(out, " from {} to {}", self.period.start, self.period.end)
    }
}

/// The periods with suspiciously few of the `counted` events. Their source has events during `source_times`.
pub(super) fn of_events(counted: &EventTimeline, source_times: TimeRange) -> Vec<DoubtfulPeriod> {
    // The timeline cannot count the events of periods that are hardly longer than its buckets.
    let longest_run = counted.runs().map(|(run, _)| run.newest - run.oldest).max().unwrap_or_default();
    let lengths = PERIODS.into_iter().filter(|length| length.0 > longest_run.0);

    let mut doubts = long_gaps(counted, source_times);
    for counts in lengths.map(|length| PeriodCounts::new(counted, length)) {
        doubts.extend(counts.dips());
        if counts.length >= DAY {
            doubts.extend([-1, 1].into_iter().flat_map(|direction| counts.steps_down(direction)));
        }
    }
    doubts
}

/// The times before the first and after the last event of a partition, if the others have events for much longer.
/// `mean_gap` is what to expect between its events.
pub(super) fn of_partition(
    number: u32,
    own_times: TimeRange,
    mean_gap: Span,
    source_times: TimeRange,
) -> impl Iterator<Item = DoubtfulPeriod> {
    let pause = longest_pause(mean_gap).max(HOLE_MIN);
    let edges = [source_times.oldest..own_times.oldest, own_times.newest..source_times.newest];
    let long_edges = edges.into_iter().filter(move |edge| edge.start + pause < edge.end);
    long_edges.map(move |period| DoubtfulPeriod { period, sign: LossSign::QuietPartition(number) })
}

/// The gaps of at least a day that chance does not explain, and that stand out from the pauses of a usual week.
fn long_gaps(counted: &EventTimeline, source_times: TimeRange) -> Vec<DoubtfulPeriod> {
    let runs = counted.runs().map(|(run, _)| run);
    let starts = [source_times.oldest].into_iter().chain(runs.clone().map(|run| run.newest));
    let ends = runs.map(|run| run.oldest).chain([source_times.newest]);
    let mut gaps = Vec::from_iter(starts.zip(ends).map(|(start, end)| start..end));
    let length = |gap: &Range<Timestamp>| (gap.end - gap.start).0;
    gaps.sort_by_key(|gap| std::cmp::Reverse(length(gap)));

    // Weekends and holidays recur, so they are still found at this rank.
    let total = (source_times.newest - source_times.oldest).0;
    let rank = (total / WEEK.0 / 2).min(counted.events() as i64 / 4).max(1) as usize;
    let usual_pause = gaps.get(rank).map_or(0, length);
    let events = counted.events().max(1) as f64;
    let is_unlikely = |gap: i64| gap as f64 > (events.ln() + EXCESS_MEAN_GAPS) * (total - gap) as f64 / events;

    gaps.retain(|gap| length(gap) >= HOLE_MIN.0.max(2 * usual_pause) && is_unlikely(length(gap)));
    gaps.into_iter().map(|period| DoubtfulPeriod { period, sign: LossSign::NoEvents }).collect()
}

struct PeriodCounts {
    length: Span,
    /// By the number of the period since 1970. Periods without events are absent.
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

    /// `None` before the first event and after the last one.
    fn count(&self, number: i64) -> Option<u64> {
        let known = *self.events.first_key_value()?.0..=*self.events.last_key_value()?.0;
        known.contains(&number).then(|| self.events.get(&number).copied().unwrap_or(0))
    }

    /// The periods with far fewer events than are usual both before and after them.
    fn dips(&self) -> Vec<DoubtfulPeriod> {
        // An empty period can only be a dip near others. A few empty hours are left to the search for holes.
        let empty_max = if self.length < DAY { 0 } else { NEIGHBOURS * WEEK.0 / self.length.0 };
        let empty_after = |number: i64| (number + 1..=number + empty_max).take_while(|at| self.count(*at) == Some(0));
        let numbers = self.events.keys().flat_map(|number| [*number].into_iter().chain(empty_after(*number)));

        let dip = |number: i64| {
            let events = self.count(number)?;
            let usual_events = self.usual_events(number, -1)?.min(self.usual_events(number, 1)?);
            let usual_min = if events == 0 { USUAL_EVENTS_FOR_EMPTY_MIN } else { USUAL_EVENTS_MIN };
            let is_dip = usual_events >= usual_min && events * DIP_FACTOR < usual_events;
            is_dip.then(|| self.few_events(number..number + 1, usual_events))
        };
        numbers.filter_map(dip).collect()
    }

    /// The median of the same period in the next weeks in `direction`, or in the next days if the events end sooner.
    fn usual_events(&self, number: i64, direction: i64) -> Option<u64> {
        [WEEK, DAY].into_iter().filter(|distance| *distance >= self.length).find_map(|distance| {
            let step = direction * distance.0 / self.length.0;
            median((1..=NEIGHBOURS).filter_map(|count| self.count(number + count * step)).collect())
        })
    }

    /// Finds where the rate suddenly falls, when walking in `direction`. Each result lasts until the rate recovers.
    fn steps_down(&self, direction: i64) -> Vec<DoubtfulPeriod> {
        let level = |first: i64, direction: i64| {
            let counts = Vec::from_iter((0..STEP_PERIODS.end - 1).map_while(|at| self.count(first + at * direction)));
            if STEP_PERIODS.contains(&(counts.len() as i64)) { median(counts) } else { None }
        };
        let step_after = |(&number, &events): (&i64, &u64)| {
            let (high, low) = (level(number, -direction)?, level(number + direction, direction)?);
            let is_low = |events: u64| events * DIP_FACTOR < high;
            if high < USUAL_EVENTS_MIN || low * STEP_FACTOR >= high || is_low(events) {
                return None;
            }

            let first = number + direction;
            self.count(first).filter(|events| is_low(*events))?;
            let (recovery, edge) = if direction < 0 {
                (
                    self.events.range(..=first).rev().find(|(_, events)| !is_low(**events)),
                    self.events.first_key_value()?,
                )
            } else {
                (self.events.range(first..).find(|(_, events)| !is_low(**events)), self.events.last_key_value()?)
            };
            let last = recovery.map_or(*edge.0, |(number, _)| number - direction);
            Some(self.few_events(first.min(last)..first.max(last) + 1, high))
        };
        self.events.iter().filter_map(step_after).collect()
    }

    fn few_events(&self, numbers: Range<i64>, usual_per_period: u64) -> DoubtfulPeriod {
        let events = self.events.range(numbers.clone()).map(|(_, events)| events).sum();
        let usual_events = usual_per_period * (numbers.end - numbers.start) as u64;
        let period = Timestamp(numbers.start * self.length.0)..Timestamp(numbers.end * self.length.0);
        DoubtfulPeriod { period, sign: LossSign::FewEvents { events, usual_events } }
    }
}

fn median(mut counts: Vec<u64>) -> Option<u64> {
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64) -> Timestamp {
        Timestamp(number * DAY.0)
    }

    /// The days that lie wholly in doubt, if a source has this many evenly spaced events on each day.
    fn doubtful_days(days: i64, events_on: impl Fn(i64) -> i64) -> Vec<i64> {
        let mut times = EventTimeline::default();
        for number in 0..days {
            let count = events_on(number);
            (0..count).for_each(|event| times.add(day(number) + Span(event * DAY.0 / count), 0));
        }
        let doubts = of_events(&times, TimeRange { oldest: day(0), newest: day(days) });
        let covers = |doubt: &DoubtfulPeriod, at: i64| doubt.period.start <= day(at) && day(at + 1) <= doubt.period.end;
        (0..days).filter(|number| doubts.iter().any(|doubt| covers(doubt, *number))).collect()
    }

    #[track_caller]
    fn assert_outage_is_found(days: i64, outage: Range<i64>, usual: i64, stray: i64) {
        let found = doubtful_days(days, |day| if outage.contains(&day) { stray } else { usual });
        assert_eq!(found, Vec::from_iter(outage));
    }

    #[test]
    fn days_with_stray_events_are_in_doubt() {
        assert_outage_is_found(42, 17..19, 200, 12);
        assert_outage_is_found(5, 2..3, 200, 12);
    }

    #[test]
    fn long_outage_with_stray_events_is_in_doubt_also_at_either_end() {
        assert_outage_is_found(91, 28..63, 60, 2);
        assert_outage_is_found(91, 0..14, 60, 2);
        assert_outage_is_found(42, 35..42, 600, 6);
    }

    #[test]
    fn sparse_source_has_dips_of_weeks_and_long_gaps() {
        assert_outage_is_found(70, 28..35, 8, 1);
        assert_outage_is_found(90, 40..43, 5, 0);
        assert!(doubtful_days(70, |day| if day == 30 { 1 } else { 8 }).is_empty());
    }

    #[test]
    fn counted_events_may_end_before_their_source() {
        assert_outage_is_found(60, 50..60, 10, 0);
    }

    #[test]
    fn lost_working_day_is_in_doubt() {
        assert_eq!(doubtful_days(89, |day| if day % 7 < 5 && day != 44 { 20 } else { 0 }), [44]);
    }

    #[test]
    fn weekends_trends_and_peaks_are_not_in_doubt() {
        assert!(doubtful_days(42, |day| if day % 7 < 5 { 200 } else { 12 }).is_empty());
        assert!(doubtful_days(42, |day| if day % 7 < 5 { 200 } else { 0 }).is_empty());
        assert!(doubtful_days(42, |day| 1 + day * day).is_empty());
        assert!(doubtful_days(42, |day| 1 + 20 * day.min(41 - day)).is_empty());
        assert!(doubtful_days(42, |day| if day == 20 { 2000 } else { 100 }).is_empty());
    }

    #[test]
    fn partition_is_in_doubt_long_before_and_after_its_events() {
        let source_times = TimeRange { oldest: day(0), newest: day(30) };
        let periods = |oldest, newest, mean_gap| {
            let own_times = TimeRange { oldest: day(oldest), newest: day(newest) };
            Vec::from_iter(of_partition(1, own_times, mean_gap, source_times).map(|doubt| doubt.period))
        };
        assert_eq!(periods(5, 22, Span::seconds(60)), [day(0)..day(5), day(22)..day(30)]);
        assert!(periods(1, 29, Span::seconds(60)).is_empty());
        assert!(periods(5, 22, DAY).is_empty());
    }
}
