//! The stored format of a *bundle*: the segments that one node has made for several partitions of a derived source, in
//! one object (`docs/internals/protocols.md`, section L, rule R17).
//!
//! ```text
//! bundle   length of the index, index as `codec` encodes it, the segments
//! ```
//!
//! Bundles are numbered within their *lane*. Each node has a lane, and each partition continues in exactly one.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, StoredRecord};
use crate::ids::{Offset, PartitionId, SourceId};
use crate::table_log::SegmentHead;
use crate::varint::{ByteReader, put};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LaneId(pub u32);

impl LaneId {
    /// The lane of a partition that is in no bundle yet.
    pub const ENTRY: Self = Self(0);

    /// The lane of a node that writes these partitions. No two nodes have the same lowest partition. Unlike their names,
    /// these numbers are used again when nodes are replaced, so that abandoned lanes do not accumulate.
    #[must_use]
    pub fn of_writer(partitions: &[PartitionId]) -> Self {
        partitions.iter().map(|partition| Self(partition.number() + 1)).min().unwrap_or(Self::ENTRY)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BundleId {
    pub lane: LaneId,
    pub number: u64,
}

/// The last segment that a partition has in a lane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionTail {
    pub head: SegmentHead,
    /// The lane of the partition's next segment.
    pub next_lane: LaneId,
    /// The end of the partition's previous segment in this lane, or 0.
    pub earlier_end: Offset,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleIndex {
    /// By partition number, for every partition in this bundle or in an earlier one of the lane. So the last bundle
    /// describes its whole lane, and a binary search finds the bundle of an offset.
    pub tails: BTreeMap<u32, PartitionTail>,
    /// The size of each segment in this bundle, by partition number. The segments are stored in that order.
    pub sizes: BTreeMap<u32, u64>,
}

impl StoredRecord for BundleIndex {
    const KIND: u16 = 91;
    const VERSION: u16 = 1;
    const NAME: &'static str = "bundle of derived segments";
}

/// Where a segment lies in its bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BundledSegment {
    pub partition: u32,
    pub offsets: Range<Offset>,
    pub bytes: Range<u64>,
}

/// The beginning of a stored bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BundleHead {
    pub index: BundleIndex,
    pub segments: Vec<BundledSegment>,
}

/// Tells other nodes that a segment exists, so that they need not poll for it. It may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentNotice {
    /// The log of a table has reached this offset.
    Table(SourceId, Offset),
    Bundle(SourceId, BundleId),
}

impl BundleIndex {
    /// The end of a partition's segments in this lane, up to this bundle.
    #[must_use]
    pub fn end(&self, partition: u32) -> Offset {
        self.tails.get(&partition).map_or(0, |tail| tail.head.end)
    }

    /// Like [`Self::end`], without this bundle.
    #[must_use]
    pub fn earlier_end(&self, partition: u32) -> Offset {
        match self.tails.get(&partition) {
            Some(tail) if self.sizes.contains_key(&partition) => tail.earlier_end,
            _ => self.end(partition),
        }
    }

    /// Builds the bundle from the encoded segments of the partitions in `sizes`, whose sizes may have changed.
    ///
    /// # Errors
    /// The index is too large.
    pub fn encode<'s>(mut self, segment_of: impl Fn(u32) -> &'s [u8]) -> Result<Vec<u8>, CodecError> {
        for (partition, size) in &mut self.sizes {
            *size = segment_of(*partition).len() as u64;
        }
        let index = codec::encode(&self)?;

        let mut out = Vec::new();
        put(&mut out, index.len() as u128);
        out.extend(index);
        for partition in self.sizes.keys() {
            out.extend_from_slice(segment_of(*partition));
        }
        Ok(out)
    }
}

impl BundleHead {
    /// Decodes the first bytes of a bundle.
    ///
    /// # Errors
    /// The bytes end within the index, or the object is damaged or of a newer release.
    pub fn decode(start: &[u8]) -> Result<Self, CodecError> {
        let mut input = ByteReader(start);
        let encoded = input.small().and_then(|length| input.take(length));
        let index: BundleIndex = codec::decode(encoded.map_err(|_| CodecError::Foreign(BundleIndex::NAME))?)?;

        let mut segments = Vec::new();
        let mut at = (start.len() - input.0.len()) as u64;
        for (&partition, size) in &index.sizes {
            let head = &index.tails.get(&partition).ok_or(CodecError::Body(BundleIndex::NAME))?.head;
            segments.push(BundledSegment { partition, offsets: head.first..head.end, bytes: at..at + size });
            at += size;
        }
        Ok(Self { index, segments })
    }

    /// The size of the whole bundle.
    #[must_use]
    pub fn bundle_bytes(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.bytes.end)
    }
}

impl BundledSegment {
    /// # Errors
    /// The bundle is truncated.
    pub fn within<'b>(&self, bundle: &'b [u8]) -> Result<&'b [u8], CodecError> {
        bundle.get(self.bytes.start as usize..self.bytes.end as usize).ok_or(CodecError::Damaged(BundleIndex::NAME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(first: Offset, end: Offset, earlier_end: Offset) -> PartitionTail {
        PartitionTail { head: SegmentHead { first, end, ..SegmentHead::default() }, next_lane: LaneId(7), earlier_end }
    }

    #[test]
    fn bundle_reads_back_and_names_the_ends_before_it() {
        let tails = [(1, tail(5, 9, 3)), (2, tail(0, 4, 0)), (3, tail(6, 8, 6))].into();
        let index = BundleIndex { tails, sizes: [(1, 0), (3, 0)].into() };
        let bytes = index.encode(|partition| if partition == 1 { &b"one"[..] } else { &b"three"[..] }).unwrap();

        let head = BundleHead::decode(&bytes).unwrap();
        let found = head.segments.iter().map(|it| (it.partition, it.offsets.clone(), it.within(&bytes).unwrap()));
        assert_eq!(Vec::from_iter(found), [(1, 5..9, &b"one"[..]), (3, 6..8, &b"three"[..])]);
        assert_eq!(head.bundle_bytes(), bytes.len() as u64);
        assert_eq!([0, 1, 2, 3].map(|partition| head.index.earlier_end(partition)), [0, 3, 4, 6]);

        assert!(head.segments[1].within(&bytes[..bytes.len() - 1]).is_err());
        assert!(BundleHead::decode(&bytes[..20]).is_err());
    }
}
