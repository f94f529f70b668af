//! Checks all stored files of the past that a backfill or a training set may need.

use std::collections::BTreeSet;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use futures_util::{StreamExt as _, stream};

use super::{HistoryListing, PartitionHistory, PastError, StoredFills, open_import};
use crate::import::damaged_imports;
use crate::stored::DamagedObject;

/// Whole files that are fetched at a time. Each may have tens of MiB.
const FILES_MAX: usize = 4;

/// Returns the objects that are damaged or gone: files of the event history, the records of its starts and ends, and
/// the files of imports and fills. `plan` is the latest one of the cluster.
///
/// # Errors
/// The store does not answer.
pub async fn verify_past(store: &dyn ObjectStore, plan: &Plan) -> Result<Vec<DamagedObject>, StoreTimeoutError> {
    let listing = HistoryListing::read(store, Some(plan)).await?;
    let mut check = PastCheck { store, found: listing.damaged.clone(), imports: BTreeSet::new() };
    for history in listing.all().collect::<Vec<_>>() {
        check.history(history).await?;
    }
    let prepared = plan.backfill().map_or(&[][..], |backfill| &backfill.target.sources);
    for source in plan.sources.iter().chain(prepared) {
        if source.derived.is_none() {
            check.import(source).await?;
        }
    }
    for source in &plan.sources {
        check.fill(source).await?;
    }
    for damaged in damaged_imports(store, &check.imports).await? {
        check.report(damaged);
    }
    Ok(check.found)
}

struct PastCheck<'a> {
    store: &'a dyn ObjectStore,
    found: Vec<DamagedObject>,
    /// The objects of imports that were checked.
    imports: BTreeSet<ObjectKey>,
}

impl PastCheck<'_> {
    async fn history(&mut self, history: &PartitionHistory) -> Result<(), StoreTimeoutError> {
        let store = self.store;
        let requests: Vec<_> = history.files.iter().map(|file| file.fetch(store)).collect();
        let mut files = stream::iter(requests).buffered(FILES_MAX);
        let mut before: Option<HistoryLink> = None;
        // Where a damaged file ends is unknown.
        let mut follows_damage = false;
        loop {
            let file = files.next().await;
            let is_end = file.is_none();
            let footer = file.map(|file| self.note("history", file)).transpose()?.flatten().map(|file| file.footer);
            let is_damaged = !is_end && footer.is_none();
            if !is_damaged && !follows_damage {
                let missing = history.missing_between(store, before.as_ref(), footer.as_ref().map(|it| &it.from));
                self.found.extend(missing.and_then(|missing| missing.lost));
            }
            if is_end {
                return Ok(());
            }
            before = footer.map(|footer| footer.to);
            follows_damage = is_damaged;
        }
    }

    async fn import(&mut self, source: &SourcePlan) -> Result<(), StoreTimeoutError> {
        let store = self.store;
        let folder = format!("import/source={}", source.name);
        let Some(import) = self.note(&folder, open_import(store, source).await)?.flatten() else { return Ok(()) };
        let ids =
            source.past.import.iter().flat_map(ImportedPast::intervals).filter(|it| it.rows() > 0).map(|it| it.id);
        self.imports.extend(ids.map(|id| ObjectKey::Import(source.name.clone(), id, None)));
        self.imports.extend(import.index.files.iter().map(|file| import.key(file)));
        let requests: Vec<_> = import.index.files.iter().map(|file| import.read(store, file)).collect();
        let mut files = stream::iter(requests).buffered(FILES_MAX);
        while let Some(file) = files.next().await {
            self.note(&folder, file.map_err(PastError::of))?;
        }
        Ok(())
    }

    async fn fill(&mut self, SourcePlan { name, past, .. }: &SourcePlan) -> Result<(), StoreTimeoutError> {
        let Some(entry) = past.derived.fill.filter(|_| !past.is_pending) else { return Ok(()) };
        let index = self.note("lookups", StoredFills::index(self.store, name, entry).await)?;
        for id in index.unwrap_or_default().blocks.into_values() {
            self.note("lookups", StoredFills::block(self.store, name, id).await)?;
        }
        Ok(())
    }

    /// Returns `None` after damage. `folder` stands for an object that the error does not name.
    fn note<T>(&mut self, folder: &str, result: Result<T, PastError>) -> Result<Option<T>, StoreTimeoutError> {
        let damaged = match result {
            Ok(read) => return Ok(Some(read)),
            Err(PastError::StoreUnavailable(error)) => return Err(error),
            Err(PastError::Damaged(damaged)) => damaged,
            Err(other) => {
                let remedy = "restore it from a copy of the object store";
                DamagedObject::new(self.store, folder, format!("cannot be read: {other}"), remedy)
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
