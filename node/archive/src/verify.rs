//! Checks all stored files of the past that a backfill or a training set may need.
//!
//! These are the event history, the *imports* (past events uploaded from files) and the *fills* (stored lookups of past
//! events). An import or a fill consists of data objects and an index that lists them.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::{HistoryCoverage, HistoryLink};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use futures_util::future::join_all;
use tokio::runtime::Handle;

use crate::catalog::{PartitionHistory, SourceHistory};
use crate::reader::{HistoryFiles, ListedImportFile, ReadAhead, open_import};
use crate::{PastError, StoredFills};
use featuregrid_files::import::damaged_imports;
use featuregrid_files::stored::DamagedObject;

/// The number of lookup blocks that are fetched concurrently. A fill's index has no sizes, so bytes cannot be limited.
const BLOCKS_MAX: usize = 8;

/// The files that an earlier verification has passed, and that are not read again.
#[derive(Debug, Default)]
pub struct VerifiedFiles {
    /// The history files before these offsets.
    pub history: HistoryCoverage,
    /// Files of imports and blocks of fills.
    pub objects: BTreeSet<ObjectKey>,
}

/// Returns the objects that are damaged or gone: files of the event history, the records of its starts and ends, and
/// the files of imports and fills. `plan` is the latest one of the cluster.
///
/// # Errors
/// The store does not answer.
pub async fn verify_past(
    store: &Arc<dyn ObjectStore>,
    plan: &Plan,
    verified: &VerifiedFiles,
) -> Result<Vec<DamagedObject>, StoreTimeoutError> {
    let mut check = PastCheck { store, found: Vec::new(), checked: verified.objects.clone() };
    for (_, source) in plan.sources.stored() {
        let history = SourceHistory::open(store, source.stored_name(), Some(plan)).await?;
        for damaged in &history.damaged {
            check.report(damaged.clone());
        }
        let ends = verified.history.sources.get(source.stored_name());
        for partition in history.partitions() {
            check.history(partition, ends.map_or(0, |ends| ends.end(partition.extent.number))).await?;
        }
    }

    // Include the imports of a running backfill's definitions. A derived source shares the imports of its parent.
    let prepared = plan.backfill().map_or(&[][..], |backfill| &backfill.target.sources);
    for source in plan.sources.iter().chain(prepared) {
        if !source.is_derived() {
            check.import(source).await?;
        }
    }

    for source in &plan.sources {
        check.fill(source).await?;
    }
    // Training sets may also read replaced imports, as long as these are stored.
    for damaged in damaged_imports(&**store, &check.checked).await? {
        check.report(damaged);
    }
    Ok(check.found)
}

/// What precedes the history file that is checked next.
#[derive(Clone, Copy)]
enum PreviousFile {
    /// The check is at the beginning of the files.
    Absent,
    EndsAt(HistoryLink),
    /// The previous file was skipped or is damaged, so a gap after it cannot be detected.
    Unread,
}

struct PastCheck<'a> {
    store: &'a Arc<dyn ObjectStore>,
    found: Vec<DamagedObject>,
    /// The objects of imports and fills that need no further check.
    checked: BTreeSet<ObjectKey>,
}

