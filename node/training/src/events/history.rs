//! Reads a group of event history files for a training set, and reports gaps in the history.
//!
//! Each file's footer has two links, `from` and `to`, with the partition's offset and maximum event time at the file's
//! start and end. Records are missing where one file's `to` does not meet the next file's `from`. Windows that reach
//! the missing events get the flag `partial_coverage`.

use std::ops::Range;
use std::path::Path;

use featuregrid_actors::training::PartitionStart;
use featuregrid_archive::catalog::PartitionExtent;
use featuregrid_archive::reader::HistoryFiles;
use featuregrid_archive::{HistoryReader, ListedHistoryFile};
use featuregrid_files::event_files::{EventFeed, LeftOutOfFile, LeftOutRecords};
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::needed_files::NeededFiles;

/// Consecutive files of one partition. A group checks for a gap after each of its files. The first group of a partition
/// also checks for a gap before its first file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HistoryGroup {
    pub(super) partition: PartitionId,
    /// The stored bounds of the partition's whole history.
    extent: PartitionExtent,
    files: Vec<ListedHistoryFile>,
    /// In the first group of a partition: the preceding file, whose records are not read.
    previous: Option<ListedHistoryFile>,
    /// In later groups: the offset at which the first group begins.
    first_offset: Option<Offset>,
    end: GroupEnd,
    /// No query needs an event before this time.
    needed_from: Timestamp,
}

/// What follows the last file of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum GroupEnd {
    /// The first file of the next group.
    NextFile(ListedHistoryFile),
    EndOfHistory,
    /// Files that no query can see.
    InvisibleFiles,
}

impl HistoryGroup {
    /// Creates the group of the needed files with the indexes `files`.
    pub(super) fn new(
        partition: PartitionId,
        extent: &PartitionExtent,
        needed: &NeededFiles,
        files: Range<usize>,
        needed_from: Timestamp,
    ) -> Self {
        let is_first_group = files.start == 0;
        Self {
            partition,
            extent: extent.clone(),
            previous: if is_first_group { needed.previous.clone() } else { None },
            first_offset: if is_first_group { None } else { Some(needed.files[0].name.from) },
            end: match needed.files.get(files.end) {
                Some(next) => GroupEnd::NextFile(next.clone()),
                None if needed.reaches_end => GroupEnd::EndOfHistory,
                None => GroupEnd::InvisibleFiles,
            },
            files: needed.files.range(files).cloned().collect(),
            needed_from,
        }
    }

    /// The time of the newest event in the files before this group that no group reads.
    pub(super) fn newest_unread(&self, reader: &HistoryReader) -> anyhow::Result<Option<Timestamp>> {
        let Some(previous) = &self.previous else { return Ok(None) };
        Ok(Some(reader.footer(previous)?.to.max).filter(|time| *time > Timestamp::MIN))
    }

    pub(super) fn read(&self, reader: &HistoryReader, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        let Self { partition, first_offset, .. } = *self;
        let is_first_group = first_offset.is_none();
        if is_first_group {
            feed.register_partition(partition)?;
        }

        let (store, runtime) = reader.store();
        let files = HistoryFiles::new(store, runtime, self.files.iter().cloned());
        let mut reported_gap = None;
        let mut previous_end = match &self.previous {
            Some(file) => Some(reader.footer(file)?.to),
            None => None,
        };
        for (at, file) in files.enumerate() {
            let file = file?;
            let footer = file.footer;
            // A later group continues from its first footer. The previous group has checked for a gap before it.
            if at == 0 && !is_first_group {
                let cursor = LogCursor { next: footer.from.next, max: footer.from.max };
                feed.start_partition(partition, PartitionStart { cursor, first_offset })?;
            } else {
                self.check_gap(reader, previous_end.as_ref(), Some(&footer.from), feed)?;
            }
            let originals = file.original_footers();
            for original in &originals {
                self.report_resume_gaps(original.from.next..original.to.next, &mut reported_gap, feed)?;
            }
            // The file is a placeholder for records that never reached the history.
            if footer.is_missing {
                let cause = "the topic deleted records before they were written to the event history";
                self.report_missing(Path::new(&file.location), footer.to.next, footer.to.max, cause, feed)?;
            }
            for original in &originals {
                self.report_left_out(original, feed)?;
            }
            previous_end = Some(footer.to);
            file.send(partition.source(), feed)?;
        }

        // The history may not have reached a gap yet, while rows of the spine have.
        if matches!(self.end, GroupEnd::EndOfHistory) {
            let next = previous_end.map_or(0, |end| end.next);
            self.report_resume_gaps(next..Offset::MAX, &mut reported_gap, feed)?;
        }
        self.check_gap_after_group(reader, previous_end.as_ref(), feed)
    }

