//! Decides for which times the events of a label's source are known, so that an empty window means that nothing has
//! happened.

use std::ops::Range;

use featuregrid_actors::training::LabelTimeline;
use featuregrid_files::event_files::LeftOutRecords;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::holes::{FoundHoles, HOLE_MIN, longest_pause};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};

use super::doubts::{self, DoubtfulPeriod};
use super::periods::{PeriodSet, overlap};
use super::usual_events::{EXPECTED_EVENTS_MIN, WEEK, is_usually_quiet};
use crate::report::TrainingReport;

/// Among fewer events, chance alone can leave a gap that looks like a hole.
pub(super) const EVENTS_MIN: u64 = 20;

/// What the input shows about the events of a source.
#[derive(Clone, Debug, Default)]
pub(super) struct SourceExtent {
    pub(super) newest_event: Option<Timestamp>,
    /// Until when the event history is complete; `None` for files.
    pub(super) history_end: Option<Timestamp>,
    pub(super) import: Option<ImportExtent>,
    /// The times of all events that were read.
    times: LabelTimeline,
    /// `None` if there are too few events to tell a hole from a pause.
    pub(super) holes: Option<FoundHoles>,
    /// The holes of single partitions, which the events of the others may hide.
    pub(super) partition_holes: Vec<Range<Timestamp>>,
    /// The events that pass the conditions of the label's view and feature.
    pub(super) counted_events: u64,
    pub(super) doubts: Vec<DoubtfulPeriod>,
    /// The late records and dead letters, which no label counts.
    pub(super) left_out: LeftOutRecords,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ImportExtent {
    pub(super) oldest: Timestamp,
    pub(super) newest: Timestamp,
    pub(super) rows: u64,
    /// The time of the topic's first event: `Timestamp::MAX` if it has none, and `None` if that event was not read.
    pub(super) topic_start: Option<Timestamp>,
}

impl SourceExtent {
    /// `report` is that of the label's pass.
    pub(super) fn of(
        plan: &Plan,
        source: SourceId,
        report: &TrainingReport,
        history_end: Option<Timestamp>,
        stated_end: Option<StatedEnd>,
    ) -> Self {
        let root = plan.sources.root_source(source);
        let own = report.partitions.iter().filter(|(partition, _)| [root, source].contains(&partition.source()));
        let of_topic = own.clone().filter(|(partition, _)| !partition.is_import()).map(|(_, span)| span);
        let has_first_records = of_topic.clone().all(|span| span.first.is_none_or(|(offset, _)| offset == 0));
        let first_event = of_topic.filter_map(|span| span.first_event).min().unwrap_or(Timestamp::MAX);
        let import = plan.sources[root].past.import.as_ref().map(|import| ImportExtent {
            oldest: import.oldest.unwrap_or(Timestamp::MIN),
            newest: import.newest(),
            rows: import.rows(),
            topic_start: has_first_records.then_some(first_event),
        });
        let newest_event = own.map(|(_, span)| span.end.max).max().filter(|time| *time > Timestamp::MIN);

        // A derived source is read either from its own history or from that of its root.
        let timelines_of =
            |id: SourceId| report.event_times.iter().filter(move |(partition, _)| partition.source() == id);
        let events_of = |id: SourceId| timelines_of(id).map(|(_, times)| times.events()).sum::<u64>();
        let timelines = timelines_of(if events_of(source) > events_of(root) { source } else { root });
        let mut all_times = LabelTimeline::default();
        timelines.clone().for_each(|(_, times)| all_times.merge(times));

        let mut partition_holes = Vec::new();
        let mut topic_partitions = Vec::new();
        let imported_until = plan.sources[root].past.import.as_ref().map_or(Timestamp::MIN, ImportedPast::until);
        for (partition, times) in timelines {
            let found = holes_of(times);
            // In the time of an import, a partition has at most a few replayed records.
            let after_import = times.during(TimeRange { oldest: imported_until, ..TimeRange::ALL });
            if !partition.is_import() && after_import.events() > 0 {
                let mean_gap = found.as_ref().and_then(|found| found.mean_gap);
                topic_partitions.push(PartitionTimes { number: partition.number(), times: after_import, mean_gap });
            }
            let replaced_until = if partition.is_import() { Timestamp::MIN } else { imported_until };
            partition_holes.extend(found.into_iter().flat_map(|found| unfilled(found, replaced_until)));
        }

        // A stated end explains a short silence after the newest event.
        let end = history_end.filter(|_| stated_end.is_none()).unwrap_or(Timestamp::MIN);
        let mut doubts = Vec::new();
        for era in doubts::eras(&all_times) {
            let end = if era.newest == all_times.times().newest { end } else { Timestamp::MIN };
            doubts.extend(doubts::of_events(&report.counted_times.during(era), era, end));
            if report.counted_times.events() < all_times.events() {
                doubts.extend(doubts::of_source(&all_times.during(era), end));
            }
            doubts.extend(quiet_partitions(&topic_partitions, era));
        }

        let of_history = [root, source].into_iter().filter_map(|id| report.left_out.get(&id).copied()).max();
        let mut left_out = of_history.unwrap_or_default();
        left_out.late += report.counters.late;
        Self {
            newest_event,
            history_end,
            import,
            holes: holes_of(&all_times),
            times: all_times,
            partition_holes,
            counted_events: report.counted_times.events(),
            doubts,
            left_out,
        }
    }

