//! The stored objects of a fill, which recomputes the lookups of past events. A lookup is a value from a table or a
//! view with which a derived source enriches an event. Readers use a fill's values instead of the values stored in the
//! records (`docs/internals/protocols.md`, section L, rule R12).
//!
//! A fill stores *blocks* and one *index*. A block holds the values of a fixed interval of records, its *place*. A
//! block with long values is divided into *parts*. Each is a block with its own place, and keeps the offsets that its
//! records had in the whole block.
//!
//! ```text
//! index   all blocks that are in force after one fill, including those of earlier fills
//! block   zstd of (offset, length, encoded lookups) per record | skippable zstd frame with the block's place
//! ```
//!
//! A block is named by its hash, and an index is created only if absent, so all readers of a fill get the same values.
//!
//! Each block includes its place, so that two places with equal values still get different hashes and separate objects.
//! An erasure rewrites a block to empty the entries of erased records, and in a shared object that would also empty the
//! entries of unrelated records.
//!
//! A value needs a repair, which is another fill, if it is marked as approximate.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{self, CodecError, StoredRecord};
use crate::erasure::rewritten;
use crate::ids::{Offset, PartitionId};
use crate::import::ImportId;
use crate::plan::SourcePlan;
use crate::varint::{ByteReader, CorruptState, put};

/// The offsets that one block covers: about half a megabyte of typical lookups. A repair rewrites whole blocks.
const BLOCK_OFFSETS: Offset = 1 << 14;
/// The parts into which a large block is divided.
const BLOCK_PARTS: u64 = 16;
/// The place of a part has this bit in its number.
const PART_BIT: u64 = 1 << 63;
/// The magic number of a skippable frame of zstd.
const PLACE_FRAME: [u8; 4] = [0x5d, 0x2a, 0x4d, 0x18];

/// A sequence of records with stable numbering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecordSequence {
    Partition(u32),
    /// The stored rows of one import. Row numbers across all imports are not stable, because an interval can be
    /// replaced.
    Import(ImportId),
}

/// Identifies the records that a block covers: the block with index `number` in `sequence`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlockPlace {
    pub sequence: RecordSequence,
    pub number: u64,
}

impl BlockPlace {
    /// The block that covers a record of `source`, and the record's offset within that block.
    #[must_use]
    pub fn of(source: &SourcePlan, partition: PartitionId, offset: Offset) -> (Self, Offset) {
        // Events that were imported from files form a virtual partition, whose offsets number the rows of all imports.
        if partition.is_import()
            && let Some(import) = &source.past.import
            && let Some(interval) = import.interval_of_row(offset)
        {
            return Self::in_sequence(RecordSequence::Import(interval.id), interval.stored_row(offset));
        }
        Self::in_sequence(RecordSequence::Partition(partition.number()), offset)
    }

    /// Like [`Self::of`], for a record's number within `sequence`.
    #[must_use]
    pub fn in_sequence(sequence: RecordSequence, offset: Offset) -> (Self, Offset) {
        (Self { sequence, number: offset / BLOCK_OFFSETS }, offset % BLOCK_OFFSETS)
    }

    /// The part of this block that has the record at `offset_in_block`, if the block is divided.
    #[must_use]
    pub fn part(self, offset_in_block: Offset) -> Self {
        let part = offset_in_block / (BLOCK_OFFSETS / BLOCK_PARTS);
        Self { number: PART_BIT | (self.number * BLOCK_PARTS + part), ..self }
    }

    #[must_use]
    pub fn is_part(self) -> bool {
        self.number & PART_BIT != 0
    }

