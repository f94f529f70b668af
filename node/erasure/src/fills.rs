//! Finds and erases entries in the fills of one derived source.
//!
//! A fill stores the values that were looked up for past records, in blocks that each cover one interval of records (a
//! *place*). Several fills may have a block for the same place. An entry contains no entity key, so only its record
//! tells whom it belongs to.
//!
//! The caller therefore works in three steps:
//! 1. Register all blocks, with `add_index` and `add_block`.
//! 2. Get the `entries` of each record, and call `mark_found` for those that belong to a key that is being erased.
//! 3. Call `erase_found` to empty these entries, or `search` to count them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_protocol::codec;
use featuregrid_protocol::derived::{BlockId, BlockPlace, FillIndex, LookupBlock, RecordSequence};
use featuregrid_protocol::erasure::rewritten;
use featuregrid_protocol::ids::{ControlIndex, Offset};

use crate::mentions::MentionSearch;
use crate::store::{ObjectReport, PassStore};

pub(crate) struct SourceFills<'a> {
    store: PassStore<'a>,
    source: String,
    /// The place of every registered block.
    places: BTreeMap<BlockId, BlockPlace>,
    /// The blocks of the current fill, which is the one that backfills read.
    in_force: BTreeSet<BlockId>,
    /// The loaded blocks of one whole place and of one of its parts, because only some fills may have divided it.
    open: BTreeMap<BlockPlace, BTreeMap<BlockId, LookupBlock>>,
    /// The entries that were passed to `mark_found`, and are still stored.
    found: BTreeMap<BlockId, BTreeSet<Offset>>,
}

/// What one fill has looked up for a record.
pub(crate) struct FillEntry {
    block: BlockId,
    /// The record's offset, relative to the start of the block.
    offset: Offset,
    pub(crate) is_in_force: bool,
    /// The encoded lookups; empty if the entry was erased.
    pub(crate) lookups: Vec<u8>,
}

impl<'a> SourceFills<'a> {
    pub(crate) fn new(store: PassStore<'a>, source: &str) -> Self {
        Self {
            store,
            source: source.to_owned(),
            places: BTreeMap::new(),
            in_force: BTreeSet::new(),
            open: BTreeMap::new(),
            found: BTreeMap::new(),
        }
    }

    fn key(&self, block: BlockId) -> ObjectKey {
        ObjectKey::LookupBlock(self.source.clone(), block)
    }

    /// Registers the blocks of the fill that the control log entry `entry` began. A fill's index lists its blocks.
    pub(crate) fn add_index(&mut self, entry: ControlIndex, is_in_force: bool) -> anyhow::Result<()> {
        let Some(bytes) = self.store.get(&ObjectKey::FillIndex(self.source.clone(), entry), None)? else {
            return Ok(());
        };
        for (place, block) in codec::decode::<FillIndex>(&bytes)?.blocks {
            self.places.insert(block, place);
            if is_in_force {
                self.in_force.insert(block);
            }
        }
        Ok(())
    }

    /// Registers a block, which no index lists if its fill is unfinished. Must be called after all indexes were added.
    pub(crate) fn add_block(&mut self, block: BlockId) -> anyhow::Result<()> {
        if !self.places.contains_key(&block)
            && let Some(bytes) = self.store.get(&self.key(block), None)?
        {
            // Decoded only to detect damage.
            LookupBlock::decode(block, &bytes)?;
            self.places.insert(block, BlockPlace::of_block(&bytes).context("it belongs to no fill")?);
        }
        Ok(())
    }

    /// The entries of all fills for one record. Only the blocks of one place are cached, so calls should be in offset
    /// order.
    pub(crate) fn entries(&mut self, sequence: RecordSequence, offset: Offset) -> anyhow::Result<Vec<FillEntry>> {
        let (whole, offset_in_block) = BlockPlace::in_sequence(sequence, offset);
        let places = [whole, whole.part(offset_in_block)];
        self.open.retain(|place, _| places.contains(place));
        for place in places {
            if !self.open.contains_key(&place) {
                self.open.insert(place, self.load(place)?);
            }
        }

        let entries = self.open.values().flatten().filter_map(|(&block, entries)| {
            let lookups = entries.0.get(&offset_in_block)?.clone();
            Some(FillEntry { block, offset: offset_in_block, is_in_force: self.in_force.contains(&block), lookups })
        });
        Ok(entries.collect())
    }

    fn load(&self, place: BlockPlace) -> anyhow::Result<BTreeMap<BlockId, LookupBlock>> {
        let mut blocks = BTreeMap::new();
        for (&block, _) in self.places.iter().filter(|(_, block_place)| **block_place == place) {
            if let Some(bytes) = self.store.get(&self.key(block), None)? {
                let decoded = LookupBlock::decode(block, &bytes);
                blocks.insert(block, decoded.map_err(|error| self.store.damaged(&self.key(block), error))?);
            }
        }
        Ok(blocks)
    }

    pub(crate) fn mark_found(&mut self, entry: &FillEntry) {
        self.found.entry(entry.block).or_default().insert(entry.offset);
    }

    /// Empties the entries that were found.
    pub(crate) fn erase_found(&mut self) -> anyhow::Result<()> {
        for (id, offsets) in std::mem::take(&mut self.found) {
            // The cached blocks become outdated.
            self.open.clear();
            self.store.update(&self.key(id), |bytes| {
                let mut block = LookupBlock::decode(id, &bytes)?;
                block.0.extend(offsets.iter().map(|offset| (*offset, Vec::new())));
                // A block's id is the hash of its original content. `seal` adds a trailer that makes the new content
                // valid under that id.
                let replacement = Some(rewritten::seal(block.encode_at(self.places[&id])?, id.0));
                Ok(ObjectReport { replacement, ..ObjectReport::default() })
            })?;
        }
        Ok(())
    }

    /// Counts the found entries of one block, and the *mentions*: other entries that contain the text of a key. Must be
    /// called after all records were examined.
    pub(crate) fn search(
        &mut self,
        id: BlockId,
        bytes: &[u8],
        mentions: &MentionSearch,
    ) -> anyhow::Result<ObjectReport> {
        let found = self.found.remove(&id).unwrap_or_default();
        let block = LookupBlock::decode(id, bytes)?;
        let others = block.0.into_iter().filter(|(offset, _)| !found.contains(offset));
        let mention_count = others.filter(|(_, lookups)| mentions.is_in(lookups)).count() as u64;
        Ok(ObjectReport { found: found.len() as u64, mentions: mention_count, replacement: None })
    }
}
