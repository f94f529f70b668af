//! Opens the indexes of an import, and describes its files to the reader.
//!
//! An *import* is past events uploaded from files. Each upload adds an *interval* of time, with an *index* that lists
//! its files.

use featuregrid_actors::ports::ObjectKey;
use featuregrid_files::import::StoredImport;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::limits::IMPORT_FILE_BYTES;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::Timestamp;

use super::SizedObject;
use crate::PastError;

/// Opens all indexes of a source's import; `None` if the source has no import.
pub async fn open_import(store: &dyn ObjectStore, source: &SourcePlan) -> Result<Option<StoredImport>, PastError> {
    let Some(import) = &source.past.import else { return Ok(None) };
    StoredImport::open(store, source.import_name(), import).await.map(Some).map_err(PastError::of)
}

/// Like [`open_import`], for a caller that needs no event before `from`. Daily uploads add up to many indexes, so those
/// before the last non-empty interval that precedes `from` are skipped.
pub async fn open_import_from(
    store: &dyn ObjectStore,
    source: &SourcePlan,
    from: Timestamp,
) -> Result<Option<StoredImport>, PastError> {
    let Some(import) = &source.past.import else { return Ok(None) };
    let mut intervals: Vec<_> = import.intervals().collect();
    let count_before = intervals.iter().take_while(|interval| interval.rows() == 0 || interval.newest < from).count();
    let first = intervals[..count_before].iter().rposition(|interval| interval.rows() > 0).unwrap_or(0);

    let opened = StoredImport::open_intervals(store, source.import_name(), intervals.split_off(first), None).await;
    opened.map(Some).map_err(PastError::of)
}

pub struct ListedImportFile<'a> {
    pub import: &'a StoredImport,
    pub file: &'a ImportFile,
}

impl SizedObject for ListedImportFile<'_> {
    fn key(&self) -> ObjectKey {
        self.import.key(self.file)
    }

    /// An index does not record sizes, so this is the size at which the writer ends a file.
    fn bytes(&self) -> u64 {
        IMPORT_FILE_BYTES as u64
    }
}
