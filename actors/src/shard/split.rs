//! Splits a range into its children in memory (H4 in docs/internals/protocols.md). A range is a prefix of `bits` bits
//! of the key hash, and its children have longer prefixes. The pages with the entities' state stay where they are; only
//! the indexes are new.
//!
//! The threads of a node learn of a split at different times. So a shard also splits a range as soon as a frame or a
//! request names a part of it.

use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;

use super::Shard;
use super::mark::PageMark;
use super::range::{PageEntry, RangeState, spread};
use super::scan::{FIRST_GENERATION, GenerationStarts};

impl Shard {
    /// Splits the next range whose prefix has fewer than `bits` bits. Returns whether there was one.
    pub fn split_next(&mut self, bits: u8) -> bool {
        let Some(parent) = self.ranges().find(|range| range.bits < bits) else { return false };
        self.split_for(parent.with_bits(bits));
        true
    }

    /// Splits the range of which `child` is a part, if the shard has one. A running snapshot scan of that range is
    /// discarded.
    pub fn split_for(&mut self, child: RangeId) {
        let Some(at) = self.ranges.search(KeyHash(child.prefix)) else { return };
        let is_already_split = self.ranges[at].range.bits >= child.bits;
        if is_already_split {
            return;
        }
        let parent = self.ranges.remove(at);
        // A *frontier* holds the log positions that several ranges share. The children join the frontier of the
        // parent's positions, and the parent then leaves it.
        let positions = self.frontiers.positions(parent.frontier).clone();

        // As after a restore, pages are marked as unchanged, and snapshots track changes only from these positions on.
        let mark = PageMark::restored(FIRST_GENERATION);
        let new_child = |range| {
            let frontier = self.frontiers.join(positions.clone());
            let state = RangeState::new(range, Arc::clone(&parent.layout), frontier, GenerationStarts::at(&positions));
            RangeState { duplicates: parent.duplicates.clone(), ..state }
        };
        let mut children: Vec<RangeState> = parent.range.split(child.bits).map(new_child).collect();
        self.frontiers.leave(parent.frontier);
        // Row counts cannot be divided by key, so the first child gets all of them.
        children[0].set_rows(parent.rows_by_view());

        let count = children.len();
        // The children have consecutive range indexes that start at a multiple of `count`. For example, range 3 splits
        // into the four ranges 12 to 15, so a key of range 14 belongs to `children[2]`.
        let child_of = |hash: u64| RangeId::of(KeyHash(hash), child.bits).index() % count;

        // Distribute the event ids that are remembered for deduplication.
        for (partition, view, known) in parent.known_ids(&positions) {
            children[child_of(known.key.0)].ids.insert(partition, view, known);
        }

        // Distribute the entities in memory, and then those on disk. A range has one hash table of pages for each
        // *ladder*, a series of a view's aggregates over time.
        for (ladder, table) in parent.tables.into_iter().enumerate() {
            let hasher = |entry: &PageEntry| spread(entry.hash);
            for state in &mut children {
                state.tables[ladder].reserve(table.len() / count, hasher);
            }
            for entry in table {
                children[child_of(entry.hash)].tables[ladder].insert_unique(
                    hasher(&entry),
                    PageEntry { mark, ..entry },
                    hasher,
                );
            }
        }
        parent.evicted.distribute(&mut children, child_of, mark);

        self.ranges.insert_children(at, children);
    }
}
