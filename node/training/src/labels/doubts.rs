//! Finds periods in which the events of a label may be incomplete, although the evidence is too weak to withhold the
//! label. For example, a few stray events hide an outage from the search for holes, but not from the search for dips.

#[cfg(test)]
mod random_losses;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use featuregrid_actors::training::LabelTimeline;
use featuregrid_protocol::time::holes::{HOLE_MIN, QUIET_MAX, longest_pause};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};

use super::periods::PeriodSet;
use super::short_days::edges_of_short_days;
use super::usual_events::{DAY, NEIGHBOURS, SameHours, WEEK, is_usually_quiet, median};

/// The lengths of the periods that are compared. A sparse source has enough events only in long ones.
const PERIODS: [Span; 3] = [Span::seconds(6 * 3600), DAY, WEEK];
/// A dip has less than one in this many of the usual events.
const DIP_FACTOR: u64 = 5;
/// If fewer events are usual, chance alone can cause a dip. It is much less likely to leave no event at all.
const USUAL_EVENTS_MIN: u64 = 25;
/// Random arrivals leave an empty day between such neighbours at most once in 20 years, whatever their rate.
const USUAL_EVENTS_FOR_EMPTY_MIN: u64 = 8;
/// A fall lasts longer than a dip, and so needs only this factor if it shows from one day to the next.
const FALL_FACTOR: u64 = 3;
/// A fall is sudden if one of this many periods before it was normal. That reaches across a weekend, or across the
/// week in which it begins.
const FALL_DAYS_MAX: i64 = 4;
const FALL_WEEKS_MAX: i64 = 2;
/// Bounds the work for an event with an absurd time.
const LOW_PERIODS_MAX: usize = 4000;
/// Random arrivals leave a longest gap of about `ln(events)` mean gaps. One in 400 sources exceeds that by this many.
const EXCESS_MEAN_GAPS: f64 = 6.0;
/// A gap is in doubt only if this many events lie within its own length of it.
const NEAR_EVENTS_MIN: u64 = 8;
/// The estimate of the events that are usual during a short gap is low, and varies by chance. It reaches this in half of
/// the cases if they are about 18, and practically always if they are 35.
const SHORT_GAP_EVENTS_MIN: u64 = 15;
/// At the mean rate of a whole day, that is this many for a source that is busy for a third of the day.
const EVENTS_AT_DAILY_RATE_MIN: f64 = 5.0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DoubtfulPeriod {
    pub(super) period: Range<Timestamp>,
    pub(super) scope: DoubtScope,
    pub(super) sign: LossSign,
}

/// The events of which there are too few.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DoubtScope {
    /// The events that add to the label.
    Counted,
    Source,
    Partition(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LossSign {
    FewEvents { events: u64, usual_events: u64 },
    NoEvents,
    ShortDay,
}

impl DoubtfulPeriod {
    fn without_events(period: Range<Timestamp>) -> Self {
        Self { period, scope: DoubtScope::Counted, sign: LossSign::NoEvents }
    }
}

impl fmt::Display for DoubtfulPeriod {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sign {
            LossSign::FewEvents { events, usual_events } => write!(out, "{events} instead of about {usual_events}")?,
            LossSign::NoEvents => write!(out, "none")?,
            LossSign::ShortDay => write!(out, "none next to an unusually short day")?,
        }
        match self.scope {
            DoubtScope::Counted => {}
            DoubtScope::Source => write!(out, " in the whole source")?,
            DoubtScope::Partition(number) => write!(out, " in partition {number}")?,
        }
        write!(out, " from {} to {}", self.period.start, self.period.end)
    }
}

/// The periods with suspiciously few of the `counted` events. Their source has events during `source_times`, and
/// counts as complete until `end`.
pub(super) fn of_events(counted: &LabelTimeline, source_times: TimeRange, end: Timestamp) -> Vec<DoubtfulPeriod> {
    let mut doubts = long_gaps(counted, source_times);
    doubts.extend(short_gaps(counted, source_times));
    if end > source_times.newest {
        doubts.extend(of_short_gap(counted, counted.times().newest..end));
    }
    for counts in PeriodCounts::of_all_lengths(counted) {
        doubts.extend(counts.dips());
        doubts.extend(counts.falls());
    }
    doubts
}

