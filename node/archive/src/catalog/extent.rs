//! Detects the gaps between the history files of one partition, and names the files that are lost.
//!
//! The files form a *chain*: each begins where the previous one ends. A `HistoryLink` is such a boundary, and
//! determines the name of the file after it. Separate records state where the chain begins and ends, so that a missing
//! first or last file is noticed too.
//!
//! A *derived source* adds looked-up fields to the events of a parent source, and uses the parent's files for the
//! events before its own start.

use featuregrid_actors::history::{HistoryExtent, LostHistoryFile};
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::{HistoryFileName, HistoryFileStart, HistoryLink};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::history_file::gone;

/// Describes which files a partition must have. Serializable, so that a process that reads only some files can check
/// them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionExtent {
    source: String,
    /// The partition number.
    pub number: u32,
    /// The start and the end of the history, as recorded outside its files.
    pub(crate) recorded: HistoryExtent,
    /// The name of a derived source's parent, and the offset before which the parent's files are used.
    inherited: Option<(String, Offset)>,
}

/// Records that the history lacks.
pub struct MissingRecords {
    /// An upper bound on the event times of the missing records.
    pub newest_event: Timestamp,
    /// The first offset after the gap.
    pub end: Offset,
    /// The lost file; `None` if the records precede the start of the history or were deleted by retention.
    pub lost: Option<DamagedObject>,
}

impl PartitionExtent {
    pub(super) fn new(source: &str, number: u32, recorded: HistoryExtent) -> Self {
        Self { source: source.to_owned(), number, recorded, inherited: None }
    }

    /// Extends the history of a derived source's partition backward: the events before the offset `start.next` come
    /// from the files of `parent`.
    pub(super) fn inherit(&mut self, parent: Self, start: LogCursor) {
        self.recorded = self.recorded.after_parent(&parent.recorded, start);
        self.inherited = Some((parent.source, start.next));
    }

    /// A recent end of the partition's chain of files; `None` if the history has not begun.
    #[must_use]
    pub fn bookmark(&self) -> Option<HistoryLink> {
        self.recorded.bookmark
    }

    /// Whether retention has deleted this file.
    #[must_use]
    pub fn has_trimmed(&self, file: HistoryFileStart) -> bool {
        self.recorded.start.is_some_and(|start| file < start)
    }

    /// The offset and time bounds of replayed dead letters whose history files were deleted by retention
    /// (`history.keep`).
    ///
    /// An *import* (past events uploaded from files) normally stands in for deleted history. But an import lacks the
    /// dead letters that were replayed after it, so these events are missing from both.
    pub fn trimmed_replays(&self) -> Option<ReplayedEvents> {
        self.recorded.replayed
    }

    /// Returns the records missing between the end of one file and the start of the next. `before` is `None` when
    /// checking the oldest file, and `after` is `None` when checking the newest.
    pub fn missing_between(
        &self,
        store: &dyn ObjectStore,
        before: Option<&HistoryLink>,
        after: Option<&HistoryLink>,
    ) -> Option<MissingRecords> {
        let gap = self.recorded.gap(before, after)?;
        Some(MissingRecords {
            newest_event: gap.newest_missing,
            end: gap.end,
            lost: gap.lost.map(|file| self.lost(store, file)),
        })
    }

    /// The error for an offset that was in the history, but is in no file now. `before` is the end of the preceding
    /// file.
    pub fn lost_at(&self, store: &dyn ObjectStore, before: Option<&HistoryLink>, offset: Offset) -> DamagedObject {
        let file = match self.recorded.file_after(before) {
            Some(expected) if expected.from <= offset => expected,
            // The name of the file is unknown, so the error shows the offset itself.
            _ => LostHistoryFile { from: offset, day: None },
        };
        self.lost(store, file)
    }

    /// The error for a lost file. In the file's path, an unknown day is shown as `*`.
    fn lost(&self, store: &dyn ObjectStore, file: LostHistoryFile) -> DamagedObject {
        let day = file.day.map_or("*".to_owned(), |day| day.to_string());
        let source = match &self.inherited {
            Some((parent, end)) if file.from < *end => parent,
            _ => &self.source,
        };
        gone(store, format!("history/{}", HistoryFileName::format(source, day, self.number, file.from)))
    }
}