    /// Reads the place that [`LookupBlock::encode_at`] wrote into a stored block.
    #[must_use]
    pub fn of_block(stored: &[u8]) -> Option<Self> {
        // Remove the trailer that a block has if an erasure has rewritten it.
        let content = rewritten::unseal(stored).map_or(stored, |file| file.content);
        let compressed_bytes = zstd::zstd_safe::find_frame_compressed_size(content).ok()?;
        let frame = content.get(compressed_bytes..)?;
        // Skip the magic number and the length of the skippable frame.
        let place = frame.strip_prefix(&PLACE_FRAME)?.get(size_of::<u32>()..)?;
        codec::decode_body(place, LookupBlock::NAME).ok()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlockId(pub u64);

impl BlockId {
    #[must_use]
    pub fn of(encoded: &[u8]) -> Self {
        Self(xxh3_64(encoded))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillIndex {
    pub blocks: BTreeMap<BlockPlace, BlockId>,
    /// The offset before which no value needs a repair, by partition number.
    pub ends: BTreeMap<u32, Offset>,
    /// Whether some values before `ends` still need a repair, because the view that they were read from had approximate
    /// lookups itself, or because their events were dated ahead.
    pub has_inherited: bool,
    /// The number of lookups that this fill computed.
    pub computed: u64,
    /// The number of events whose values the fill changed, although they were neither marked nor newly imported.
    pub corrected: u64,
    pub warnings: Vec<String>,
}

impl FillIndex {
    /// The place that has a record of the block `whole`: that block itself, or one of its parts.
    #[must_use]
    pub fn place_of(&self, whole: BlockPlace, offset_in_block: Offset) -> BlockPlace {
        let is_divided = self.blocks.range(whole.part(0)..=whole.part(BLOCK_OFFSETS - 1)).next().is_some();
        if is_divided { whole.part(offset_in_block) } else { whole }
    }
}

impl StoredRecord for FillIndex {
    const KIND: u16 = 72;
    const VERSION: u16 = 1;
    const NAME: &'static str = "index of a fill";
    const IS_LARGE: bool = true;
}

/// Encoded [`RecordLookups`](super::RecordLookups), by the offset in the block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LookupBlock(pub BTreeMap<Offset, Vec<u8>>);

impl LookupBlock {
    const NAME: &'static str = "block of a fill";

    /// # Errors
    /// Memory for the compression runs out.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let mut plain = Vec::new();
        for (offset, lookups) in &self.0 {
            put(&mut plain, (*offset).into());
            put(&mut plain, lookups.len() as u128);
            plain.extend_from_slice(lookups);
        }
        zstd::bulk::compress(&plain, 1).map_err(|_| CodecError::Body(Self::NAME))
    }

    /// Encodes the block for storage, followed by its place.
    ///
    /// # Errors
    /// As [`Self::encode`].
    pub fn encode_at(&self, place: BlockPlace) -> Result<Vec<u8>, CodecError> {
        let place = codec::encode_body(&place, Self::NAME)?;
        Ok([&self.encode()?[..], &PLACE_FRAME, &(place.len() as u32).to_le_bytes(), &place].concat())
    }

    /// # Errors
    /// The bytes are not those of the block `id`.
    pub fn decode(id: BlockId, bytes: &[u8]) -> Result<Self, CodecError> {
        if !rewritten::has_checksum(bytes, id.0) {
            return Err(CodecError::Damaged(Self::NAME));
        }
        zstd::decode_all(bytes).ok().and_then(|plain| Self::take(&plain).ok()).ok_or(CodecError::Body(Self::NAME))
    }

    /// Parses a decompressed block. Offsets and lengths are varints, which `put` writes and `small` reads.
    fn take(plain: &[u8]) -> Result<Self, CorruptState> {
        let mut input = ByteReader(plain);
        let mut records = Vec::new();
        while !input.0.is_empty() {
            let offset = input.small()?;
            let length = input.small()?;
            records.push((offset, input.take(length)?.to_vec()));
        }
        Ok(Self(records.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_blocks_of_two_places_have_two_names() {
        let block = LookupBlock([(3, vec![1])].into());
        let [one, other] = [0, 1].map(|number| {
            let (place, _) = BlockPlace::in_sequence(RecordSequence::Partition(number), 3);
            let stored = block.encode_at(place).unwrap();
            let id = BlockId::of(&stored);
            for stored in [stored.clone(), rewritten::seal(stored, id.0)] {
                assert_eq!(BlockPlace::of_block(&stored), Some(place));
                assert_eq!(LookupBlock::decode(id, &stored).unwrap(), block);
            }
            id
        });
        assert_ne!(one, other);
    }

    #[test]
    fn block_decodes_only_under_its_own_name() {
        let block = LookupBlock([(0, vec![1, 2]), (9_000, Vec::new())].into());
        let mut bytes = block.encode().unwrap();
        let id = BlockId::of(&bytes);
        assert_eq!(LookupBlock::decode(id, &bytes), Ok(block));
        bytes[7] ^= 1;
        assert_eq!(LookupBlock::decode(id, &bytes), Err(CodecError::Damaged(LookupBlock::NAME)));
    }
}
