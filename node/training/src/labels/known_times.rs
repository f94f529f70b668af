//! Decides for which times the events of a label's source are known, so that an empty window means that nothing has
//! happened.

use std::ops::Range;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::holes::{EVENTS_FOR_GAP_MIN, FoundHoles, HOLE_MIN, longest_pause};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::report::TrainingReport;

/// What the input shows about the events of a source.
#[derive(Clone, Debug, Default)]
pub(super) struct SourceExtent {
    pub(super) newest_event: Option<Timestamp>,
    /// Until when the event history is complete; `None` for files.
    pub(super) history_end: Option<Timestamp>,
    pub(super) import: Option<ImportExtent>,
    /// `None` if there are too few events to tell a hole from a pause.
    pub(super) holes: Option<FoundHoles>,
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
    pub(super) fn of(plan: &Plan, source: SourceId, report: &TrainingReport, history_end: Option<Timestamp>) -> Self {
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

        let times = report.event_times.get(&source).or(report.event_times.get(&root));
        let mut times = times.cloned().unwrap_or_default();
        // An import is not read if it ends before all windows.
        if let Some(import) = import.filter(|import| import.rows > 0) {
            times.add(import.newest, 0);
        }
        let holes = Some(times.holes()).filter(|found| found.events >= EVENTS_FOR_GAP_MIN);
        Self { newest_event, history_end, import, holes }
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
        Some(import.newest..import.topic_start?.min(end)).filter(|silence| silence.start + pause < silence.end)
    }

    /// The time before the first event, if that comes long after the first window. A shorter wait is normal for an
    /// outcome that follows its row with a delay.
    fn silence_before_events(&self, first_window: &Range<Timestamp>) -> Option<Range<Timestamp>> {
        let first_event = self.holes.as_ref()?.times.oldest;
        let pause = longest_pause(self.mean_gap()?).max(HOLE_MIN);
        (first_event > first_window.end.max(first_window.start + pause)).then_some(Timestamp::MIN..first_event)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownTimes {
    until: Timestamp,
    /// Long periods without events, in which the cluster may just not have received them.
    silences: Vec<Range<Timestamp>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WindowKnowledge {
    Known,
    /// The window reaches beyond the events.
    Unfinished,
    /// The window reaches into this long silence.
    Doubtful(Range<Timestamp>),
}

impl KnownTimes {
    /// `stated` is the time until which the user vouches for the events, and `first_window` is the earliest window of
    /// the label. Returns `None` if there is no input at all.
    pub(super) fn new(
        extent: &SourceExtent,
        stated: Option<Timestamp>,
        first_window: &Range<Timestamp>,
    ) -> Option<Self> {
        let end = extent.history_end.or(extent.newest_event)?;
        if let Some(stated) = stated {
            let until = extent.history_end.map_or(stated, |end| end.min(stated));
            return Some(Self { until, silences: Vec::new() });
        }

        // A cluster counts a source as complete even if it gets no events.
        let after_events = extent.newest_event.unwrap_or(Timestamp::MIN)..end;
        let at_edges = [
            Some(after_events).filter(|silence| silence.start + HOLE_MIN < silence.end),
            extent.silence_after_import(end),
            // An export rarely goes back to the first event of its source.
            extent.import.map(|import| Timestamp::MIN..import.oldest),
            extent.silence_before_events(first_window),
        ];
        let holes = extent.holes.iter().flat_map(|found| found.holes.iter().cloned());
        Some(Self { until: end, silences: holes.chain(at_edges.into_iter().flatten()).collect() })
    }

    /// `window` includes the time for which late events are accepted.
    pub(super) fn of(&self, window: &Range<Timestamp>) -> WindowKnowledge {
        if window.end > self.until {
            return WindowKnowledge::Unfinished;
        }
        let reached = self.silences.iter().find(|silence| window.start < silence.end && silence.start < window.end);
        reached.map_or(WindowKnowledge::Known, |silence| WindowKnowledge::Doubtful(silence.clone()))
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::holes::HoleFinder;

    use self::Verdict::{Doubtful, Known, Unfinished};
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Verdict {
        Known,
        Unfinished,
        Doubtful,
    }

    fn hour(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(3600 * number)
    }

    /// The knowledge about the windows of ten hours that begin at these hours.
    fn knowledge<const N: usize>(extent: &SourceExtent, stated: Option<i64>, starts: [i64; N]) -> [Verdict; N] {
        let window = |start: i64| hour(start)..hour(start + 10);
        let known = KnownTimes::new(extent, stated.map(hour), &window(starts[0])).unwrap();
        starts.map(|start| match known.of(&window(start)) {
            WindowKnowledge::Known => Known,
            WindowKnowledge::Unfinished => Unfinished,
            WindowKnowledge::Doubtful(_) => Doubtful,
        })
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
        assert_eq!(knowledge(&files, Some(200), [60]), [Known]);
    }

    #[test]
    fn time_before_the_events_is_in_doubt_if_they_begin_long_after_the_first_window() {
        let files = files_of(0..200);
        assert_eq!(knowledge(&files, None, [-24, -1]), [Known, Known]);
        assert_eq!(knowledge(&files, None, [-25, -1, 0]), [Doubtful, Doubtful, Known]);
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
        assert_eq!(knowledge(&files, None, [10, 11]), [Known, Unfinished]);
        assert_eq!(knowledge(&files, Some(100), [90, 91]), [Known, Unfinished]);
        assert_eq!(KnownTimes::new(&SourceExtent::default(), Some(hour(1)), &(hour(0)..hour(1))), None);
    }

    #[test]
    fn long_silence_at_the_end_of_a_history_is_in_doubt() {
        let until =
            |end| SourceExtent { newest_event: Some(hour(20)), history_end: Some(hour(end)), ..Default::default() };
        assert_eq!(knowledge(&until(44), None, [10, 34, 35]), [Known, Known, Unfinished]);
        assert_eq!(knowledge(&until(45), None, [10, 11, 36]), [Known, Doubtful, Unfinished]);
        assert_eq!(knowledge(&until(45), Some(100), [11, 36]), [Known, Unfinished]);
    }

    /// An import of the hours 0 to 20.
    fn imported(rows: u64, topic_start: Option<Timestamp>) -> SourceExtent {
        let import = Some(ImportExtent { oldest: hour(0), newest: hour(20), rows, topic_start });
        SourceExtent { newest_event: Some(hour(100)), history_end: Some(hour(100)), import, holes: None }
    }

    #[test]
    fn silence_after_an_import_is_in_doubt_if_its_events_are_much_closer() {
        let starts = [10, 11, 24, 25];
        assert_eq!(knowledge(&imported(100, Some(hour(25))), None, starts), [Known, Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(&imported(10, Some(hour(25))), None, starts), [Known; 4]);
        assert_eq!(knowledge(&imported(100, None), None, starts), [Known; 4]);
        assert_eq!(knowledge(&imported(100, Some(Timestamp::MAX)), None, [10, 90]), [Known, Doubtful]);
    }

    #[test]
    fn window_that_begins_before_an_import_is_in_doubt() {
        assert_eq!(knowledge(&imported(100, None), None, [-10, -1, 0]), [Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(&imported(100, None), Some(50), [-10]), [Known]);
    }
}
