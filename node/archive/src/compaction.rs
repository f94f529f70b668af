//! Merges the history files of closed days (`docs/internals/protocols.md`, section K). Everything here blocks.
//!
//! A merged file has a name of its own. It is created first, and then its *originals* are deleted. In between, readers
//! ignore the originals.
//!
//! A merged file that arrives late must not bring back erased records. So its name is stored in the record before it is
//! written, and an erasure's pass first [settles](HistoryCompactor::make_way_for) that file.

mod file_count;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix, PutCondition};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::memory;
use featuregrid_object_store::bulk::delete_all;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, get_all, list};
use featuregrid_object_store::write::{create, put};
use featuregrid_protocol::codec;
use featuregrid_protocol::erasure::ErasureProgress;
use featuregrid_protocol::history::{CompactionRecord, HistoryBookmark, HistoryFileName, UtcDay};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use tokio::runtime::Handle;

pub use self::file_count::estimate_files;
use crate::catalog::days_of;
use crate::catalog::records::record;
use crate::merged_file::{MergeRun, remove_replaced};
use crate::reader::HistoryFiles;
use crate::{ListedHistoryFile, PastError};

/// The total size of the originals of one merged file. It is lowered to 1/64 of the memory limit if that is less.
const MERGED_BYTES_MAX: usize = 32 << 20;
/// Long enough for two attempts to write the largest file.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

pub struct HistoryCompactor<'a> {
    pub store: &'a Arc<dyn ObjectStore>,
    pub runtime: &'a Handle,
    /// Checked before each file.
    pub is_cancelled: &'a (dyn Fn() -> bool + Sync),
    /// Receives the number of originals that a request has deleted.
    pub on_deleted: &'a (dyn Fn(usize) + Sync),
}

/// Which files one round merges.
pub struct CompactionScope<'a> {
    pub plan: &'a Plan,
    pub days: Range<UtcDay>,
    /// A younger file stays, because a writer that has not seen it yet could otherwise create it again.
    pub age_min: Span,
}

/// The record, and the condition under which it has not changed.
struct HeldRecord {
    record: CompactionRecord,
    condition: PutCondition,
}

