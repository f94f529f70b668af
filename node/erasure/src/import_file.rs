//! Removes the rows of erased keys from a file of an import. Its index stays as it is.

use std::sync::Arc;

use featuregrid_files::event_files::{ImportBlock, ImportReader, SharedSchemas};
use featuregrid_protocol::erasure::rewritten;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportTable;
use featuregrid_protocol::plan::Plan;

use crate::records::{RecordFinder, RemainsByOffset};

#[derive(Clone, Copy)]
pub struct ImportFileEraser<'a> {
    pub plan: &'a Arc<Plan>,
    pub source: SourceId,
    pub tables: &'a [ImportTable],
    pub schemas: &'a SharedSchemas,
}

pub struct RewrittenObject {
    pub content: Vec<u8>,
    /// The number of erased ones.
    pub records: u64,
}

impl<'a> ImportFileEraser<'a> {
    /// For a file that is not stored yet; `None` if it has no erased row. Blocks.
    pub fn rewrite(self, first_row: Offset, file: &[u8]) -> anyhow::Result<Option<RewrittenObject>> {
        let mut finder = RecordFinder::new(self.plan, PartitionId::import(self.source), self.schemas);
        let block = self.open(first_row, file)?;
        block.read(0..block.row_count(), &mut finder)?;
        let records = finder.found.len() as u64;
        (records > 0)
            .then(|| Ok(RewrittenObject { content: encode(file, &block, &finder.found)?, records }))
            .transpose()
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

pub(crate) fn encode(file: &[u8], block: &ImportBlock<'_>, replacements: &RemainsByOffset) -> anyhow::Result<Vec<u8>> {
    Ok(rewritten::seal(block.encode_with(replacements)?, rewritten::checksum(file)))
}