/// Like [`of_events`], for all events of the source. They show an outage that is too short to show among the few events
/// of a rare label.
pub(super) fn of_source(times: &LabelTimeline, end: Timestamp) -> impl Iterator<Item = DoubtfulPeriod> {
    let doubts = of_events(times, times.times(), end);
    doubts.into_iter().map(|doubt| DoubtfulPeriod { scope: DoubtScope::Source, ..doubt })
}

/// The falls and short gaps of one partition, and the times before its first and after its last event if the topic has
/// events for much longer. `mean_gap` is what to expect between its events.
pub(super) fn of_partition(
    number: u32,
    times: &LabelTimeline,
    mean_gap: Span,
    topic_times: TimeRange,
) -> impl Iterator<Item = DoubtfulPeriod> {
    let pause = longest_pause(mean_gap).max(HOLE_MIN);
    let own_times = times.times();
    let edges = [topic_times.oldest..own_times.oldest, own_times.newest..topic_times.newest];
    let long_edges = edges.into_iter().filter(move |edge| edge.start + pause < edge.end);
    let falls = PeriodCounts::of_all_lengths(times).flat_map(|counts| counts.falls());
    let doubts = long_edges.map(DoubtfulPeriod::without_events).chain(falls).chain(short_gaps(times, topic_times));
    doubts.map(move |doubt| DoubtfulPeriod { scope: DoubtScope::Partition(number), ..doubt })
}

/// The times of all events, and then those of each part if gaps of a week or more divide them. A search in such a part
/// does not take the empty weeks beside it for the usual rate, as it would after a stray event with a wrong year.
pub(super) fn eras(times: &LabelTimeline) -> Vec<TimeRange> {
    let all = times.times();
    let mut eras = vec![all];
    let mut oldest = all.oldest;
    for gap in gaps_of(times, all).filter(|gap| gap.start + WEEK <= gap.end) {
        eras.push(TimeRange { oldest, newest: gap.start });
        oldest = gap.end;
    }
    if eras.len() > 1 {
        eras.push(TimeRange { oldest, ..all });
    }
    eras.retain(|era| *era == all || era.oldest + DAY <= era.newest);
    eras
}

/// The times without events within `extent`, including those before the first event and after the last one.
fn gaps_of(times: &LabelTimeline, extent: TimeRange) -> impl Iterator<Item = Range<Timestamp>> {
    let runs = times.runs().map(|(run, _)| run);
    let starts = [extent.oldest].into_iter().chain(runs.clone().map(|run| run.newest));
    let ends = runs.map(|run| run.oldest).chain([extent.newest]);
    starts.zip(ends).map(|(start, end)| start..end)
}

/// The gaps of at least a day that chance does not explain, and that stand out from the pauses of a usual week.
fn long_gaps(counted: &LabelTimeline, source_times: TimeRange) -> Vec<DoubtfulPeriod> {
    let mut gaps = Vec::from_iter(gaps_of(counted, source_times));
    let length = |gap: &Range<Timestamp>| (gap.end - gap.start).0;
    gaps.sort_by_key(|gap| std::cmp::Reverse(length(gap)));

    // Weekends and holidays recur, so they are still found at this rank.
    let total = (source_times.newest - source_times.oldest).0;
    let rank = (total / WEEK.0 / 2).min(counted.events() as i64 / 4).max(1) as usize;
    let usual_pause = gaps.get(rank).map_or(0, length);
    let events = counted.events().max(1) as f64;
    let is_unlikely = |gap: i64| gap as f64 > (events.ln() + EXCESS_MEAN_GAPS) * (total - gap) as f64 / events;

    gaps.retain(|gap| length(gap) >= HOLE_MIN.0.max(2 * usual_pause) && is_unlikely(length(gap)));

    // The mean gap says little about the quiet start of a growing source.
    gaps.retain(|gap| {
        let reach = gap.end - gap.start;
        counted.events_during(&(gap.start - reach..gap.end + reach)) >= NEAR_EVENTS_MIN
    });
    gaps.retain(|gap| !is_usually_quiet(counted, gap));
    gaps.into_iter().map(DoubtfulPeriod::without_events).collect()
}

/// The short gaps next to `silences`, as when one kind of event resumes hours after an outage.
pub(super) fn beside_silences(counted: &LabelTimeline, silences: &[Range<Timestamp>]) -> Vec<DoubtfulPeriod> {
    let silences = PeriodSet::from_iter(silences.iter().cloned());
    let gaps = gaps_of(counted, TimeRange::ALL);
    let with_silence = gaps.filter(|gap| silences.overlaps(gap));
    with_silence.flat_map(|gap| silences.remainders(&gap)).filter_map(|part| of_short_gap(counted, part)).collect()
}

