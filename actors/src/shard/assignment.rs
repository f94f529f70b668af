//! Assigns ranges to the shards of a node, and groups rows by their shard.
//!
//! A *range* consists of the keys whose hashes share a prefix. A *shard* holds the state of several ranges.

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::{Row, RowBatch};

/// Each shard has an equal, contiguous share of all ranges. With 8 ranges and 2 shards, shard 0 has the ranges 0 to 3.
/// If a range is later split into smaller ones, these stay in the same shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardAssignment {
    /// There are `1 << bits` ranges.
    bits: u8,
    shards: usize,
}

/// The rows of a frame, by shard and then in their original order.
#[derive(Debug)]
pub struct GroupedRows<'a> {
    rows: Vec<Row<'a>>,
    /// Where the rows of each shard begin, and where the last ones end.
    starts: Vec<usize>,
}

impl ShardAssignment {
    /// `ranges` must be a power of two. The number of shards is limited to the number of ranges.
    #[must_use]
    pub fn new(ranges: u32, shards: usize) -> Self {
        Self { bits: ranges.trailing_zeros() as u8, shards: shards.clamp(1, ranges as usize) }
    }

    #[must_use]
    pub fn ranges(self) -> u32 {
        1 << self.bits
    }

    #[must_use]
    pub fn shards(self) -> usize {
        self.shards
    }

    #[must_use]
    #[inline]
    pub fn range_of(self, hash: KeyHash) -> RangeId {
        RangeId::of(hash, self.bits)
    }

    #[must_use]
    #[inline]
    pub fn shard_of(self, range: RangeId) -> usize {
        // `index * shards / ranges`. `with_bits` maps the child of a later split back to its parent.
        (range.with_bits(self.bits).index() * self.shards) >> self.bits
    }

    /// The ranges of each shard.
    #[must_use]
    pub fn split(self) -> Vec<Vec<RangeId>> {
        let mut by_shard = vec![Vec::new(); self.shards];
        for range in RangeId::split_evenly(self.ranges()) {
            by_shard[self.shard_of(range)].push(range);
        }
        by_shard
    }

    /// Groups the rows by shard, with a counting sort.
    #[must_use]
    pub fn group(self, batch: &RowBatch) -> GroupedRows<'_> {
        let shard_of = |hash| self.shard_of(self.range_of(hash));
        // One vector holds the counts, then the write cursors, and finally the starts, which saves an allocation. For
        // two shards with 2 and 3 rows:
        //
        //   after counting  [0, 0, 2, 3]   slot s + 2 is the count of shard s
        //   after summing   [0, 0, 2, 5]   slot s + 1 is its write cursor
        //   after writing   [0, 2, 5, 5]   slot s is its start
        let mut starts = vec![0; self.shards + 2];
        for head in batch.heads() {
            starts[shard_of(head.hash) + 2] += 1;
        }
        for slot in 2..starts.len() {
            starts[slot] += starts[slot - 1];
        }

        // The first row is only a placeholder, which the loop overwrites.
        let mut rows = batch.iter().next().map_or_else(Vec::new, |first| vec![first; batch.len()]);
        // Each cursor ends where the next shard begins.
        for row in batch {
            let cursor = &mut starts[shard_of(row.head.hash) + 1];
            rows[*cursor] = row;
            *cursor += 1;
        }
        GroupedRows { rows, starts }
    }
}

impl<'a> GroupedRows<'a> {
    #[must_use]
    pub fn of_shard(&self, shard: usize) -> &[Row<'a>] {
        &self.rows[self.starts[shard]..self.starts[shard + 1]]
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::row::{RowHead, RowPlace};
    use featuregrid_protocol::time::Timestamp;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_shard_gets_the_rows_of_its_ranges_in_order(bits in 0..7_u32, shards in 0_usize..80, hashes: Vec<u64>) {
            let assignment = ShardAssignment::new(1 << bits, shards);
            let mut batch = RowBatch::default();
            for (hash, offset) in hashes.into_iter().map(KeyHash).zip(0..) {
                let place = RowPlace::of(offset);
                let head = RowHead { hash, ts: Timestamp(0), place, present: 1, bad: 0, view: 0, key_len: 0, number_len: 0 };
                batch.push(head, b"key", &[]);
            }
            let grouped = assignment.group(&batch);
            for (shard, ranges) in assignment.split().into_iter().enumerate() {
                prop_assert!(!ranges.is_empty());
                let own = batch.heads().iter().filter(|head| ranges.iter().any(|range| range.contains(head.hash)));
                prop_assert!(own.eq(grouped.of_shard(shard).iter().map(|row| row.head)));
            }
        }
    }
}
