//! One pass over the object store, which either removes the records of erased keys or only searches for keys.
//!
//! The pass lists a few folders at a time, and reads and writes in batches. Objects are visited in the order of their
//! paths, so that the pass can resume from a checkpoint after any interruption.
//!
//! A *fill* computes the looked-up values of past records. The values are stored in *blocks*, which an *index* lists.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ListedObject, ObjectEtag, ObjectKey, ObjectPrefix, StoredObject};
use featuregrid_archive::PastError;
use featuregrid_archive::catalog::LISTINGS_MAX;
use featuregrid_archive::catalog::folders::{DATED, day_folders, list_folders, undated_folders};
use featuregrid_archive::merged_file::find_merged;
use featuregrid_archive::reader::{ReadAhead, is_full_batch};
use featuregrid_base::clock;
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::history::HistoryFileName;
use featuregrid_protocol::plan::Plan;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

use crate::aggregates::AggregateSearch;
use crate::examiner::ObjectExaminer;
use crate::findings::ErasureFindings;
use crate::store::{ObjectReport, PassStore, REMEDY};

/// A checkpoint follows after this many objects, or after a twentieth of those so far if that is more. So an
/// interruption loses about 5 % of the work, and ten million objects take fewer than 200 writes.
const CHECKPOINT_OBJECTS_MIN: u64 = 100;
const CHECKPOINT_DIVISOR: u64 = 20;

/// Runs passes. The methods block, and fail if the store does not answer. An unreadable object is only listed as a
/// problem.
pub struct ObjectPass<'a> {
    pub objects: &'a Arc<dyn ObjectStore>,
    pub runtime: &'a Handle,
    pub history: &'a ActivationHistory,
    pub is_cancelled: &'a AtomicBool,
}

/// Connects a rewrite to its stored progress.
pub struct PassCheckpoints<'a> {
    /// The path up to which an earlier pass for the same erasure has done all objects; empty at first.
    pub done: &'a str,
    /// Stores a new value for `done`. An error ends the pass.
    pub save: &'a dyn Fn(String) -> Result<(), PastError>,
    /// Receives the number of records that a write has removed.
    pub on_erased: &'a dyn Fn(u64),
}

impl ObjectPass<'_> {
    /// Applies the erasures of `plan`, and returns the problems. The event history and all snapshots must have reached
    /// the offsets at which the erasures took effect, and no fill may run.
    pub fn rewrite(&self, plan: &Arc<Plan>, checkpoints: &PassCheckpoints<'_>) -> Result<Vec<String>, PastError> {
        Ok(self.run(plan, None, checkpoints)?.problems)
    }

    pub fn search(&self, keys: &[ErasureKey]) -> Result<ErasureFindings, PastError> {
        // A plan with a pretended erasure of `keys`, so that the search matches records as a rewrite would.
        let plan = Arc::new(self.history.latest().plan.erasure_rules().searching(keys));
        let unrecorded = PassCheckpoints { done: "", save: &|_| Ok(()), on_erased: &|_| {} };
        self.run(&plan, Some(&AggregateSearch::new(self.history, keys)), &unrecorded)
    }

    fn run(
        &self,
        plan: &Arc<Plan>,
        search: Option<&AggregateSearch<'_>>,
        checkpoints: &PassCheckpoints<'_>,
    ) -> Result<ErasureFindings, PastError> {
        let store = PassStore { objects: &**self.objects, runtime: self.runtime, is_cancelled: self.is_cancelled };
        let schemas = &SharedSchemas::offline(OfflineSchemas::new(Some(Arc::clone(self.objects)), None));
        let mut pass = RunningPass {
            objects: self.objects,
            store,
            examiner: ObjectExaminer::new(store, self.history, plan, schemas, search),
            checkpoints,
            unwritten: Vec::new(),
            examined: 0,
            next_checkpoint: CHECKPOINT_OBJECTS_MIN,
            findings: ErasureFindings::default(),
            last_merged: None,
        };
        pass.run().map_err(PastError::of)?;
        Ok(pass.findings)
    }
}

