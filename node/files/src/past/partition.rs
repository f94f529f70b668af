//! The history files of one partition, and the checks of their sequence.

use featuregrid_actors::history::{HistoryExtent, LostHistoryFile};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName, HistoryLink};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde::{Deserialize, Serialize};

use super::history_file::gone;
use super::{ListedHistoryFile, PastError};
use crate::stored::DamagedObject;

/// Small objects and footers that are requested at a time. Their latency dominates, and not their size.
pub(super) const REQUESTS_MAX: usize = 32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionHistory {
    pub(super) source: String,
    pub number: u32,
    /// Oldest first.
    pub files: Vec<ListedHistoryFile>,
    pub(super) extent: HistoryExtent,
    /// For a derived source: the name of its parent, which has the files before this offset.
    inherited: Option<(String, Offset)>,
}

/// Records that the history lacks.
pub struct MissingRecords {
    /// None of their events is newer.
    pub newest_event: Timestamp,
    /// The offset that follows them.
    pub end: Offset,
    /// `None` if the history began after them, or was trimmed.
    pub lost: Option<DamagedObject>,
}

/// The newest files of a partition that follow each other without a gap.
#[derive(Default)]
pub struct NewestFiles {
    /// Oldest first.
    pub files: Vec<ListedHistoryFile>,
    /// Those of `files`.
    pub footers: Vec<HistoryFileMetadata>,
    /// A file before or after them that is needed too.
    pub damaged: Option<DamagedObject>,
}

impl PartitionHistory {
    pub fn empty(source: &str, number: u32) -> Self {
        Self { source: source.to_owned(), number, files: Vec::new(), extent: HistoryExtent::default(), inherited: None }
    }

    /// Replaces the files before the `start` of a derived partition by those of the parent, one of which ends there.
    pub(super) fn inherit(&mut self, mut parent: Self, start: LogCursor) {
        if self.extent.start.is_some_and(|own| own.from > start.next) {
            return;
        }
        parent.files.retain(|file| file.name.from < start.next);
        let own = self.files.partition_point(|file| file.name.from < start.next);
        self.files.splice(..own, parent.files);
        self.extent = self.extent.after_parent(&parent.extent, start);
        self.inherited = Some((parent.source, start.next));
    }

    /// Where the files end, or ended some time ago; `None` if the history has not begun.
    #[must_use]
    pub fn bookmark(&self) -> Option<HistoryLink> {
        self.extent.bookmark
    }

    /// The replayed events among those that `history.keep` has deleted.
    pub fn trimmed_replays(&self) -> Option<ReplayedEvents> {
        self.extent.replayed
    }

    /// The same partition with some of its files, for a process that reads only these.
    pub fn with_files(&self, files: &[ListedHistoryFile]) -> Self {
        Self { source: self.source.clone(), files: files.to_vec(), inherited: self.inherited.clone(), ..*self }
    }

    /// What is missing between the end of a file and the start of the next one. `before` is `None` for the oldest file,
    /// and `after` for the newest.
    pub fn missing_between(
        &self,
        store: &dyn ObjectStore,
        before: Option<&HistoryLink>,
        after: Option<&HistoryLink>,
    ) -> Option<MissingRecords> {
        let gap = self.extent.gap(before, after)?;
        Some(MissingRecords {
            newest_event: gap.newest_missing,
            end: gap.end,
            lost: gap.lost.map(|file| self.lost(store, file)),
        })
    }

    /// The error for an offset that was in the history, and that no file has now. `before` ends the file before it.
    pub fn lost_at(&self, store: &dyn ObjectStore, before: Option<&HistoryLink>, offset: Offset) -> DamagedObject {
        let known = self.extent.file_after(before).filter(|file| file.from <= offset);
        self.lost(store, known.unwrap_or(LostHistoryFile { from: offset, day: None }))
    }

    fn lost(&self, store: &dyn ObjectStore, file: LostHistoryFile) -> DamagedObject {
        let day = file.day.map_or("*".to_owned(), |day| day.to_string());
        let source =
            self.inherited.as_ref().filter(|(_, end)| file.from < *end).map_or(&self.source, |(parent, _)| parent);
        gone(store, format!("history/{}", HistoryFileName::format(source, day, self.number, file.from)))
    }

    /// The files that begin before `end` with their footers, newest first. It requests only a few ahead.
    pub fn footers_before<'a>(
        &'a self,
        store: &'a dyn ObjectStore,
        end: Offset,
    ) -> BoxStream<'a, (&'a ListedHistoryFile, Result<HistoryFileMetadata, PastError>)> {
        let files = self.files.iter().rev().filter(|file| file.name.from < end);
        let requests: Vec<_> = files.map(|file| async move { (file, file.footer(store).await) }).collect();
        stream::iter(requests).buffered(REQUESTS_MAX).boxed()
    }

    /// Goes back until all earlier events lie before `skip_before`, or else as far as possible.
    pub async fn newest_files(
        &self,
        store: &dyn ObjectStore,
        skip_before: Timestamp,
    ) -> Result<NewestFiles, PastError> {
        let mut newest = NewestFiles::default();
        let mut older = self.footers_before(store, Offset::MAX);
        let mut later: Option<HistoryLink> = None;
        while later.is_none_or(|later| later.max >= skip_before) {
            let previous = match older.next().await {
                Some((file, Ok(footer))) => Some((file, footer)),
                Some((_, Err(PastError::Damaged(damaged)))) => {
                    newest.damaged.get_or_insert(damaged);
                    break;
                }
                Some((_, Err(error))) => return Err(error),
                None => None,
            };
            let missing = self.missing_between(store, previous.as_ref().map(|(_, it)| &it.to), later.as_ref());
            let is_interrupted = missing.is_some() && later.is_some();
            newest.damaged = newest.damaged.or(missing.and_then(|missing| missing.lost));
            let Some((file, footer)) = previous.filter(|_| !is_interrupted) else { break };
            newest.files.push(file.clone());
            newest.footers.push(footer);
            later = Some(footer.from);
        }
        newest.files.reverse();
        newest.footers.reverse();
        Ok(newest)
    }
}