fn short_gaps(times: &LabelTimeline, extent: TimeRange) -> impl Iterator<Item = DoubtfulPeriod> {
    let edges = edges_of_short_days(times, gaps_of(times, times.times()), SHORT_GAP_EVENTS_MIN).into_iter();
    let of_days = edges.map(|period| DoubtfulPeriod { period, scope: DoubtScope::Counted, sign: LossSign::ShortDay });
    gaps_of(times, extent).filter_map(|gap| of_short_gap(times, gap)).chain(of_days)
}

/// Doubts a gap of less than a week at a time that is usually busy.
fn of_short_gap(times: &LabelTimeline, gap: Range<Timestamp>) -> Option<DoubtfulPeriod> {
    let length = gap.end - gap.start;
    if !(QUIET_MAX..WEEK).contains(&length) {
        return None;
    }

    // The later weeks say little about the quiet start of a growing source.
    let days = [gap.start - DAY..gap.start, gap.end..gap.end + DAY];
    let busier_day = days.iter().map(|day| times.events_within(day)).max()?;
    let at_that_rate = busier_day as f64 * length.0 as f64 / DAY.0 as f64;
    if at_that_rate < EVENTS_AT_DAILY_RATE_MIN {
        return None;
    }

    let hours = SameHours::of_gap(times, &gap)?;
    let of_neighbours = Some(hours.of_neighbours()).filter(|events| *events >= SHORT_GAP_EVENTS_MIN);
    // The rough estimate rules out the usual nights, for which the exact one would take too long.
    let of_year = || {
        SameHours::new(times, &gap)?.of_year(SHORT_GAP_EVENTS_MIN / 3)?;
        hours.of_year(SHORT_GAP_EVENTS_MIN)
    };
    let usual_events = of_neighbours.or_else(of_year)?;
    let sign = LossSign::FewEvents { events: 0, usual_events };
    Some(DoubtfulPeriod { period: gap, scope: DoubtScope::Counted, sign })
}

struct PeriodCounts<'a> {
    times: &'a LabelTimeline,
    length: Span,
    /// By the number of the period since 1970. Periods without events are absent.
    events: BTreeMap<i64, u64>,
}

impl<'a> PeriodCounts<'a> {
    fn of_all_lengths(times: &'a LabelTimeline) -> impl Iterator<Item = Self> {
        PERIODS.into_iter().map(|length| Self::new(times, length))
    }

    fn new(times: &'a LabelTimeline, length: Span) -> Self {
        let mut events = BTreeMap::new();
        for (run, count) in times.runs() {
            *events.entry(run.oldest.0.div_euclid(length.0)).or_default() += count;
        }
        Self { times, length, events }
    }

    /// `None` before the first event and after the last one.
    fn count(&self, number: i64) -> Option<u64> {
        let known = *self.events.first_key_value()?.0..=*self.events.last_key_value()?.0;
        known.contains(&number).then(|| self.events.get(&number).copied().unwrap_or(0))
    }

    /// The periods with far fewer events than are usual both before and after them.
    fn dips(&self) -> Vec<DoubtfulPeriod> {
        // An empty period can only be a dip near others.
        let empty_max = NEIGHBOURS * WEEK.0 / self.length.0;
        let empty_after = |number: i64| (number + 1..=number + empty_max).take_while(|at| self.count(*at) == Some(0));
        let numbers = self.events.keys().flat_map(|number| [*number].into_iter().chain(empty_after(*number)));

        let dip = |number: i64| {
            let events = self.count(number)?;
            let usual_events =
                self.dip_among_neighbours(number, events).or_else(|| self.dip_within_year(number, events))?;
            Some(self.few_events(number..number + 1, events, usual_events))
        };
        numbers.filter_map(dip).collect()
    }

    /// The usual events according to the neighbours on both sides, if the `events` of this period fall far short of them.
    fn dip_among_neighbours(&self, number: i64, events: u64) -> Option<u64> {
        let usual_events = self.usual_events(number, -1)?.min(self.usual_events(number, 1)?);
        let usual_min = if events == 0 && self.length >= DAY { USUAL_EVENTS_FOR_EMPTY_MIN } else { USUAL_EVENTS_MIN };
        (usual_events >= usual_min && events * DIP_FACTOR < usual_events).then_some(usual_events)
    }

