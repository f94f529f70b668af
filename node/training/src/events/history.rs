//! Selects and reads the files of the event history that a training set needs, and reports what they lack.

use std::ops::Range;
use std::path::Path;

use featuregrid_actors::training::PartitionStart;
use featuregrid_files::event_files::EventFeed;
use featuregrid_files::past::{HistoryReader, ListedHistoryFile, PartitionHistory, PastError};
use featuregrid_protocol::history::{HistoryLink, UtcDay};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Consecutive files of one partition. A group checks the gap after each of its files, and the first one also the start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HistoryGroup {
    pub(super) partition: PartitionId,
    /// With the files of the group.
    history: PartitionHistory,
    /// The file before the first group, which is skipped.
    previous: Option<ListedHistoryFile>,
    /// If earlier files are read too, the offset at which the first of them begins.
    first_offset: Option<Offset>,
    /// The first file of the next group.
    next: Option<ListedHistoryFile>,
    /// No query needs an event before this time.
    needed_from: Timestamp,
}

/// The first file to read if no event before `from` counts.
///
/// An event's time exceeds its log time by at most the allowed skew, so earlier days can be skipped. Their event ids
/// may still matter for deduplication, so reading starts far enough back that all skipped ids have expired.
pub(super) fn first_needed(
    reader: &HistoryReader,
    source: &SourcePlan,
    files: &[ListedHistoryFile],
    from: Timestamp,
) -> Result<usize, PastError> {
    let day = UtcDay::of(from - source.max_skew);
    let counts = files.iter().position(|file| file.name.day >= day).unwrap_or(files.len());
    if counts == 0 || source.event_id.is_none() || counts == files.len() {
        return Ok(counts);
    }
    let max_before = |file: usize| reader.footer(&files[file]).map(|contents| contents.from.max);
    let ids_expired_before = max_before(counts)? - source.id_retention();
    let mut first = counts;
    let mut step = 1;
    while first > 0 {
        first = first.saturating_sub(step);
        if first == 0 || max_before(first)? < ids_expired_before {
            break;
        }
        step *= 2;
    }
    Ok(first)
}

impl HistoryGroup {
    /// The group with some `files` of a history that is read from its file number `first` on.
    pub(super) fn new(
        partition: PartitionId,
        history: &PartitionHistory,
        first: usize,
        files: Range<usize>,
        needed_from: Timestamp,
    ) -> Self {
        let all = &history.files;
        Self {
            partition,
            previous: all[..first].last().filter(|_| files.start == first).cloned(),
            first_offset: (files.start > first).then(|| all[first].name.from),
            next: all.get(files.end).cloned(),
            history: history.with_files(&all[files]),
            needed_from,
        }
    }

    pub(super) fn read(&self, reader: &HistoryReader, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        let Self { partition, first_offset, .. } = *self;
        if first_offset.is_none() {
            feed.register_partition(partition)?;
        }
        let mut before = self.previous.as_ref().map(|file| reader.footer(file)).transpose()?.map(|footer| footer.to);
        for (at, listed) in self.history.files.iter().enumerate() {
            let file = reader.fetch(listed)?;
            let footer = file.footer;
            if at == 0 && first_offset.is_some() {
                let cursor = LogCursor { next: footer.from.next, max: footer.from.max };
                feed.start_partition(partition, PartitionStart { cursor, first_offset })?;
            } else {
                self.check_gap(reader, before.as_ref(), Some(&footer.from), feed)?;
            }
            if footer.is_missing {
                let cause = "the topic deleted records before they were written to the event history";
                self.report_missing(Path::new(&file.location), footer.to.next, footer.to.max, cause, feed)?;
            }
            before = Some(footer.to);
            file.send(partition.source(), feed)?;
        }
        // A name shows where its file begins, so the file of another group is fetched only to describe a gap.
        let after = match &self.next {
            Some(next) if before.is_some_and(|before| before.next == next.name.from) => return Ok(()),
            Some(next) => Some(reader.footer(next)?.from),
            None => None,
        };
        self.check_gap(reader, before.as_ref(), after.as_ref(), feed)
    }

    fn check_gap(
        &self,
        reader: &HistoryReader,
        before: Option<&HistoryLink>,
        after: Option<&HistoryLink>,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<()> {
        let missing = self.history.missing_between(&**reader.store().0, before, after);
        // The ids of events that are not needed may still make others duplicates.
        let ids_needed_from = self.needed_from - self.source(feed).id_retention();
        let Some(missing) = missing.filter(|missing| missing.newest_event >= ids_needed_from) else { return Ok(()) };
        let Some(lost) = missing.lost else {
            let cause = "the event history began late, or `history.keep` has trimmed it";
            return self.report_missing(Path::new(&reader.place()), missing.end, missing.newest_event, cause, feed);
        };
        reader.tolerate(&lost)?;
        let lacking = self.lacking(self.source(feed), missing.end, missing.newest_event);
        feed.missing(self.partition.source(), lacking)?;
        let text = format!("{} is gone, so values lack its events", lost.object);
        feed.warn(Path::new(&reader.place()), text)
    }

    /// It has no effect if no query reaches these events, or if the import has them.
    fn report_missing(
        &self,
        place: &Path,
        end: Offset,
        newest_event: Timestamp,
        cause: &str,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<()> {
        let source = self.source(feed);
        let lacking = self.lacking(source, end, newest_event);
        feed.missing(self.partition.source(), lacking)?;
        if newest_event < self.needed_from || lacking <= source.newest_missing(Timestamp::MIN) {
            return Ok(());
        }
        let name = &source.name;
        feed.warn(place, format!("{cause}; windows that reach the missing events of `{name}` have partial_coverage"))
    }

    /// The newest event that a source lacks without some records before `end`.
    fn lacking(&self, source: &SourcePlan, end: Offset, newest_event: Timestamp) -> Timestamp {
        source.newest_missing_in(self.partition, end, newest_event, self.history.trimmed_replays())
    }

    fn source<'p>(&self, feed: &EventFeed<'_, 'p>) -> &'p SourcePlan {
        &feed.plan.sources[usize::from(self.partition.source().0)]
    }
}