struct RunningPass<'a> {
    objects: &'a Arc<dyn ObjectStore>,
    store: PassStore<'a>,
    examiner: ObjectExaminer<'a>,
    checkpoints: &'a PassCheckpoints<'a>,
    /// The replacements that are waiting to be stored in one batch.
    unwritten: Vec<PendingWrite>,
    /// The number of objects so far, and the number at which the next checkpoint is due.
    examined: u64,
    next_checkpoint: u64,
    findings: ErasureFindings,
    /// The last merged file that was visited in place of its originals.
    last_merged: Option<HistoryFileName>,
}

struct PendingWrite {
    object: ListedObject,
    /// The version that was read. The write succeeds only if the object still has it.
    version: ObjectEtag,
    replacement: Arc<[u8]>,
    report: ObjectReport,
}

impl RunningPass<'_> {
    fn run(&mut self) -> anyhow::Result<()> {
        // Register the stored lookups of derived sources first: their indexes, and then their blocks.
        let is_block = |object: &ListedObject| matches!(object.key, ObjectKey::LookupBlock(..));
        let mut fill_objects = self.store.run(list(self.store.objects, ObjectPrefix::Lookups))?;
        // `false` sorts before `true`.
        fill_objects.sort_by_key(is_block);
        for object in &fill_objects {
            if let Err(error) = self.examiner.note_fill(&object.key) {
                self.note_problem(&object.key, error)?;
            }
        }

        for folders in self.remaining_folders()?.chunks(LISTINGS_MAX) {
            self.examiner.listed_at = clock::wall();
            let mut listed = self.store.run(list_folders(self.store.objects, folders))?;
            listed.retain(|object| !is_block(object) && *object.key.path() > *self.checkpoints.done);
            self.visit_all(listed)?;
        }

        // Only the records tell to whom the entries of a block belong, so a search visits the blocks last. A rewrite
        // reads nothing in this step, because it has erased the entries of each record along with that record.
        self.visit_all(fill_objects)?;
        self.write_all()
    }

    /// The folders that may contain records of the keys after the checkpoint, in the order of their paths.
    fn remaining_folders(&self) -> anyhow::Result<Vec<ObjectPrefix>> {
        let mut folders = self.store.run(undated_folders(self.store.objects))?;
        for dated in &DATED {
            folders.extend(self.store.run(day_folders(self.store.objects, dated))?);
        }
        folders.sort_by_cached_key(ObjectPrefix::path);

        let unneeded =
            self.examiner.unconcerned_folders().into_iter().chain([ObjectPrefix::Control, ObjectPrefix::Leases]);
        let skipped: Vec<String> = unneeded.map(|folder| folder.path()).collect();
        let done = self.checkpoints.done;
        folders.retain(|folder| {
            let path = folder.path();
            // The folder that contains the checkpoint also sorts before it, but is unfinished.
            let is_done = *path < *done && !done.starts_with(&path);
            !is_done && !skipped.iter().any(|prefix| path.starts_with(prefix))
        });
        Ok(folders)
    }

    fn visit_all(&mut self, listed: Vec<ListedObject>) -> anyhow::Result<()> {
        let mut needed = Vec::new();
        for object in listed {
            match self.examiner.must_read(&object.key) {
                Ok(true) => needed.push(object),
                // A snapshot part is never fetched whole or rewritten. A search reads it piece by piece.
                Ok(false) if matches!(object.key, ObjectKey::Part(..)) => {
                    self.note(&object.key, self.examiner.search_part(&object))?;
                }
                Ok(false) => {}
                Err(error) => self.note_problem(&object.key, error)?,
            }
        }

        for (object, found) in ReadAhead::new(self.objects, self.store.runtime, needed.into_iter()) {
            self.store.require_running()?;
            match found? {
                Some(found) => self.visit(&object, found)?,
                None => self.visit_merged(&object)?,
            }
            self.examined += 1;
            if self.examined >= self.next_checkpoint {
                self.save_checkpoint(&object.key)?;
            }
        }
        Ok(())
    }

    /// Visits the merged file that has replaced a history file since the listing, if there is one. Only a search can
    /// meet one, because nothing is merged during a rewrite.
    fn visit_merged(&mut self, gone: &ListedObject) -> anyhow::Result<()> {
        let ObjectKey::History(name) = &gone.key else { return Ok(()) };
        if self.examiner.search.is_none() || self.last_merged.as_ref().is_some_and(|merged| merged.replaces(name)) {
            return Ok(());
        }
        let Some(merged) = self.store.run(find_merged(self.store.objects, name))? else { return Ok(()) };
        let object = ListedObject { key: merged.key(), bytes: merged.bytes, age: gone.age };
        self.last_merged = Some(merged.name);
        let found = self.store.run(get(self.store.objects, &object.key, None))?;
        found.map_or(Ok(()), |found| self.visit(&object, found))
    }

    fn visit(&mut self, object: &ListedObject, found: StoredObject) -> anyhow::Result<()> {
        let mut report = match self.examiner.examine(object, Bytes::from_owner(found.bytes)) {
            Ok(report) => report,
            Err(error) => return Ok(self.note_problem(&object.key, error)?),
        };
        let Some(replacement) = report.replacement.take() else {
            return Ok(self.note(&object.key, Ok(report))?);
        };

        let write =
            PendingWrite { object: object.clone(), version: found.etag, replacement: replacement.into(), report };
        self.unwritten.push(write);

        let bytes = self.unwritten.iter().map(|write| write.replacement.len() as u64).sum();
        if is_full_batch(self.unwritten.len(), bytes) { self.write_all() } else { Ok(()) }
    }

    /// Stores the pending replacements. An object that another writer has changed since it was read is examined again.
    fn write_all(&mut self) -> anyhow::Result<()> {
        let store = self.store;
        let writes = std::mem::take(&mut self.unwritten);
        let requests = writes
            .iter()
            .map(|write| store.replace(&write.object.key, Arc::clone(&write.replacement), write.version.clone()));
        let outcomes = store.run(try_join_all(requests))?;

        for (PendingWrite { object, report, .. }, is_done) in writes.into_iter().zip(outcomes) {
            let report = match is_done {
                true => Ok(report),
                false => store.update(&object.key, |content| self.examiner.examine(&object, content)),
            };
            self.note(&object.key, report)?;
        }
        Ok(())
    }

    /// Stores the pending replacements, and records that all objects up to `last` are done. After a problem, no more
    /// progress is recorded, because a resumed pass would skip the object and not report it.
    fn save_checkpoint(&mut self, last: &ObjectKey) -> anyhow::Result<()> {
        self.write_all()?;
        self.next_checkpoint = self.examined + CHECKPOINT_OBJECTS_MIN.max(self.examined / CHECKPOINT_DIVISOR);
        if self.findings.problems.is_empty() {
            (self.checkpoints.save)(last.path())?;
        }
        Ok(())
    }

    /// Records the result for one object: its counts, or the problem with it.
    fn note(&mut self, key: &ObjectKey, report: anyhow::Result<ObjectReport>) -> Result<(), PastError> {
        let is_rewrite = self.examiner.search.is_none();
        match report {
            Ok(report) if is_rewrite => (self.checkpoints.on_erased)(report.found),
            Ok(report) => {
                self.findings.add_found(key, report.found);
                self.findings.add_mentions(key, report.mentions);
                self.findings.keyless_sources.append(&mut self.examiner.keyless_sources);
            }
            Err(error) => self.note_problem(key, error)?,
        }
        Ok(())
    }

    /// Records an unreadable object as a problem. An outage or a cancellation is returned instead, and ends the pass.
    fn note_problem(&mut self, key: &ObjectKey, error: anyhow::Error) -> Result<(), PastError> {
        let problem = match PastError::of(error) {
            error @ (PastError::StoreUnavailable(_) | PastError::Cancelled) => return Err(error),
            // Replace the history reader's remedy, which recommends an option that only backfills have.
            PastError::Damaged(damaged)
                if matches!(key, ObjectKey::History(_)) && damaged.object == key.to_string() =>
            {
                DamagedObject::new(self.store.objects, key, damaged.problem, REMEDY).to_string()
            }
            PastError::Damaged(damaged) => damaged.to_string(),
            other => self.store.damaged(key, other).to_string(),
        };

        if !self.findings.problems.contains(&problem) {
            self.findings.problems.push(problem);
        }
        Ok(())
    }
}
