//! Temporary storage for the looked-up values of a training set. The first blocks stay in memory, and the rest go to a
//! file.

use std::collections::BTreeMap;

use featuregrid_actors::training::SpillFile as _;
use featuregrid_archive::{BlockStore, PastError};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::derived::{BlockId, LookupBlock};
use parking_lot::Mutex;

use crate::spill::TemporaryFile;

/// Enough blocks for the lookups of about a million events.
const BLOCKS_IN_MEMORY: usize = 64;

#[derive(Default)]
pub(super) struct TemporaryBlocks {
    file: TemporaryFile,
    blocks: Mutex<BTreeMap<BlockId, TemporaryBlock>>,
}

enum TemporaryBlock {
    InMemory(Vec<u8>),
    InFile { position: u64, length: usize },
}

impl BlockStore for TemporaryBlocks {
    fn get(&self, id: BlockId) -> Result<LookupBlock, PastError> {
        let decoded = match &self.blocks.lock()[&id] {
            TemporaryBlock::InMemory(bytes) => LookupBlock::decode(id, bytes),
            TemporaryBlock::InFile { position, length } => {
                let mut bytes = vec![0; *length];
                self.file.read(*position, &mut bytes).map_err(ClassifiedError::internal)?;
                LookupBlock::decode(id, &bytes)
            }
        };
        Ok(decoded.map_err(ClassifiedError::internal)?)
    }

    fn put(&self, id: BlockId, encoded: Vec<u8>) -> Result<(), PastError> {
        let mut blocks = self.blocks.lock();
        let block = match blocks.len() < BLOCKS_IN_MEMORY {
            true => TemporaryBlock::InMemory(encoded),
            false => TemporaryBlock::InFile {
                position: self.file.append(&encoded).map_err(ClassifiedError::refused)?,
                length: encoded.len(),
            },
        };
        blocks.insert(id, block);
        Ok(())
    }
}