    /// Reports the late and the unusable records of a file.
    fn report_left_out(&self, footer: &HistoryFileMetadata, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        // An import makes up for the records of its time.
        let imported_until = self.source(feed).past.import.as_ref().map(ImportedPast::until);
        let is_imported = imported_until.is_some_and(|until| footer.to.max.max(footer.to.logged) < until);
        let records = LeftOutRecords { late: footer.late, unusable: footer.dead_lettered };
        if is_imported || records == LeftOutRecords::default() {
            return Ok(());
        }
        feed.left_out(LeftOutOfFile { partition: self.partition, offsets: footer.from.next..footer.to.next, records })
    }

    /// Reports the events that the source has lost up to the end of `offsets`, unless they were `reported`. The maximum
    /// event time of a file does not include these events.
    fn report_resume_gaps(
        &self,
        offsets: Range<Offset>,
        reported: &mut Option<Timestamp>,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<()> {
        let gaps = self.source(feed).stream().gaps.iter();
        let passed = gaps.filter(|gap| gap.ends.get(&self.partition.number()).is_some_and(|end| *end <= offsets.end));
        let Some(newest) = passed.map(|gap| gap.newest).max().filter(|newest| Some(*newest) > *reported) else {
            return Ok(());
        };
        *reported = Some(newest);
        let place = format!("source `{}`", self.source(feed).root_name());
        self.report_missing(Path::new(&place), offsets.start, newest, "it was resumed after a gap", feed)
    }

    /// Reports the records that are missing between `group_end` and whatever follows the group.
    fn check_gap_after_group(
        &self,
        reader: &HistoryReader,
        group_end: Option<&HistoryLink>,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<()> {
        // A file name contains the first offset, so the next group's file is only fetched if there is a gap to
        // describe.
        let next_start = match &self.end {
            GroupEnd::NextFile(file) if group_end.is_some_and(|end| end.next == file.name.from) => return Ok(()),
            GroupEnd::NextFile(file) => Some(reader.footer(file)?.from),
            GroupEnd::EndOfHistory => None,
            GroupEnd::InvisibleFiles => return Ok(()),
        };
        self.check_gap(reader, group_end, next_start.as_ref(), feed)
    }

    /// Reports the records that are missing between two links. `None` stands for the start or the end of the history.
    fn check_gap(
        &self,
        reader: &HistoryReader,
        before: Option<&HistoryLink>,
        after: Option<&HistoryLink>,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<()> {
        let missing = self.extent.missing_between(&**reader.store().0, before, after);
        // A gap matters even somewhat before `needed_from`, because its events can make needed ones duplicates for as
        // long as event ids are retained.
        let ids_needed_from = self.needed_from - self.source(feed).id_retention();
        let Some(missing) = missing.filter(|missing| missing.newest_event >= ids_needed_from) else { return Ok(()) };

        // `lost` is the file that should have the records. Without one, they precede the retained history.
        let Some(lost) = missing.lost else {
            let cause = "the event history began late, or `history.keep` has trimmed it";
            return self.report_missing(Path::new(&reader.place()), missing.end, missing.newest_event, cause, feed);
        };

        // A file is lost, which is an error without --allow-gap.
        reader.tolerate(&lost)?;
        let lacking = self.lacking(self.source(feed), missing.end, missing.newest_event);
        feed.missing(self.partition.source(), lacking)?;
        let text = format!("{} is gone, so values lack its events", lost.object);
        feed.warn(Path::new(&reader.place()), text)
    }

    /// Notes missing records before the offset `end`. Warns unless no query reaches their events or an import has them.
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

        // The source may lack old events regardless of this gap. Warn only if the gap adds newer ones.
        let lacking_without_gap = source.newest_missing(Timestamp::MIN);
        if newest_event < self.needed_from || lacking <= lacking_without_gap {
            return Ok(());
        }
        let name = &source.name;
        feed.warn(place, format!("{cause}; windows that reach the missing events of `{name}` have partial_coverage"))
    }

    /// The time of the newest event that the source lacks because of missing records before `end`, considering imports.
    fn lacking(&self, source: &SourcePlan, end: Offset, newest_event: Timestamp) -> Timestamp {
        source.newest_missing_in(self.partition, end, newest_event, self.extent.trimmed_replays())
    }

    fn source<'p>(&self, feed: &EventFeed<'_, 'p>) -> &'p SourcePlan {
        &feed.plan.sources[self.partition.source()]
    }
}