    /// Like [`Self::dip_among_neighbours`], according to the surrounding year.
    fn dip_within_year(&self, number: i64, events: u64) -> Option<u64> {
        // The first and the last period may just be incomplete.
        self.count(number - 1).and(self.count(number + 1))?;
        let hours = SameHours::new(self.times, &self.period(number..number + 1))?;
        hours.of_year(USUAL_EVENTS_MIN.max(events * DIP_FACTOR + 1))
    }

    /// The median of the same period in the next weeks in `direction`, or in the next days if the events end sooner.
    fn usual_events(&self, number: i64, direction: i64) -> Option<u64> {
        let mut distances = [WEEK, DAY].into_iter().filter(|distance| *distance >= self.length);
        distances.find_map(|distance| self.median_of_neighbours(number, direction, distance))
    }

    fn median_of_neighbours(&self, number: i64, direction: i64, distance: Span) -> Option<u64> {
        let step = direction * distance.0 / self.length.0;
        median((1..=NEIGHBOURS).filter_map(|count| self.count(number + count * step)))
    }

    /// The times from a sudden fall of the rate until it recovers. Walking backward finds those before a sudden rise.
    fn falls(&self) -> Vec<DoubtfulPeriod> {
        let numbers = self.events.keys().filter(|_| self.length >= DAY);
        numbers
            .flat_map(|number| [-1, 1].map(|direction| self.fall_at(number + direction, direction)))
            .flatten()
            .collect()
    }

    fn fall_at(&self, first: i64, direction: i64) -> Option<DoubtfulPeriod> {
        // Periods that usually have few events, such as weekends, show neither a fall nor a recovery.
        let usual = |number| self.median_of_neighbours(number, -direction, WEEK).filter(|it| *it >= USUAL_EVENTS_MIN);
        let is_normal = |number| self.count(number).zip(usual(number)).is_some_and(|(it, usual)| 3 * it >= 2 * usual);
        // Growth changes the rate more within weeks than within days.
        let (periods_max, factor) =
            if self.length == WEEK { (FALL_WEEKS_MAX, DIP_FACTOR) } else { (FALL_DAYS_MAX, FALL_FACTOR) };
        if !(1..=periods_max).any(|back| is_normal(first - back * direction)) {
            return None;
        }

        // Each later week is compared with the weeks before the fall.
        let periods_in_week = WEEK.0 / self.length.0;
        let mut low = Vec::new();
        for passed in (0..).take(LOW_PERIODS_MAX) {
            let number = first + passed * direction;
            let Some(events) = self.count(number) else { break };
            match usual(first + passed % periods_in_week * direction) {
                Some(usual) if events * factor < usual => low.push((number, events, usual)),
                None if passed > 0 => {}
                _ => break,
            }
        }

        // A single period is left to the search for dips. The first and the last one may also just be incomplete.
        let (last, ..) = *low.last().filter(|_| low.len() >= 2)?;
        let events = low.iter().map(|(_, events, _)| events).sum();
        let usual_events = low.iter().map(|(.., usual)| usual).sum();
        Some(self.few_events(first.min(last)..first.max(last) + 1, events, usual_events))
    }

    fn few_events(&self, numbers: Range<i64>, events: u64, usual_events: u64) -> DoubtfulPeriod {
        let sign = LossSign::FewEvents { events, usual_events };
        DoubtfulPeriod { period: self.period(numbers), scope: DoubtScope::Counted, sign }
    }