    /// The parts of a doubtful `period` that the user has not confirmed. A gap lasts from event to event, and so includes
    /// the nights beside a confirmed holiday. Such a remainder does not count.
    pub(super) fn unconfirmed(&self, period: &Range<Timestamp>, confirmed: &PeriodSet) -> Vec<Range<Timestamp>> {
        let mut parts = confirmed.remainders(period);
        parts.retain(|part| part == period || !is_usually_quiet(&self.times, part));
        parts
    }

    fn mean_gap(&self) -> Option<Span> {
        self.holes.as_ref()?.mean_gap
    }

    /// The time between the import and the topic, if it is too long for a pause. The history ends at `end`.
    fn silence_after_import(&self, end: Timestamp) -> Option<Range<Timestamp>> {
        let import = self.import?;
        // Unlike this mean, that of the events which were read does not include holes.
        let of_import = Span((import.newest - import.oldest).0 / import.rows.max(1) as i64);
        let mean_gap = self.mean_gap().map_or(of_import, |of_read| of_read.min(of_import));
        let pause = longest_pause(mean_gap).min(HOLE_MIN);
        let silence = import.newest..import.topic_start?.min(end);
        // The search for holes has judged a longer silence between two events, which may be a weekend.
        let is_judged = self.holes.is_some() && silence.end < end && silence.start + HOLE_MIN <= silence.end;
        (!is_judged && silence.start + pause < silence.end).then_some(silence)
    }

