//! Reads and writes the lookups that fills have computed (docs/internals/protocols.md, protocol L, rule R12).
//!
//! A derived source adds looked-up values to the events of its parent. A *fill* computes these values for past events.
//! The results are stored in content-addressed blocks, each for an interval of records. An index lists the blocks. The
//! index is written last, and is named after the control log entry that began the fill.
//!
//! Records are numbered within a *sequence*, which is a partition or an import. A block's *place* is its sequence and
//! its number in that sequence. A block maps offsets, relative to its own start, to encoded lookups.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::derived::{BlockId, BlockPlace, FillIndex, LookupBlock, RecordSequence};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::SourcePlan;
use tokio::runtime::Handle;

use crate::PastError;
use featuregrid_files::import::put_file;
use featuregrid_files::stored::DamagedObject;

/// One block per sequence stays in memory. If these hold more records than this when a new sequence begins, all are
/// closed.
const OPEN_RECORDS_MAX: usize = 1 << 20;
/// The size of the lookups at which a block is divided, about eight times that of a typical block.
const BLOCK_BYTES_MAX: usize = 4 << 20;

/// Storage for lookup blocks. The methods block the calling thread.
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
    /// Reads the index of the fill that `entry` began; `None` if the fill has not finished.
    pub async fn find(
        store: &dyn ObjectStore,
        source: &str,
        entry: ControlIndex,
    ) -> Result<Option<FillIndex>, PastError> {
        read(store, &ObjectKey::FillIndex(source.to_owned(), entry), codec::decode).await
    }

    /// Reads the index of a fill that is known to have finished. A missing index is reported as damage.
    pub async fn index(store: &dyn ObjectStore, source: &str, entry: ControlIndex) -> Result<FillIndex, PastError> {
        let gone = || damaged(store, &ObjectKey::FillIndex(source.to_owned(), entry), "is gone".to_owned());
        Self::find(store, source, entry).await?.ok_or_else(gone)
    }

    pub(crate) async fn block(store: &dyn ObjectStore, source: &str, id: BlockId) -> Result<LookupBlock, PastError> {
        let key = &ObjectKey::LookupBlock(source.to_owned(), id);
        let found = read(store, key, |bytes| LookupBlock::decode(id, bytes)).await?;
        found.ok_or_else(|| damaged(store, key, "is gone".to_owned()))
    }

    /// Opens the lookups that are valid after the fill of `entry`, or an empty set without an entry. Blocks the thread.
    pub fn open(self, entry: Option<ControlIndex>) -> Result<FilledLookups, PastError> {
        let index = match entry {
            Some(entry) => self.runtime.block_on(Self::index(&*self.store, &self.source, entry))?,
            None => FillIndex::default(),
        };
        Ok(FilledLookups::new(index, Arc::new(self)))
    }

    /// Completes a fill by storing its index. If another node was first, that node's index wins. Blocks the thread.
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

/// A map from records to their encoded lookups. Access is fast if each partition is visited in offset order.
#[derive(Clone)]
pub struct FilledLookups {
    /// The stored blocks, without the changes since the last [`Self::flush`].
    pub index: FillIndex,
    blocks: Arc<dyn BlockStore>,
    open: BTreeMap<RecordSequence, OpenBlock>,
    /// The sequences that were opened before. The memory limit is checked only when a sequence first appears.
    /// Otherwise, input that alternates between sequences could close and reload their blocks over and over.
    seen: BTreeSet<RecordSequence>,
    /// The format level that the readers of new blocks support.
    pub level: FormatLevel,
}

#[derive(Clone)]
struct OpenBlock {
    place: BlockPlace,
    block: LookupBlock,
    bytes: usize,
    has_changed: bool,
}

impl FilledLookups {
    #[must_use]
    pub fn new(index: FillIndex, blocks: Arc<dyn BlockStore>) -> Self {
        Self { index, blocks, open: BTreeMap::new(), seen: BTreeSet::new(), level: FormatLevel::NEWEST }
    }

