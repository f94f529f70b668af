//! Fetches the index and the files of an import. Each is checked against the checksum that refers to it.

use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::plan::{Plan, SourcePlan};

use super::PastError;
use crate::event_files::ImportBlock;
use crate::import::StoredImport;

/// `None` if the source has no import.
pub async fn open_import(store: &dyn ObjectStore, source: &SourcePlan) -> Result<Option<StoredImport>, PastError> {
    let Some(import) = &source.past.import else { return Ok(None) };
    StoredImport::open(store, source.import_name(), import).await.map(Some).map_err(PastError::of)
}

pub async fn fetch_import_file<'p>(
    store: &dyn ObjectStore,
    plan: &'p Plan,
    source: SourceId,
    import: &StoredImport,
    file: &ImportFile,
) -> Result<ImportBlock<'p>, PastError> {
    let content = import.read(store, file).await.map_err(PastError::of)?;
    import.block(plan, source, file, &content).map_err(PastError::of)
}
