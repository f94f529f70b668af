//! Removes the rows of erased keys from a file of an import (past events that a user has uploaded). The import's index,
//! which lists the files and their checksums, is not changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_files::event_files::{ImportBlock, ImportReader, SharedSchemas};
use featuregrid_protocol::erasure::rewritten;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportTable;
use featuregrid_protocol::plan::Plan;

use crate::import_images::{self, WantedImages};
use crate::records::{RecordFinder, RemainsByOffset};

#[derive(Clone, Copy)]
pub struct ImportFileEraser<'a> {
    pub plan: &'a Arc<Plan>,
    pub source: SourceId,
    /// The column layouts of the uploaded CSV and Parquet files.
    pub tables: &'a [ImportTable],
    pub schemas: &'a SharedSchemas,
}

pub struct RewrittenObject {
    pub content: Vec<u8>,
    /// The number of erased records.
    pub records: u64,
}

impl<'a> ImportFileEraser<'a> {
    /// Erases rows from a file that is not stored yet. Returns `None` if no row is affected. Blocks the thread.
    pub fn rewrite(self, first_row: Offset, file: &[u8]) -> anyhow::Result<Option<RewrittenObject>> {
        let mut finder = RecordFinder::new(self.plan, PartitionId::import(self.source), self.schemas);
        let block = self.open(first_row, file)?;
        block.read(0..block.row_count(), &mut finder)?;
        let images = self.find_images(&block, first_row, file, WantedImages::Removable)?;

        if finder.found.is_empty() && images.is_empty() {
            return Ok(None);
        }
        // A record that only loses its before image is still imported.
        let records = finder.found.values().filter(|replacement| replacement.payload.is_none()).count() as u64;
        Ok(Some(RewrittenObject { content: encode(file, &block, &finder.found, &images)?, records }))
    }

    /// The numbers of the rows whose before image belongs to the keys. `opened` has the rows of `file`.
    pub(crate) fn find_images(
        self,
        opened: &ImportBlock<'_>,
        first_row: Offset,
        file: &[u8],
        wanted: WantedImages,
    ) -> anyhow::Result<BTreeSet<Offset>> {
        if !opened.has_image_columns() {
            return Ok(BTreeSet::new());
        }

        let plan = &Arc::new(import_images::reading_before(self.plan, self.source));
        let old_rows = ImportFileEraser { plan, ..self }.open(first_row, file)?;
        import_images::find(self.plan, self.source, &old_rows, wanted)
    }

    pub(crate) fn open(self, first_row: Offset, file: &[u8]) -> anyhow::Result<ImportBlock<'a>> {
        ImportBlock::new(
            ImportReader::new(self.plan, self.source, self.tables),
            "the imported file".into(),
            first_row,
            file,
        )
    }
}

/// Encodes the new file. `seal` appends a trailer with the original checksum, which the unchanged index still lists.
pub(crate) fn encode(
    file: &[u8],
    block: &ImportBlock<'_>,
    replacements: &RemainsByOffset,
    images: &BTreeSet<Offset>,
) -> anyhow::Result<Vec<u8>> {
    Ok(rewritten::seal(block.encode_with(replacements, images)?, rewritten::checksum(file)))
}