    /// Passes the filled lookups of the record at `offset` to the decoder. If there are none, the decoder uses the
    /// lookups stored in the record itself.
    pub fn prepare(&mut self, decoder: &mut RecordDecoder, offset: Offset) -> Result<(), PastError> {
        let (whole, offset_in_block) = BlockPlace::of(decoder.source_plan(), decoder.partition(), offset);
        let place = self.index.place_of(whole, offset_in_block);
        decoder.set_filled_lookups(self.open(place)?.block.0.get(&offset_in_block).map(Vec::as_slice));
        Ok(())
    }

    pub fn set(
        &mut self,
        source: &SourcePlan,
        partition: PartitionId,
        offset: Offset,
        lookups: Vec<u8>,
    ) -> Result<(), PastError> {
        let (whole, offset_in_block) = BlockPlace::of(source, partition, offset);
        let place = self.index.place_of(whole, offset_in_block);
        let open = self.open(place)?;
        open.bytes += lookups.len();
        open.bytes -= open.block.0.insert(offset_in_block, lookups).map_or(0, |replaced| replaced.len());
        open.has_changed = true;

        if open.bytes > BLOCK_BYTES_MAX && !place.is_part() && self.level >= FormatLevel::DIVIDED_BLOCKS {
            self.divide(place)?;
        }
        Ok(())
    }

    /// Replaces the open block at `whole` by its parts.
    fn divide(&mut self, whole: BlockPlace) -> Result<(), PastError> {
        let entries = self.open.remove(&whole.sequence).into_iter().flat_map(|open| open.block.0);
        let mut parts = BTreeMap::<BlockPlace, LookupBlock>::new();
        for (offset, lookups) in entries {
            parts.entry(whole.part(offset)).or_default().0.insert(offset, lookups);
        }
        self.index.blocks.remove(&whole);
        parts.into_iter().try_for_each(|(place, block)| self.store(place, &block))
    }

    /// Stores the blocks that have changed.
    pub fn flush(&mut self) -> Result<(), PastError> {
        std::mem::take(&mut self.open).into_values().try_for_each(|open| self.close(&open))
    }

    /// Closes the blocks that must leave memory before `place` is opened: another block of the same sequence, or all
    /// blocks if a new sequence finds the memory limit exceeded.
    fn make_room_for(&mut self, place: BlockPlace) -> Result<(), PastError> {
        match self.open.get(&place.sequence) {
            Some(current) if current.place == place => {}
            Some(_) => {
                if let Some(previous) = self.open.remove(&place.sequence) {
                    self.close(&previous)?;
                }
            }
            None => {
                let is_new_sequence = self.seen.insert(place.sequence);
                if is_new_sequence && self.open_records() > OPEN_RECORDS_MAX {
                    self.flush()?;
                }
            }
        }
        Ok(())
    }

    /// Returns the block at `place`, after loading it if necessary.
    fn open(&mut self, place: BlockPlace) -> Result<&mut OpenBlock, PastError> {
        self.make_room_for(place)?;
        Ok(match self.open.entry(place.sequence) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(closed) => {
                let block = match self.index.blocks.get(&place) {
                    Some(id) => self.blocks.get(*id)?,
                    None => LookupBlock::default(),
                };
                let bytes = block.0.values().map(Vec::len).sum();
                closed.insert(OpenBlock { place, block, bytes, has_changed: false })
            }
        })
    }

    fn open_records(&self) -> usize {
        self.open.values().map(|open| open.block.0.len()).sum()
    }

    /// Stores a block and adds it to the index, if it has changed.
    fn close(&mut self, open: &OpenBlock) -> Result<(), PastError> {
        if open.has_changed { self.store(open.place, &open.block) } else { Ok(()) }
    }

    fn store(&mut self, place: BlockPlace, block: &LookupBlock) -> Result<(), PastError> {
        let encoded = block.encode_at(place).map_err(ClassifiedError::internal)?;
        let id = BlockId::of(&encoded);
        self.blocks.put(id, encoded)?;
        self.index.blocks.insert(place, id);
        Ok(())
    }
}
