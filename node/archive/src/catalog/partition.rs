//! Searches the history files of one partition by offset, by day and by event time.
//!
//! A *run* is the partition's files in the folder of one source. A *derived source* adds looked-up fields to the events
//! of a parent source, and inherits the parent's run for the events before its own start.
//!
//! A file's footer has its two boundaries, `from` and `to`. At a boundary, `next` is the next offset and `max` is the
//! greatest event time so far.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileStart, HistoryLink, UtcDay};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::cursor::WalkOrder;
use super::days::{FileRun, RunDay};
use super::{FileCursor, FooterCursor, PartitionExtent};
use crate::{ListedHistoryFile, PastError};

/// The history files of one partition. Clones share the cached listings.
#[derive(Clone, Debug)]
pub struct PartitionHistory {
    pub store: Arc<dyn ObjectStore>,
    /// Where the history must start and end, as recorded outside its files. Reveals a lost first or last file.
    pub extent: PartitionExtent,
    /// The files of the parent from before the start of a derived partition.
    inherited: Option<FileRun>,
    /// The files in the source's own folder; `None` if the partition has never had events.
    own: Option<FileRun>,
}

/// The newest files of a partition that follow each other without a gap.
#[derive(Default)]
pub struct NewestFiles {
    /// The footers of the files, oldest first.
    pub footers: Vec<HistoryFileMetadata>,
    /// A damaged or lost file, directly before or after these files, that would also be needed.
    pub damaged: Option<DamagedObject>,
}

impl PartitionHistory {
    pub(super) fn new(store: Arc<dyn ObjectStore>, extent: PartitionExtent, own: Option<FileRun>) -> Self {
        Self { store, extent, inherited: None, own }
    }

    /// Makes a derived partition use the parent's files for the offsets before `start`. One of the parent's files ends
    /// exactly at `start`.
    pub(super) fn inherit(&mut self, parent: Self, start: LogCursor) {
        // If the partition's own files begin only after `start`, the parent's files would not connect to them, and
        // nothing is inherited.
        if self.extent.recorded.start.is_some_and(|recorded| recorded.from > start.next) {
            return;
        }

        self.extent.inherit(parent.extent, start);
        self.inherited = parent.own;
        if let Some(inherited) = &mut self.inherited {
            inherited.offsets.end = start.next;
        }
        if let Some(run) = &mut self.own {
            run.offsets.start = start.next;
        }
    }

    /// Whether a file in the source's own folder already existed when the catalog was opened.
    #[must_use]
    pub fn includes(&self, file: HistoryFileStart) -> bool {
        self.own.as_ref().is_some_and(|run| run.includes(file))
    }

    fn days(&self) -> Vec<RunDay<'_>> {
        self.inherited.iter().chain(&self.own).flat_map(FileRun::days).collect()
    }

    #[must_use]
    pub fn newest_first(&self) -> FileCursor<'_> {
        FileCursor::new(self.days(), WalkOrder::NewestFirst)
    }

    /// The files that should contain these offsets, oldest first.
    pub async fn files(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Box<dyn Iterator<Item = ListedHistoryFile> + Send + '_>, StoreTimeoutError> {
        let days = if offsets.is_empty() { Vec::new() } else { self.days() };
        let mut cursor = FileCursor::at_offset(days, offsets.start).await?;
        let files = std::iter::from_fn(move || cursor.next_listed());
        Ok(Box::new(files.take_while(move |file| file.name.from < offsets.end)))
    }

    /// Splits the files at the first one dated `day` or later. Returns a backward cursor over the files before it, and
    /// a forward cursor over the rest.
    pub async fn split_at(&self, day: UtcDay) -> Result<(FileCursor<'_>, FileCursor<'_>), StoreTimeoutError> {
        let mut days = self.days();
        let inherited_count = self.inherited.as_ref().map_or(0, |run| run.days().len());
        let (inherited_days, own_days) = days.split_at(inherited_count);

        // Days ascend only within a run, so the runs are searched separately. The split is in the inherited run if that
        // run really has a file from `day` on. A day alone does not prove this, because the parent's files after the
        // start of the derived source are not inherited.
        let inherited_split = inherited_days.partition_point(|run_day| run_day.day < day);
        let later_inherited_file =
            FileCursor::new(inherited_days[inherited_split..].to_vec(), WalkOrder::OldestFirst).next().await?;
        let split_index = match later_inherited_file {
            Some(_) => inherited_split,
            None => inherited_count + own_days.partition_point(|run_day| run_day.day < day),
        };

        let newer = days.split_off(split_index);
        Ok((FileCursor::new(days, WalkOrder::NewestFirst), FileCursor::new(newer, WalkOrder::OldestFirst)))
    }

    /// The files that begin before `end` with their footers, newest first.
    #[must_use]
    pub fn footers_before(&self, end: Offset) -> FooterCursor<'_> {
        FooterCursor::new(&*self.store, self.newest_first(), end)
    }

    /// Collects footers from the newest file backward, until all earlier events are older than `skip_before`, or until
    /// a gap or the oldest file is reached.
    pub async fn newest_files(&self, skip_before: Timestamp) -> Result<NewestFiles, PastError> {
        let mut newest = NewestFiles::default();
        let mut older = self.footers_before(Offset::MAX);
        // The start of the oldest file collected so far.
        let mut collected_from: Option<HistoryLink> = None;
        while collected_from.is_none_or(|boundary| boundary.max >= skip_before) {
            let older_footer = match older.next().await? {
                Some((_, Ok(footer))) => Some(footer),
                Some((_, Err(PastError::Damaged(damaged)))) => {
                    newest.damaged.get_or_insert(damaged);
                    break;
                }
                Some((_, Err(error))) => return Err(error),
                None => None,
            };

            // Check for a gap between this file and the collected ones. Where either side is `None`, the recorded start
            // or end of the history takes its place.
            let older_end = older_footer.as_ref().map(|footer| &footer.to);
            if let Some(missing) = self.extent.missing_between(&*self.store, older_end, collected_from.as_ref()) {
                newest.damaged = newest.damaged.or(missing.lost);
                // A gap before the collected files ends the search. A gap after the newest file does not.
                if collected_from.is_some() {
                    break;
                }
            }

            let Some(footer) = older_footer else { break };
            newest.footers.push(footer);
            collected_from = Some(footer.from);
        }

        newest.footers.reverse();
        Ok(newest)
    }
}