    /// The time of the first event, if that comes too long after `first_start` for a pause.
    fn late_start(&self, first_start: Timestamp) -> Option<Timestamp> {
        let first_event = self.holes.as_ref()?.times.oldest;
        (first_event > first_start + longest_pause(self.mean_gap()?)).then_some(first_event)
    }
}

struct PartitionTimes {
    number: u32,
    times: LabelTimeline,
    /// `None` if the partition has too few events.
    mean_gap: Option<Span>,
}

/// The times within `era` in which one of the used partitions of a topic has too few events.
fn quiet_partitions(partitions: &[PartitionTimes], era: TimeRange) -> Vec<DoubtfulPeriod> {
    let in_era = partitions.iter().map(|it| PartitionTimes { times: it.times.during(era), ..*it });
    let used = &Vec::from_iter(in_era.filter(|partition| partition.times.events() > 0));
    if used.len() < 2 {
        return Vec::new();
    }
    let mut all_times = LabelTimeline::default();
    for partition in used {
        all_times.merge(&partition.times);
    }

    let of_topic = all_times.holes();
    let Some(topic_gap) = of_topic.mean_gap else { return Vec::new() };
    let even_gap = Span(topic_gap.0.saturating_mul(used.len() as i64));
    let doubts = used.iter().flat_map(|PartitionTimes { number, times, mean_gap }| {
        doubts::of_partition(*number, times, mean_gap.unwrap_or(even_gap), of_topic.times)
    });
    doubts.collect()
}

fn holes_of(times: &LabelTimeline) -> Option<FoundHoles> {
    let mut found = (times.events() >= EVENTS_MIN).then(|| times.holes())?;
    found.holes.retain(|hole| !is_pause_of_quiet_time(hole, times) && !is_usually_quiet(times, hole));
    Some(found)
}

/// Whether a gap of less than a day is natural, as on a slow weekend: at the rate of the day before or after it, or of
/// the same time in the neighbouring weeks.
fn is_pause_of_quiet_time(gap: &Range<Timestamp>, times: &LabelTimeline) -> bool {
    let extent = times.times();
    let length = gap.end - gap.start;
    let is_quiet = |period: Range<Timestamp>| {
        let events = times.events_during(&period);
        events as f64 * length.0 as f64 / ((period.end - period.start).0 as f64) < EXPECTED_EVENTS_MIN as f64
    };
    let days = [gap.start - HOLE_MIN..gap.start, gap.end..gap.end + HOLE_MIN];
    let weeks = [gap.start - WEEK..gap.end - WEEK, gap.start + WEEK..gap.end + WEEK];
    let mut weeks = weeks.into_iter().filter(|it| extent.contains(it.start) && extent.contains(it.end)).peekable();
    length < HOLE_MIN && (days.into_iter().any(is_quiet) || (weeks.peek().is_some() && weeks.all(is_quiet)))
}

/// What remains of the holes of a partition whose events an import has replaced up to this time.
fn unfilled(found: FoundHoles, replaced_until: Timestamp) -> impl Iterator<Item = Range<Timestamp>> {
    let pause = longest_pause(found.mean_gap.unwrap_or_default());
    let remainders = found.holes.into_iter().map(move |hole| hole.start.max(replaced_until)..hole.end);
    remainders.filter(move |hole| hole.start + pause < hole.end)
}

/// The end of the events according to the user.
#[derive(Clone, Copy, Debug)]
pub(super) struct StatedEnd {
    pub(super) time: Timestamp,
    /// With labels of several sources, the user may have overlooked that one of them ends much earlier.
    pub(super) is_of_one_source: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownTimes {
    /// The unconfirmed times before the first event, if that comes late.
    before_events: Vec<Range<Timestamp>>,
    until: Timestamp,
    /// Long periods without events, in which the cluster may just not have received them. In order of their starts.
    pub(super) silences: Vec<Range<Timestamp>>,
    /// The parts of `silences` that the user has not confirmed.
    pub(super) unconfirmed_silences: Vec<Range<Timestamp>>,
    /// The union of `unconfirmed_silences`.
    doubtful: PeriodSet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WindowKnowledge {
    Known,
    /// The window reaches beyond the events, on either side.
    Outside,
    /// The window reaches into a long silence.
    Doubtful,
}

impl KnownTimes {
    /// `first_window` is the earliest window of the label. Returns `None` if there is no input at all.
    pub(super) fn new(
        extent: &SourceExtent,
        stated_end: Option<StatedEnd>,
        confirmed: &PeriodSet,
        first_window: &Range<Timestamp>,
    ) -> Option<Self> {
        let end = extent.history_end.or(extent.newest_event)?;
        let until = stated_end.map_or(end, |stated| stated.time.min(extent.history_end.unwrap_or(Timestamp::MAX)));
        let from = extent.late_start(first_window.start).unwrap_or(Timestamp::MIN);

        // A cluster counts a source as complete even if it gets no events.
        let after_events = extent.newest_event.unwrap_or(Timestamp::MIN)..end.max(until);
        // A stated end explains only a silence that lasts until the end of the input.
        let is_end_explained = stated_end.is_some_and(|stated| stated.is_of_one_source);
        let is_unexplained = |silence: &Range<Timestamp>| !is_end_explained || silence.end < end;
        let at_edges = [
            Some(after_events).filter(|silence| silence.start + HOLE_MIN < silence.end).filter(is_unexplained),
            extent.silence_after_import(end).filter(is_unexplained),
            // An export rarely goes back to the first event of its source.
            extent.import.map(|import| Timestamp::MIN..import.oldest),
            // Outcomes that follow their rows with a delay begin late too, but within a window.
            (from > first_window.end.max(first_window.start + HOLE_MIN)).then_some(Timestamp::MIN..from),
        ];
        let holes = extent.holes.iter().flat_map(|found| &found.holes).chain(&extent.partition_holes).cloned();
        let mut silences = Vec::from_iter(holes.chain(at_edges.into_iter().flatten()));
        silences.sort_by_key(|silence| silence.start);

        // A silence lasts from event to event, and so reaches a little beyond the days that the user has confirmed.
        let pause = longest_pause(extent.mean_gap().unwrap_or_default()).min(HOLE_MIN);
        let mut unconfirmed_silences = Vec::new();
        for silence in &silences {
            let is_silence = |part: &Range<Timestamp>| part == silence || part.start + pause < part.end;
            unconfirmed_silences.extend(extent.unconfirmed(silence, confirmed).into_iter().filter(is_silence));
        }
        let before_events = confirmed.remainders(&(Timestamp::MIN..from));
        let doubtful = unconfirmed_silences.iter().cloned().collect();
        Some(Self { before_events, until, silences, unconfirmed_silences, doubtful })
    }

    /// `window` includes the time for which late events are accepted.
    pub(super) fn of(&self, window: &Range<Timestamp>) -> WindowKnowledge {
        if window.end > self.until {
            return WindowKnowledge::Outside;
        }
        if self.doubtful.overlaps(window) {
            WindowKnowledge::Doubtful
        } else if self.before_events.iter().any(|period| overlap(period, window)) {
            WindowKnowledge::Outside
        } else {
            WindowKnowledge::Known
        }
    }

    /// Whether `period` overlaps a silence, and reaches less than a day beyond it.
    pub(super) fn is_edge_of_silence(&self, period: &Range<Timestamp>) -> bool {
        let mut overlapping = self.silences.iter().filter(|silence| overlap(silence, period));
        overlapping.any(|silence| silence.start < period.start + HOLE_MIN && period.end - HOLE_MIN < silence.end)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::holes::HoleFinder;

    use super::WindowKnowledge::{Doubtful, Known, Outside};
    use super::*;

    fn hour(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(3600 * number)
    }

    fn end_of_one_source(number: i64) -> StatedEnd {
        StatedEnd { time: hour(number), is_of_one_source: true }
    }

    /// The knowledge about the windows of ten hours that begin at these hours.
    fn knowledge<const N: usize>(extent: &SourceExtent, stated: Option<i64>, starts: [i64; N]) -> [WindowKnowledge; N] {
        knowledge_with(extent, stated, &PeriodSet::default(), starts)
    }

    fn confirmed_knowledge<const N: usize>(
        extent: &SourceExtent,
        hours: Range<i64>,
        starts: [i64; N],
    ) -> [WindowKnowledge; N] {
        let mut confirmed = PeriodSet::default();
        confirmed.add(hour(hours.start)..hour(hours.end));
        knowledge_with(extent, None, &confirmed, starts)
    }

    fn knowledge_with<const N: usize>(
        extent: &SourceExtent,
        stated: Option<i64>,
        confirmed: &PeriodSet,
        starts: [i64; N],
    ) -> [WindowKnowledge; N] {
        let window = |start: i64| hour(start)..hour(start + 10);
        let known = KnownTimes::new(extent, stated.map(end_of_one_source), confirmed, &window(starts[0])).unwrap();
        starts.map(|start| known.of(&window(start)))
    }

    /// Files with ten events in each of these hours.
    fn files_of(hours: impl Iterator<Item = i64>) -> SourceExtent {
        let mut finder = HoleFinder::new(HOLE_MIN);
        hours.flat_map(|number| [hour(number); 10]).for_each(|time| finder.add(time));
        let found = finder.finish();
        SourceExtent { newest_event: Some(found.times.newest), holes: Some(found), ..SourceExtent::default() }
    }

    #[test]
    fn hole_among_the_events_is_in_doubt() {
        let files = files_of((0..=50).chain(80..200));
        assert_eq!(knowledge(&files, None, [40, 41, 79, 80]), [Known, Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(&files, Some(200), [60]), [Doubtful]);
    }

    #[test]
    fn confirmed_holiday_hides_no_other_hole() {
        let files = files_of((0..=50).chain(80..=200).chain(240..400));
        assert_eq!(confirmed_knowledge(&files, 50..80, [45, 75, 210]), [Known, Known, Doubtful]);
        assert_eq!(confirmed_knowledge(&files, 50..70, [60, 61]), [Known, Doubtful]);
        assert_eq!(confirmed_knowledge(&files, 51..79, [45, 75]), [Known, Known]);
    }

    #[test]
    fn end_that_is_stated_for_several_sources_explains_no_long_silence() {
        let stated = StatedEnd { time: hour(200), is_of_one_source: false };
        let window = hour(150)..hour(160);
        let of = |files| KnownTimes::new(&files, Some(stated), &PeriodSet::default(), &window).unwrap().of(&window);
        assert_eq!([of(files_of(0..100)), of(files_of(0..190))], [Doubtful, Known]);
    }

    #[test]
    fn gap_of_hours_is_a_hole_only_between_busy_days() {
        let holes = |hours: &mut dyn Iterator<Item = i64>| {
            let mut times = LabelTimeline::default();
            hours.flat_map(|number| [hour(number); 3]).for_each(|time| times.add(time, 0));
            holes_of(&times).unwrap().holes
        };
        assert_eq!(holes(&mut (0..=200).chain(212..400)), vec![hour(200)..hour(212); 1]);
        assert!(holes(&mut (0..=200).chain([212, 224, 236]).chain(248..400)).is_empty());
        assert!(
            holes(&mut (0..500).filter(|number| !(125..143).contains(&(number % 168)) || *number == 130)).is_empty()
        );
    }

    #[test]
    fn import_fills_the_hole_of_a_partition() {
        let found = || files_of((0..=50).chain(80..200)).holes.unwrap();
        let remainder = |until: i64| unfilled(found(), hour(until)).next();
        assert_eq!([0, 60, 79].map(remainder), [Some(hour(50)..hour(80)), Some(hour(60)..hour(80)), None]);
    }

    #[test]
    fn time_before_the_events_is_unknown_if_they_begin_long_after_the_first_row() {
        let files = files_of(0..200);
        assert_eq!(knowledge(&files, None, [-1, 0]), [Known, Known]);
        assert_eq!(knowledge(&files, None, [-24, -1, 0]), [Outside, Outside, Known]);
        assert_eq!(knowledge(&files, None, [-25, -1, 0]), [Doubtful, Doubtful, Known]);
        assert_eq!(confirmed_knowledge(&files, -10..0, [-24, -10, -1]), [Outside, Known, Known]);

        let long_windows = KnownTimes::new(&files, None, &PeriodSet::default(), &(hour(-25)..hour(25))).unwrap();
        assert_eq!(long_windows.of(&(hour(-1)..hour(49))), Outside);
    }

    #[test]
    fn weekend_between_an_import_and_the_topic_is_not_in_doubt() {
        let import =
            Some(ImportExtent { oldest: hour(0), newest: hour(287), rows: 2400, topic_start: Some(hour(336)) });
        let extent = SourceExtent { import, ..files_of((0..700).filter(|number| number % 168 < 120)) };
        assert_eq!(knowledge(&extent, None, [280, 300]), [Known, Known]);
    }

    #[test]
    fn one_very_old_row_does_not_excuse_a_silence_after_an_import() {
        let import =
            Some(ImportExtent { oldest: hour(-90_000), newest: hour(20), rows: 220, topic_start: Some(hour(25)) });
        let extent = SourceExtent { import, ..files_of([-90_000].into_iter().chain(0..=20).chain(25..100)) };
        assert_eq!(knowledge(&extent, None, [10, 11, 25]), [Known, Doubtful, Known]);
    }

    #[test]
    fn files_are_complete_until_their_newest_event_or_the_stated_time() {
        let files = SourceExtent { newest_event: Some(hour(20)), ..SourceExtent::default() };
        assert_eq!(knowledge(&files, None, [10, 11]), [Known, Outside]);
        assert_eq!(knowledge(&files, Some(100), [90, 91]), [Known, Outside]);
        let confirmed = &PeriodSet::default();
        assert_eq!(
            KnownTimes::new(&SourceExtent::default(), Some(end_of_one_source(1)), confirmed, &(hour(0)..hour(1))),
            None
        );
    }

    #[test]
    fn long_silence_at_the_end_of_a_history_is_in_doubt() {
        let until =
            |end| SourceExtent { newest_event: Some(hour(20)), history_end: Some(hour(end)), ..Default::default() };
        assert_eq!(knowledge(&until(44), None, [10, 34, 35]), [Known, Known, Outside]);
        assert_eq!(knowledge(&until(45), None, [10, 11, 36]), [Known, Doubtful, Outside]);
        assert_eq!(knowledge(&until(45), Some(100), [11, 36]), [Known, Outside]);
    }

    /// An import of the hours 0 to 20.
    fn imported(rows: u64, topic_start: Option<Timestamp>) -> SourceExtent {
        let import = Some(ImportExtent { oldest: hour(0), newest: hour(20), rows, topic_start });
        SourceExtent { newest_event: Some(hour(100)), history_end: Some(hour(100)), import, ..SourceExtent::default() }
    }

    #[test]
    fn silence_after_an_import_is_in_doubt_if_its_events_are_much_closer() {
        let starts = [10, 11, 24, 25];
        assert_eq!(knowledge(&imported(100, Some(hour(25))), None, starts), [Known, Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(&imported(10, Some(hour(25))), None, starts), [Known; 4]);
        assert_eq!(knowledge(&imported(100, None), None, starts), [Known; 4]);
        assert_eq!(knowledge(&imported(100, Some(Timestamp::MAX)), None, [10, 90]), [Known, Doubtful]);
        assert_eq!(knowledge(&imported(100, Some(Timestamp::MAX)), Some(100), [90]), [Known]);
        assert_eq!(knowledge(&imported(100, Some(hour(25))), Some(100), [11]), [Doubtful]);
    }

    #[test]
    fn window_that_begins_before_an_import_is_in_doubt() {
        assert_eq!(knowledge(&imported(100, None), None, [-10, -1, 0]), [Doubtful, Doubtful, Known]);
        assert_eq!(confirmed_knowledge(&imported(100, None), -10..0, [-10]), [Known]);
    }
}
