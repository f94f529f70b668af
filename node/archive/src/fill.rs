//! Reads and writes the lookups that fills have computed (PROTOCOLS L R12).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::lookups::{BlockId, BlockPlace, FillIndex, LookupBlock, RecordSequence};
use featuregrid_protocol::plan::SourcePlan;
use tokio::runtime::Handle;

use crate::PastError;
use featuregrid_files::import::put_file;
use featuregrid_files::stored::DamagedObject;

/// The records of the open blocks, one for each partition, from which all are closed.
const OPEN_RECORDS_MAX: usize = 1 << 20;

/// Its methods block.
pub trait BlockStore: Send + Sync {
    fn get(&self, id: BlockId) -> Result<LookupBlock, PastError>;
    fn put(&self, id: BlockId, encoded: Vec<u8>) -> Result<(), PastError>;
}

/// The fills of one derived source in the object store.
#[derive(Clone)]
pub struct StoredFills {
    pub store: Arc<dyn ObjectStore>,
    pub runtime: Handle,
    pub source: String,
}

impl StoredFills {
    /// `None` if the fill of this entry has not ended.
    pub async fn find(
        store: &dyn ObjectStore,
        source: &str,
        entry: ControlIndex,
    ) -> Result<Option<FillIndex>, PastError> {
        read(store, &ObjectKey::FillIndex(source.to_owned(), entry), codec::decode).await
    }

    /// That of a fill that has ended.
    pub async fn index(store: &dyn ObjectStore, source: &str, entry: ControlIndex) -> Result<FillIndex, PastError> {
        let gone = || damaged(store, &ObjectKey::FillIndex(source.to_owned(), entry), "is gone".to_owned());
        Self::find(store, source, entry).await?.ok_or_else(gone)
    }

    pub(crate) async fn block(store: &dyn ObjectStore, source: &str, id: BlockId) -> Result<LookupBlock, PastError> {
        let key = &ObjectKey::LookupBlock(source.to_owned(), id);
        let found = read(store, key, |bytes| LookupBlock::decode(id, bytes)).await?;
        found.ok_or_else(|| damaged(store, key, "is gone".to_owned()))
    }

    /// The lookups that count after the fill of this entry, or none without one. Blocks.
    pub fn open(self, entry: Option<ControlIndex>) -> Result<FilledLookups, PastError> {
        let index = entry.map(|entry| self.runtime.block_on(Self::index(&*self.store, &self.source, entry)));
        Ok(FilledLookups::new(index.transpose()?.unwrap_or_default(), Arc::new(self)))
    }

    /// Ends a fill, unless another node has. Then that one counts (trace L14). Blocks.
    pub fn publish(&self, entry: ControlIndex, index: &FillIndex) -> Result<(), PastError> {
        let encoded = codec::encode(index).map_err(ClassifiedError::internal)?;
        Ok(self.runtime.block_on(put_file(&*self.store, ObjectKey::FillIndex(self.source.clone(), entry), encoded))?)
    }
}

impl BlockStore for StoredFills {
    fn get(&self, id: BlockId) -> Result<LookupBlock, PastError> {
        self.runtime.block_on(Self::block(&*self.store, &self.source, id))
    }

    fn put(&self, id: BlockId, encoded: Vec<u8>) -> Result<(), PastError> {
        Ok(self.runtime.block_on(put_file(&*self.store, ObjectKey::LookupBlock(self.source.clone(), id), encoded))?)
    }
}

async fn read<T>(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    decode: impl FnOnce(&[u8]) -> Result<T, CodecError>,
) -> Result<Option<T>, PastError> {
    let decoded = get(store, key, None).await?.map(|object| decode(&object.bytes)).transpose();
    decoded.map_err(|error| damaged(store, key, format!("cannot be read: {error}")))
}

fn damaged(store: &dyn ObjectStore, key: &ObjectKey, problem: String) -> PastError {
    let remedy = "restore it from a copy of the object store, or delete it and run `featuregrid apply` with --refill and --allow-gap";
    DamagedObject::new(store, key, problem, remedy).into()
}

/// Encoded lookups by the place of their record. It is fast if the records of each partition come in their order.
#[derive(Clone)]
pub struct FilledLookups {
    /// It lacks the changes since the last [`Self::flush`].
    pub index: FillIndex,
    blocks: Arc<dyn BlockStore>,
    open: BTreeMap<RecordSequence, OpenBlock>,
    /// Only a new one closes the blocks of the others, because the partitions of a file may take turns.
    seen: BTreeSet<RecordSequence>,
}

#[derive(Clone)]
struct OpenBlock {
    place: BlockPlace,
    block: LookupBlock,
    has_changed: bool,
}

impl FilledLookups {
    #[must_use]
    pub fn new(index: FillIndex, blocks: Arc<dyn BlockStore>) -> Self {
        Self { index, blocks, open: BTreeMap::new(), seen: BTreeSet::new() }
    }

    /// Gives a decoder the lookups of its next record, unless those count that the record has itself.
    pub fn prepare(&mut self, decoder: &mut RecordDecoder, offset: Offset) -> Result<(), PastError> {
        let (place, offset) = BlockPlace::of(decoder.source_plan(), decoder.partition(), offset);
        decoder.set_filled_lookups(self.open(place)?.block.0.get(&offset).map(Vec::as_slice));
        Ok(())
    }

    pub fn set(
        &mut self,
        source: &SourcePlan,
        partition: PartitionId,
        offset: Offset,
        lookups: Vec<u8>,
    ) -> Result<(), PastError> {
        let (place, offset) = BlockPlace::of(source, partition, offset);
        let open = self.open(place)?;
        open.block.0.insert(offset, lookups);
        open.has_changed = true;
        Ok(())
    }

    /// Stores the blocks that have changed.
    pub fn flush(&mut self) -> Result<(), PastError> {
        std::mem::take(&mut self.open).into_values().try_for_each(|open| self.close(&open))
    }

    fn open(&mut self, place: BlockPlace) -> Result<&mut OpenBlock, PastError> {
        match self.open.get(&place.sequence).map(|open| open.place == place) {
            Some(true) => {}
            Some(false) => self.open.remove(&place.sequence).map_or(Ok(()), |open| self.close(&open))?,
            None if !self.seen.insert(place.sequence) => {}
            None if self.open.values().map(|open| open.block.0.len()).sum::<usize>() > OPEN_RECORDS_MAX => {
                self.flush()?
            }
            None => {}
        }
        Ok(match self.open.entry(place.sequence) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(closed) => {
                let block =
                    self.index.blocks.get(&place).map(|id| self.blocks.get(*id)).transpose()?.unwrap_or_default();
                closed.insert(OpenBlock { place, block, has_changed: false })
            }
        })
    }

    fn close(&mut self, open: &OpenBlock) -> Result<(), PastError> {
        if open.has_changed {
            let encoded = open.block.encode_at(open.place).map_err(ClassifiedError::internal)?;
            let id = BlockId::of(&encoded);
            self.blocks.put(id, encoded)?;
            self.index.blocks.insert(open.place, id);
        }
        Ok(())
    }
}
