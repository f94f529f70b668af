//! Decides for which times the events of a label's source are known, so that an empty window means that nothing has
//! happened.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_actors::training::PartitionSpan;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};

/// A cluster counts a source as complete even if it gets no events. A longer silence than this is in doubt.
const SILENCE_MAX: Span = Span::seconds(86_400);
/// After an import, so is a silence of this many mean gaps between its events, if that is at least [`SILENCE_MIN`].
const SILENT_GAPS_MAX: i64 = 20;
const SILENCE_MIN: Span = Span::seconds(3600);

/// What the input shows about the events of a source.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SourceExtent {
    pub(super) newest_event: Option<Timestamp>,
    /// Until when the event history is complete; `None` for files.
    pub(super) history_end: Option<Timestamp>,
    pub(super) import: Option<ImportExtent>,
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
    /// `partitions` has the records that a pass has read.
    pub(super) fn of(
        plan: &Plan,
        source: SourceId,
        partitions: &BTreeMap<PartitionId, PartitionSpan>,
        history_end: Option<Timestamp>,
    ) -> Self {
        let root = plan.sources.root_source(source);
        let own = partitions.iter().filter(|(partition, _)| [root, source].contains(&partition.source()));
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
        Self { newest_event, history_end, import }
    }
}

impl ImportExtent {
    /// The time between the import and the topic, if it is too long for a pause. The history ends at `end`.
    fn silence_before_topic(self, end: Timestamp) -> Option<Range<Timestamp>> {
        let mean_gap = (self.newest - self.oldest).0 / self.rows.max(1) as i64;
        let longest_pause = Span(mean_gap.saturating_mul(SILENT_GAPS_MAX)).clamp(SILENCE_MIN, SILENCE_MAX);
        Some(self.newest..self.topic_start?.min(end)).filter(|silence| silence.start + longest_pause < silence.end)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownTimes {
    until: Timestamp,
    /// Long periods without events, in which the cluster may just not have received them.
    silences: Vec<Range<Timestamp>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WindowKnowledge {
    Known,
    /// The window reaches beyond the events.
    Unfinished,
    /// The window reaches into a long silence.
    Doubtful,
}

impl KnownTimes {
    /// `stated` is the time until which the user vouches for the events. Returns `None` if there is no input at all.
    pub(super) fn new(extent: SourceExtent, stated: Option<Timestamp>) -> Option<Self> {
        let SourceExtent { newest_event, history_end, import } = extent;
        let end = history_end.or(newest_event)?;
        if let Some(stated) = stated {
            let until = history_end.map_or(stated, |end| end.min(stated));
            return Some(Self { until, silences: Vec::new() });
        }

        let after_events =
            Some(newest_event.unwrap_or(Timestamp::MIN)..end).filter(|it| it.start + SILENCE_MAX < it.end);
        let after_import = import.and_then(|import| import.silence_before_topic(end));
        // An export rarely goes back to the first event of its source.
        let before_import = import.map(|import| Timestamp::MIN..import.oldest);
        Some(Self { until: end, silences: [after_events, after_import, before_import].into_iter().flatten().collect() })
    }

    /// `window` includes the time for which late events are accepted.
    pub(super) fn of(&self, window: &Range<Timestamp>) -> WindowKnowledge {
        let overlaps = |silence: &Range<Timestamp>| window.start < silence.end && silence.start < window.end;
        if window.end > self.until {
            WindowKnowledge::Unfinished
        } else if self.silences.iter().any(overlaps) {
            WindowKnowledge::Doubtful
        } else {
            WindowKnowledge::Known
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WindowKnowledge::{Doubtful, Known, Unfinished};
    use super::*;

    fn hour(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(3600 * number)
    }

    /// The knowledge about the windows of ten hours that begin at these hours.
    fn knowledge<const N: usize>(extent: SourceExtent, stated: Option<i64>, starts: [i64; N]) -> [WindowKnowledge; N] {
        let known = KnownTimes::new(extent, stated.map(hour)).unwrap();
        starts.map(|start| known.of(&(hour(start)..hour(start + 10))))
    }

    #[test]
    fn files_are_complete_until_their_newest_event_or_the_stated_time() {
        let files = SourceExtent { newest_event: Some(hour(20)), ..SourceExtent::default() };
        assert_eq!(knowledge(files, None, [10, 11]), [Known, Unfinished]);
        assert_eq!(knowledge(files, Some(100), [90, 91]), [Known, Unfinished]);
        assert_eq!(KnownTimes::new(SourceExtent::default(), Some(hour(1))), None);
    }

    #[test]
    fn long_silence_at_the_end_of_a_history_is_in_doubt() {
        let until =
            |end| SourceExtent { newest_event: Some(hour(20)), history_end: Some(hour(end)), ..Default::default() };
        assert_eq!(knowledge(until(44), None, [10, 34, 35]), [Known, Known, Unfinished]);
        assert_eq!(knowledge(until(45), None, [10, 11, 36]), [Known, Doubtful, Unfinished]);
        assert_eq!(knowledge(until(45), Some(100), [11, 36]), [Known, Unfinished]);
    }

    /// An import of the hours 0 to 20.
    fn imported(rows: u64, topic_start: Option<Timestamp>) -> SourceExtent {
        let import = Some(ImportExtent { oldest: hour(0), newest: hour(20), rows, topic_start });
        SourceExtent { newest_event: Some(hour(100)), history_end: Some(hour(100)), import }
    }

    #[test]
    fn silence_after_an_import_is_in_doubt_if_its_events_are_much_closer() {
        let starts = [10, 11, 24, 25];
        assert_eq!(knowledge(imported(100, Some(hour(25))), None, starts), [Known, Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(imported(10, Some(hour(25))), None, starts), [Known; 4]);
        assert_eq!(knowledge(imported(100, None), None, starts), [Known; 4]);
        assert_eq!(knowledge(imported(100, Some(Timestamp::MAX)), None, [10, 90]), [Known, Doubtful]);
    }

    #[test]
    fn window_that_begins_before_an_import_is_in_doubt() {
        assert_eq!(knowledge(imported(100, None), None, [-10, -1, 0]), [Doubtful, Doubtful, Known]);
        assert_eq!(knowledge(imported(100, None), Some(50), [-10]), [Known]);
    }
}