impl HistoryCompactor<'_> {
    /// Merges what is due. Fails with `Cancelled` if an erasure or another compactor gets in between.
    pub fn run(&self, scope: &CompactionScope<'_>) -> Result<(), PastError> {
        let mut held = self.read_record()?;
        if self.is_erasing(held.record.erasure)? {
            return Ok(());
        }
        self.settle(held.record.pending.as_ref())?;

        let closed_until = self.closed_until(scope)?;
        for (id, _) in scope.plan.sources.stored() {
            let mut due = BTreeMap::new();
            for (partition, end) in closed_until.iter().filter(|(partition, _)| partition.source() == id) {
                let next_day = held.record.next_days.get(partition).copied();
                let first = next_day.unwrap_or(scope.days.start).max(scope.days.start);
                due.insert(*partition, first..*end);
            }
            due.retain(|_, days| !days.is_empty());
            self.compact_source(scope, id, due, &mut held)?;
        }

        let mut done = CompactionRecord { pending: None, ..held.record.clone() };
        done.next_days.retain(|partition, _| closed_until.contains_key(partition));
        if done == held.record { Ok(()) } else { self.replace_record(&mut held, done) }
    }

    /// Stops all merging until the pass of this erasure is complete. Afterwards, no history file appears that was made
    /// from older ones.
    pub fn make_way_for(&self, erasure: ControlIndex) -> Result<(), PastError> {
        loop {
            let mut held = self.read_record()?;
            let fenced = CompactionRecord { erasure: erasure.max(held.record.erasure), ..held.record.clone() };
            let written = if fenced == held.record { Ok(()) } else { self.replace_record(&mut held, fenced) };
            match written {
                Ok(()) => return self.settle(held.record.pending.as_ref()),
                // A compactor has just changed the record.
                Err(PastError::Cancelled) => self.require_running()?,
                Err(error) => return Err(error),
            }
        }
    }

    fn require_running(&self) -> Result<(), PastError> {
        if (self.is_cancelled)() { Err(PastError::Cancelled) } else { Ok(()) }
    }

    /// A damaged record counts as a new one, with which all days are examined again.
    fn read_record(&self) -> Result<HeldRecord, PastError> {
        let found = self.runtime.block_on(get(&**self.store, &ObjectKey::HistoryCompaction, None))?;
        let record = found.as_ref().and_then(|object| codec::decode(&object.bytes).ok()).unwrap_or_default();
        Ok(HeldRecord { record, condition: found.map_or(PutCondition::Absent, |it| PutCondition::Matches(it.etag)) })
    }

    /// Fails with `Cancelled` if the stored record has changed.
    fn replace_record(&self, held: &mut HeldRecord, record: CompactionRecord) -> Result<(), PastError> {
        let body = codec::encode(&record).map_err(ClassifiedError::internal)?.into();
        let write = put(&**self.store, &ObjectKey::HistoryCompaction, body, held.condition.clone(), WRITE_TIMEOUT);
        let WriteVerdict::Done { etag, .. } = self.runtime.block_on(write)? else { return Err(PastError::Cancelled) };
        *held = HeldRecord { record, condition: PutCondition::Matches(etag) };
        Ok(())
    }

    /// Whether the pass of this erasure is not complete yet.
    fn is_erasing(&self, erasure: ControlIndex) -> Result<bool, PastError> {
        if erasure == ControlIndex::default() {
            return Ok(false);
        }
        let progress = self.runtime.block_on(record::<ErasureProgress>(&**self.store, ObjectKey::ErasureProgress))?;
        Ok(progress.ok().flatten().is_none_or(|progress| progress.rewritten < erasure))
    }

    /// The first day of each partition that is not due, or that may get more files.
    fn closed_until(&self, scope: &CompactionScope<'_>) -> Result<BTreeMap<PartitionId, UtcDay>, PastError> {
        let store = &**self.store;
        let keys = self.runtime.block_on(list(store, ObjectPrefix::Bookmarks))?.into_iter().map(|listed| listed.key);
        let stored = self.runtime.block_on(get_all(store, keys.collect()))?;
        let bookmarks = stored.values().filter_map(|bytes| codec::decode::<HistoryBookmark>(bytes).ok());
        Ok(bookmarks.map(|bookmark| (bookmark.partition, bookmark.link.start().day.min(scope.days.end))).collect())
    }

    /// Merges the files of the `due` days of each partition, and notes how far that is complete.
    fn compact_source(
        &self,
        scope: &CompactionScope<'_>,
        source: SourceId,
        mut due: BTreeMap<PartitionId, Range<UtcDay>>,
        held: &mut HeldRecord,
    ) -> Result<(), PastError> {
        if due.is_empty() {
            return Ok(());
        }
        let name = scope.plan.sources[source].stored_name();
        for day in self.runtime.block_on(days_of(&**self.store, name))? {
            if !due.values().any(|days| days.contains(&day)) {
                continue;
            }
            let listed = self.list_and_clean(ObjectPrefix::history_day(name, day))?;
            for (partition, days) in due.iter_mut().filter(|(_, days)| days.contains(&day)) {
                let is_original =
                    |name: &HistoryFileName| name.partition == partition.number() && name.last_original.is_none();
                let originals =
                    Vec::from_iter(listed.iter().filter(|it| it.key.history_name().is_some_and(is_original)));
                if originals.iter().any(|file| file.age < scope.age_min) {
                    days.end = day;
                    continue;
                }
                let files = originals.into_iter().cloned().filter_map(ListedHistoryFile::of).collect();
                self.merge_files(files, &seams(scope.plan, *partition), held)?;
                // The next write of the record stores this too.
                held.record.next_days.insert(*partition, day.next());
            }
        }

        let mut record = held.record.clone();
        record.next_days.extend(due.into_iter().map(|(partition, days)| (partition, days.end)));
        self.replace_record(held, record)
    }

    /// Lists history files in the order of their names, and deletes those that a listed merged file replaces.
    fn list_and_clean(&self, prefix: ObjectPrefix) -> Result<Vec<ListedObject>, PastError> {
        self.require_running()?;
        let mut listed = self.runtime.block_on(list(&**self.store, prefix))?;
        listed.sort_by(|one, other| one.key.cmp(&other.key));
        let replaced = remove_replaced(&mut listed, |listed| listed.key.history_name());
        self.delete(replaced.into_iter().map(|listed| listed.key).collect())?;
        Ok(listed)
    }

    /// Merges the originals of one partition and day into as few files as possible.
    fn merge_files(
        &self,
        mut originals: Vec<ListedHistoryFile>,
        seams: &[Offset],
        held: &mut HeldRecord,
    ) -> Result<(), PastError> {
        let bytes_max = memory::share(64, MERGED_BYTES_MAX) as u64;
        originals.retain(|file| file.bytes <= bytes_max / 2);
        if originals.len() < 2 {
            return Ok(());
        }
        self.for_each_run(originals, seams, bytes_max, |run| {
            let Some((name, content)) = encode(run) else { return Ok(()) };
            let record = CompactionRecord { pending: Some(name.clone()), ..held.record.clone() };
            self.replace_record(held, record)?;
            self.publish(name, content, run)
        })
    }

    /// Fetches the files, and divides them into runs that can be merged. Unreadable files are in no run.
    fn for_each_run(
        &self,
        files: Vec<ListedHistoryFile>,
        seams: &[Offset],
        bytes_max: u64,
        mut take: impl FnMut(&MergeRun) -> Result<(), PastError>,
    ) -> Result<(), PastError> {
        let mut run = MergeRun::default();
        let fetched = HistoryFiles::new(self.store, self.runtime, files.clone().into_iter());
        for (listed, file) in files.into_iter().zip(fetched) {
            self.require_running()?;
            let file = match file {
                Err(PastError::Damaged(error)) => {
                    tracing::warn!(%error, "a history file is not merged");
                    continue;
                }
                file => file?,
            };
            let Some(columns) = MergeRun::columns_of(&file) else { continue };
            if !run.accepts(&file, &columns, seams, bytes_max) {
                take(&std::mem::take(&mut run))?;
            }
            run.push(listed.name, file, columns);
        }
        take(&run)
    }

    /// Creates a merged file, unless it exists, and deletes its originals.
    fn publish(&self, name: HistoryFileName, content: Vec<u8>, run: &MergeRun) -> Result<(), PastError> {
        crash::at(CrashPoint::BeforeMergedFile);
        self.runtime.block_on(create(&**self.store, &ObjectKey::History(name), content.into(), WRITE_TIMEOUT))?;
        crash::at(CrashPoint::AfterMergedFile);
        self.delete(run.originals().cloned().map(ObjectKey::History).collect())
    }

    fn delete(&self, keys: Vec<ObjectKey>) -> Result<(), PastError> {
        self.runtime.block_on(delete_all(&**self.store, &keys))?;
        (self.on_deleted)(keys.len());
        Ok(())
    }

    /// Completes a merged file that was begun, so that its first writer can no longer create it.
    fn settle(&self, pending: Option<&HistoryFileName>) -> Result<(), PastError> {
        let Some(pending) = pending else { return Ok(()) };
        let listed =
            self.list_and_clean(ObjectPrefix::history_partition(&pending.source, pending.day, pending.partition))?;
        let originals = listed.into_iter().filter_map(ListedHistoryFile::of).filter(|it| pending.replaces(&it.name));
        // If originals have expired or are damaged, no run has the pending name.
        self.for_each_run(originals.collect(), &[], u64::MAX, |run| {
            let is_pending = run.name().as_ref() == Some(pending);
            match is_pending.then(|| encode(run)).flatten() {
                Some((name, content)) => self.publish(name, content, run),
                None => Ok(()),
            }
        })
    }
}

/// `None` if the run has a single file, or rows that cannot be read.
fn encode(run: &MergeRun) -> Option<(HistoryFileName, Vec<u8>)> {
    let name = run.name()?;
    let content = run.encode().inspect_err(|error| {
        tracing::warn!(error = format!("{error:#}"), "some history files are not merged");
    });
    Some((name, content.ok()?))
}

/// The offsets of a partition at which derived sources start.
fn seams(plan: &Plan, partition: PartitionId) -> Vec<Offset> {
    let root = plan.sources.root_source(partition.source());
    let related = plan.sources.stored().filter(|(id, _)| plan.sources.root_source(*id) == root);
    related.map(|(id, source)| source.past.derived.start_of(partition.in_source(id)).next).collect()
}