    fn period(&self, numbers: Range<i64>) -> Range<Timestamp> {
        Timestamp(numbers.start * self.length.0)..Timestamp(numbers.end * self.length.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64) -> Timestamp {
        Timestamp(number * DAY.0)
    }

    /// This many evenly spaced events on each day.
    fn timeline(days: i64, events_on: impl Fn(i64) -> i64) -> LabelTimeline {
        let mut times = LabelTimeline::default();
        for number in 0..days {
            let count = events_on(number);
            (0..count).for_each(|event| times.add(day(number) + Span(event * DAY.0 / count), 0));
        }
        times
    }

    /// The days that lie wholly in doubt.
    fn doubtful_days(days: i64, events_on: impl Fn(i64) -> i64) -> Vec<i64> {
        let doubts = of_events(&timeline(days, events_on), TimeRange { oldest: day(0), newest: day(days) }, day(days));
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
        assert_outage_is_found(126, 42..84, 240, 60);
        assert_outage_is_found(42, 0..2, 240, 12);
        assert_outage_is_found(42, 39..42, 240, 12);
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
    fn outage_that_recurs_for_weeks_is_in_doubt_also_at_the_end() {
        for lost in [[60, 67, 74, 81], [116, 123, 130, 137]] {
            for stray in [0, 20] {
                let usual = |day: i64| if day % 7 < 5 { 200 } else { 0 };
                let found = doubtful_days(142, |day| if lost.contains(&day) { stray } else { usual(day) });
                assert_eq!(Vec::from_iter(found.into_iter().filter(|day| day % 7 < 5)), lost, "{stray} stray events");
            }
        }
    }

    #[test]
    fn empty_day_is_in_doubt_among_days_of_about_twelve_events() {
        let usual = |day: i64| [12, 9, 15, 10, 8][day as usize % 5];
        for lost in 20..40 {
            assert_eq!(doubtful_days(60, |day| if day == lost { 0 } else { usual(day) }), [lost]);
        }
    }

    /// The short gaps of 30 days with an event every three minutes, but none in the hours for which `is_quiet` holds.
    fn short_gap_hours(is_quiet: impl Fn(i64) -> bool) -> Vec<i64> {
        let mut times = LabelTimeline::default();
        for number in (0..30 * 24 * 20).filter(|number| !is_quiet(number / 20)) {
            times.add(Timestamp(0) + Span::seconds(180 * number), 0);
        }
        short_gaps(&times, times.times()).map(|doubt| doubt.period.end.0 / QUIET_MAX.0).collect()
    }

    #[test]
    fn gap_of_hours_is_in_doubt_at_a_busy_time_also_at_either_end() {
        assert_eq!(short_gap_hours(|hour| (300..305).contains(&hour)), [305]);
        assert_eq!(short_gap_hours(|hour| (1..22).contains(&hour) || (707..719).contains(&hour)), [22, 719]);
        assert_eq!(short_gap_hours(|hour| hour % 24 < 8 || (300..303).contains(&hour)), [303]);
    }

    #[test]
    fn outage_of_a_monday_morning_is_in_doubt_with_its_weekend() {
        let is_closed = |hour: i64| !(8..18).contains(&(hour % 24)) || hour / 24 % 7 >= 5;
        assert!(short_gap_hours(is_closed).is_empty());
        assert_eq!(short_gap_hours(|hour| is_closed(hour) || (344..347).contains(&hour)), [347]);
    }

    #[test]
    fn nights_short_weekend_days_and_a_growing_start_have_no_doubtful_gaps() {
        assert!(short_gap_hours(|hour| hour % 24 < 8).is_empty());
        assert!(short_gap_hours(|hour| hour % 24 < 8 || (hour / 24 % 7 == 5 && hour % 24 > 14)).is_empty());
        let growing = timeline(42, |day| 2 + day * day);
        assert_eq!(short_gaps(&growing, growing.times()).count(), 0);
    }

    #[test]
    fn batches_and_a_change_of_the_clock_have_no_doubtful_gaps() {
        let mut batches = LabelTimeline::default();
        (0..30_000).for_each(|number| batches.add(Timestamp(0) + Span::seconds(7200 * (number / 100)), 0));
        assert_eq!(short_gaps(&batches, batches.times()).count(), 0);

        let mut office = LabelTimeline::default();
        for (number, minute) in (0..60).flat_map(|number| (0..480).map(move |minute| (number, minute))) {
            let opening = if number < 30 { 13 } else { 14 };
            office.add(day(number) + Span::seconds(opening * 3600 + minute * 60), 0);
        }
        assert_eq!(short_gaps(&office, office.times()).count(), 0);
    }

    /// The short gaps of a shop with 30 events an hour, whose clock changes before day 14, a Monday.
    fn gaps_of_shop(days: i64, open_days: i64, change: i64, lost_hours: &[i64]) -> PeriodSet {
        let mut times = LabelTimeline::default();
        for number in (0..days).filter(|number| number % 7 < open_days) {
            let opening = 24 * number + if number < 14 { 8 } else { 8 + change };
            for hour in (opening..opening + 8).filter(|hour| !lost_hours.contains(hour)) {
                (0..30).for_each(|event| times.add(Timestamp(0) + Span::seconds(3600 * hour + 120 * event), 0));
            }
        }
        short_gaps(&times, times.times()).map(|doubt| doubt.period).collect()
    }

    #[test]
    fn first_or_last_hour_of_a_day_near_a_clock_change_is_in_doubt_only_if_it_is_lost() {
        let hour = |number: i64| Timestamp(number * QUIET_MAX.0)..Timestamp((number + 1) * QUIET_MAX.0);
        for (days, open_days) in [(28, 5), (28, 7), (70, 5), (70, 7)] {
            for change in [-1, 0, 1] {
                let case = format!("{days} days, {open_days} a week, {change} hour");
                assert!(!gaps_of_shop(days, open_days, change, &[]).overlaps(&(day(0)..day(days))), "{case}");

                let near_days = (10..17).filter(|number| number % 7 < open_days);
                let openings = near_days.map(|number| 24 * number + if number < 14 { 8 } else { 8 + change });
                let first_hours = Vec::from_iter(openings);
                let last_hours = Vec::from_iter(first_hours.iter().map(|first| first + 7));
                let single_hours = first_hours.chunks(1).chain(last_hours.chunks(1));
                for lost in single_hours.chain([&first_hours[..], &last_hours[..]]) {
                    let doubts = gaps_of_shop(days, open_days, change, lost);
                    assert!(lost.iter().all(|number| doubts.overlaps(&hour(*number))), "{case}, without {lost:?}");
                }
            }
        }
    }

    #[test]
    fn gap_of_hours_is_in_doubt_among_two_days_of_events() {
        assert_eq!(short_gap_hours(|hour| (20..30).contains(&hour) || hour >= 48), [30]);
        assert!(short_gap_hours(|hour| !(8..22).contains(&(hour % 24)) || hour >= 48).is_empty());
    }

    #[test]
    fn short_silence_at_the_end_of_a_history_or_in_a_partition_is_in_doubt() {
        let steady = timeline(20, |_| 480);
        let hours_later = day(20) + Span::seconds(3 * 3600);
        let silence = steady.times().newest..hours_later;
        let of_history = of_events(&steady, steady.times(), hours_later);
        assert_eq!(Vec::from_iter(of_history.into_iter().map(|doubt| doubt.period)), std::slice::from_ref(&silence));

        let topic_times = TimeRange { newest: hours_later, ..steady.times() };
        let of_one = of_partition(1, &steady, Span::seconds(180), topic_times);
        assert_eq!(Vec::from_iter(of_one.map(|doubt| doubt.period)), [silence]);
    }

    #[test]
    fn stray_events_are_in_no_era_but_the_whole() {
        let mut times = timeline(30, |number| if (10..20).contains(&number) { 0 } else { 2 });
        let whole = times.times();
        let halves = [TimeRange { newest: day(9) + Span(DAY.0 / 2), ..whole }, TimeRange { oldest: day(20), ..whole }];
        times.add(day(-9000), 0);
        assert_eq!(eras(&times), [times.times(), halves[0], halves[1]]);
        assert_eq!(eras(&timeline(30, |_| 2)), [whole]);
    }

    #[test]
    fn weekends_trends_and_peaks_are_not_in_doubt() {
        assert!(doubtful_days(42, |day| if day % 7 < 5 { 200 } else { 12 }).is_empty());
        assert!(doubtful_days(42, |day| if day % 7 < 5 { 200 } else { 0 }).is_empty());
        assert!(doubtful_days(42, |day| 1 + day * day).is_empty());
        assert!(doubtful_days(42, |day| 2 + 20 * day.min(41 - day)).is_empty());
        assert!(doubtful_days(42, |day| if day == 20 { 2000 } else { 100 }).is_empty());
    }

    #[test]
    fn partition_is_in_doubt_after_a_fall_and_long_before_and_after_its_events() {
        let periods = |mean_gap, events_on: fn(i64) -> i64| {
            let topic_times = TimeRange { oldest: day(0), newest: day(35) };
            let times = timeline(35, events_on);
            Vec::from_iter(of_partition(1, &times, mean_gap, topic_times).map(|doubt| doubt.period))
        };
        let minute = Span::seconds(60);
        assert_eq!(periods(minute, |day| i64::from((5..=22).contains(&day))), [day(0)..day(5), day(22)..day(35)]);
        assert!(periods(DAY, |day| i64::from((5..=22).contains(&day))).is_empty());
        assert!(periods(minute, |_| 80).is_empty());
        assert!(periods(minute, |day| if day < 21 { 80 } else { 6 }).contains(&(day(21)..day(35))));
    }
}