impl PastCheck<'_> {
    /// Checks the files of a partition, and the gaps between them. The files before the offset `from` have passed an
    /// earlier verification.
    async fn history(&mut self, history: &PartitionHistory, from: Offset) -> Result<(), StoreTimeoutError> {
        // Start one offset early, to include the last verified file.
        let mut listing = history.files(from.saturating_sub(1)..Offset::MAX).await?.peekable();
        let last_verified = listing.next_if(|file| file.name.from < from);
        let has_gap_at_from = match listing.peek() {
            Some(first_unverified) => first_unverified.name.from != from,
            None => must_reach_beyond(history, from),
        };

        // The last verified file is normally skipped. If a gap follows that file, it is read again, because its footer
        // determines the name of the lost file.
        let skips_last_verified = last_verified.is_some() && !has_gap_at_from;
        let to_read_again = if skips_last_verified { None } else { last_verified };
        let mut previous = if skips_last_verified { PreviousFile::Unread } else { PreviousFile::Absent };

        let mut files = HistoryFiles::new(self.store, &Handle::current(), to_read_again.into_iter().chain(listing));
        while let Some(fetched) = files.fetch_next().await {
            match self.note("history", fetched)? {
                Some(file) => {
                    self.check_gap(history, previous, Some(&file.footer.from));
                    previous = PreviousFile::EndsAt(file.footer.to);
                }
                None => previous = PreviousFile::Unread,
            }
        }
        self.check_gap(history, previous, None);
        Ok(())
    }

    /// Reports a file that is lost between `previous` and `next_start`, which is `None` after the last file.
    fn check_gap(&mut self, history: &PartitionHistory, previous: PreviousFile, next_start: Option<&HistoryLink>) {
        let previous_end = match previous {
            PreviousFile::Absent => None,
            PreviousFile::EndsAt(end) => Some(end),
            PreviousFile::Unread => return,
        };
        let missing = history.extent.missing_between(&**self.store, previous_end.as_ref(), next_start);
        self.found.extend(missing.and_then(|missing| missing.lost));
    }

    async fn import(&mut self, source: &SourcePlan) -> Result<(), StoreTimeoutError> {
        let store = &**self.store;
        let folder = format!("import/source={}", source.stored_name());
        let Some(import) = &self.note(&folder, open_import(store, source).await)?.flatten() else { return Ok(()) };
        let intervals = source.past.import.iter().flat_map(ImportedPast::intervals);
        let ids = intervals.filter(|interval| interval.rows() > 0).map(|interval| interval.id);
        // `open_import` has checked the indexes. In the key of an index, the file name is `None`.
        self.checked.extend(ids.map(|id| ObjectKey::Import(source.stored_name().to_owned(), id, None)));

        let mut unchecked = Vec::new();
        for file in &import.index.files {
            if self.checked.insert(import.key(file)) {
                unchecked.push(ListedImportFile { import, file });
            }
        }
        let mut files = ReadAhead::new(self.store, &Handle::current(), unchecked.into_iter());
        while let Some((listed, found)) = files.fetch_next().await {
            self.note(&folder, import.check(store, listed.file, found?).map_err(PastError::of))?;
        }
        Ok(())
    }

    /// Checks the lookups that a fill has stored for the past events of a derived source.
    async fn fill(&mut self, source: &SourcePlan) -> Result<(), StoreTimeoutError> {
        let name = source.stored_name();
        let past = &source.past;
        let store = &**self.store;
        // A pending source is not part of the served definitions.
        if past.is_pending {
            return Ok(());
        }
        let Some(entry) = past.derived.fill else { return Ok(()) };
        let index = self.note("lookups", StoredFills::index(store, name, entry).await)?;

        let mut blocks: Vec<_> = index.unwrap_or_default().blocks.into_values().collect();
        blocks.retain(|id| !self.checked.contains(&ObjectKey::LookupBlock(name.to_owned(), *id)));
        for batch in blocks.chunks(BLOCKS_MAX) {
            for block in join_all(batch.iter().map(|id| StoredFills::block(store, name, *id))).await {
                self.note("lookups", block)?;
            }
        }
        Ok(())
    }

    /// Returns the value of `result`, or reports its damage and returns `None`. If the error names no object, the
    /// report names `folder`.
    fn note<T>(&mut self, folder: &str, result: Result<T, PastError>) -> Result<Option<T>, StoreTimeoutError> {
        let damaged = match result {
            Ok(read) => return Ok(Some(read)),
            Err(PastError::StoreUnavailable(error)) => return Err(error),
            Err(PastError::Damaged(damaged)) => damaged,
            Err(other) => {
                let remedy = "restore it from a copy of the object store";
                DamagedObject::new(&**self.store, folder, format!("cannot be read: {other}"), remedy)
            }
        };
        self.report(damaged);
        Ok(None)
    }

    fn report(&mut self, damaged: DamagedObject) {
        if self.found.iter().all(|known| known.object != damaged.object) {
            self.found.push(damaged);
        }
    }
}

/// Whether the history must have events at or after `offset`, according to either of the two records of its end.
fn must_reach_beyond(history: &PartitionHistory, offset: Offset) -> bool {
    let recorded = &history.extent.recorded;
    recorded.end > offset || recorded.bookmark.is_some_and(|bookmark| bookmark.next > offset)
}
