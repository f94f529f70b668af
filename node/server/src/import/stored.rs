//! Imports in the object store: writes and reads their files, and deletes those that no plan names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_actors::ports::write::ConditionalWrite;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix, PutCondition, RequestIdAllocator, StoreRequest};
use featuregrid_base::entropy;
use featuregrid_object_store::drive_write::drive_write;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{StoreTimeoutError, get, list, try_list};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::import::{ImportFile, ImportId, ImportIndex};
use featuregrid_protocol::plan::Plan;
use xxhash_rust::xxh3::xxh3_64;

use crate::event_files::{ImportBlock, ImportReader};
use crate::state::damaged_object::DamagedObject;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an unused import remains, for a command that is still writing it and training sets that still read it.
const UNUSED_MAX: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(crate) struct StoredImport {
    source: String,
    id: ImportId,
    pub(crate) index: ImportIndex,
}

impl StoredImport {
    /// Unless an error is a [`StoreTimeoutError`], the index is damaged or gone.
    pub(crate) async fn open(store: &dyn ObjectStore, source: &str, id: ImportId) -> anyhow::Result<Self> {
        let index = read_checked(store, ObjectKey::Import(source.to_owned(), id, None), id.0).await?;
        Ok(Self { source: source.to_owned(), id, index: codec::decode(&index)? })
    }

    fn key(&self, file: &ImportFile) -> ObjectKey {
        ObjectKey::Import(self.source.clone(), self.id, Some(file.first_row))
    }

    pub(crate) async fn read(&self, store: &dyn ObjectStore, file: &ImportFile) -> anyhow::Result<Vec<u8>> {
        read_checked(store, self.key(file), file.checksum).await
    }

    pub(crate) fn block<'p>(
        &self,
        plan: &'p Plan,
        source: SourceId,
        file: &ImportFile,
        content: &[u8],
    ) -> anyhow::Result<ImportBlock<'p>> {
        let reader = ImportReader::new(plan, source, &self.index.tables);
        ImportBlock::new(reader, self.key(file).path().into(), file.first_row, content)
    }
}

async fn read_checked(store: &dyn ObjectStore, key: ObjectKey, checksum: u64) -> anyhow::Result<Vec<u8>> {
    let (problem, remedy) = match get(store, &key, None).await? {
        Some(object) if xxh3_64(&object.bytes) == checksum => return Ok(object.bytes.to_vec()),
        Some(_) => ("is damaged", "restore it from a copy of the object store, or delete it and repeat the import"),
        None => ("is gone", "restore it from a copy of the object store, or repeat the import"),
    };
    Err(DamagedObject::new(store, key, problem.to_owned(), remedy).into())
}

/// Writes a file or the index. Its name follows from its content, so an existing one stays.
pub(crate) async fn put_file(store: &dyn ObjectStore, key: ObjectKey, content: Vec<u8>) -> anyhow::Result<()> {
    let write = ConditionalWrite::new(key, content.into(), PutCondition::Absent);
    let requests = &mut RequestIdAllocator::new(entropy::number(), 0);
    let verdict = drive_write(store, requests, write, Instant::now() + WRITE_TIMEOUT).await;
    verdict.map(drop).with_context(|| format!("{} does not answer; check it, then repeat the import", store.location()))
}

/// The first row of each stored file of an import.
pub(crate) async fn stored_rows(
    store: &dyn ObjectStore,
    source: &str,
    id: ImportId,
) -> Result<BTreeSet<Offset>, StoreTimeoutError> {
    let rows = list(store, ObjectPrefix::Imports).await?.into_iter().filter_map(|listed| match listed.key {
        ObjectKey::Import(of, import, row) if of == source && import == id => row,
        _ => None,
    });
    Ok(rows.collect())
}

/// Remembers since when each import has been unused.
#[derive(Debug, Default)]
pub(crate) struct ImportCleaner(BTreeMap<ImportId, Instant>);

impl ImportCleaner {
    pub(crate) async fn delete_unused(&mut self, store: &dyn ObjectStore, plan: &Plan, now: Instant) {
        let Some(listed) = try_list(store, ObjectPrefix::Imports).await else { return };
        let sources = plan.sources.iter().chain(plan.backfill().into_iter().flat_map(|it| &it.target.sources));
        let used: BTreeSet<ImportId> = sources.filter_map(|source| Some(source.past.import?.id)).collect();
        let mut requests = RequestIdAllocator::new(entropy::number(), 0);
        let earlier = std::mem::take(&mut self.0);
        for key in listed.into_iter().map(|listed| listed.key) {
            if let ObjectKey::Import(_, id, _) = key
                && !used.contains(&id)
                && now - *self.0.entry(id).or_insert(earlier.get(&id).copied().unwrap_or(now)) >= UNUSED_MAX
            {
                store.perform(StoreRequest::Delete { id: requests.next_id(), key }).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::local::LocalStore;
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::import::SourceImport;
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    #[tokio::test]
    async fn import_is_deleted_a_day_after_its_last_use() {
        let folder = tempfile::tempdir().unwrap();
        let store = LocalStore::open(folder.path()).unwrap();
        let mut plan = definition::compile(featuregrid_fixtures::DEFINITIONS, "", None, ControlIndex(0)).unwrap();
        let time = Timestamp(0);
        for id in [1, 2].map(ImportId) {
            put_file(&store, ObjectKey::Import("a".to_owned(), id, Some(0)), vec![1]).await.unwrap();
        }
        let mut cleaner = ImportCleaner::default();
        let began = Instant::now();
        for (hours, used, stored) in
            [(0, 1, [1, 1]), (23, 2, [1, 1]), (46, 2, [1, 1]), (47, 2, [0, 1]), (99, 2, [0, 1])]
        {
            let id = ImportId(used);
            plan.sources[0].past.import =
                Some(SourceImport { id, until: time, rows: 1, newest: time, newest_missing: time });
            cleaner.delete_unused(&store, &plan, began + Duration::from_secs(3600 * hours)).await;
            for (id, files) in (1..).map(ImportId).zip(stored) {
                assert_eq!(stored_rows(&store, "a", id).await.unwrap().len(), files, "{id} after {hours} hours");
            }
        }
    }
}
