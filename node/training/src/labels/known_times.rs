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

/// What the input shows about the events of a source.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SourceExtent {
    pub(super) newest_event: Option<Timestamp>,
    /// Until when the event history is complete; `None` for files.
    pub(super) history_end: Option<Timestamp>,
    pub(super) import_end: Option<Timestamp>,
    /// When the first record of the topic arrived, if that record was read.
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
        let of_topic = own.clone().filter(|(partition, _)| !partition.is_import());
        let first_records = of_topic.filter_map(|(_, span)| span.first);
        let has_first_records = first_records.clone().all(|(offset, _)| offset == 0);
        Self {
            newest_event: own.map(|(_, span)| span.end.max).max().filter(|time| *time > Timestamp::MIN),
            history_end,
            import_end: plan.sources[root].past.import.as_ref().map(|import| import.until()),
            topic_start: first_records.map(|(_, arrival)| arrival).min().filter(|_| has_first_records),
        }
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
        let SourceExtent { newest_event, history_end, import_end, topic_start } = extent;
        let end = history_end.or(newest_event)?;
        if let Some(stated) = stated {
            return Some(Self { until: history_end.map_or(stated, |end| end.min(stated)), silences: Vec::new() });
        }

        let after_events = newest_event.unwrap_or(Timestamp::MIN)..end;
        let after_import = import_end.zip(topic_start).map(|(from, until)| from..until);
        let silences = [after_events].into_iter().chain(after_import);
        Some(Self { until: end, silences: silences.filter(|it| it.start + SILENCE_MAX < it.end).collect() })
    }

    /// `window` includes the time for which late events are accepted.
    pub(super) fn of(&self, window: &Range<Timestamp>) -> WindowKnowledge {
        if window.end > self.until {
            WindowKnowledge::Unfinished
        } else if self.silences.iter().any(|silence| window.start < silence.end && silence.start < window.end) {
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

    #[test]
    fn long_silence_between_an_import_and_the_topic_is_in_doubt() {
        let extent = SourceExtent {
            newest_event: Some(hour(100)),
            history_end: Some(hour(100)),
            import_end: Some(hour(20)),
            topic_start: Some(hour(50)),
        };
        assert_eq!(knowledge(extent, None, [10, 11, 49, 50]), [Known, Doubtful, Doubtful, Known]);
    }
}
