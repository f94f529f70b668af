//! Finds the duplicates among the rows of a bucket.
//!
//! Rows with different ids do not affect each other. So if the ids do not fit into memory, each of several passes takes
//! a share of them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::Deref;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

use super::rows::{DuplicateRule, RowChunk, RowList, RowOrigin};
use crate::dedup::KnownIds;

/// An upper estimate for both kinds of index.
const ID_BYTES: usize = 128;

/// Partition, view, key hash and id hash: the scope of an id is the same as in serving.
type ScopedId = (PartitionId, u16, u64, u128);

/// A bit for each row of the bucket; empty if none has an id.
pub(super) struct DuplicateRows(Vec<u64>);

impl DuplicateRows {
    /// `chunks` returns the rows of `list`.
    pub(super) fn find<C: Deref<Target = RowChunk<RowOrigin>>, I: Iterator<Item = io::Result<C>>>(
        plan: &Plan,
        (list, memory): (&RowList<RowOrigin>, usize),
        chunks: impl Fn() -> I,
    ) -> io::Result<Self> {
        let mut found = Self(vec![0; if list.ids == 0 { 0 } else { list.rows.div_ceil(64) }]);
        let shares = (list.ids * ID_BYTES).div_ceil(memory.max(1)) as u64;
        for share in 0..shares {
            let mut known = KnownIds::default();
            // These never expire, because any time may still follow.
            let mut earliest: BTreeMap<ScopedId, (Timestamp, usize)> = BTreeMap::new();
            let mut indexes = 0..;
            for chunk in chunks() {
                for ((RowOrigin { partition, rule, .. }, row), index) in chunk?.iter().zip(&mut indexes) {
                    let Some(id) = row.id.filter(|id| (id.hash >> 64) as u64 % shares == share) else { continue };
                    let view = &plan.views[usize::from(row.head.view)];
                    let source = plan.source_of(view);
                    let duplicate = match rule {
                        DuplicateRule::Always => None,
                        DuplicateRule::FirstToArrive | DuplicateRule::AlwaysWithId => {
                            (!known.admit(partition, view.id, &row, source.id_rules(partition))).then_some(index)
                        }
                        DuplicateRule::Earliest => {
                            match earliest.entry((partition, row.head.view, row.head.hash.0, id.hash)) {
                                Entry::Vacant(entry) => {
                                    entry.insert((row.head.ts, index));
                                    None
                                }
                                Entry::Occupied(entry) if entry.get().0 <= row.head.ts => Some(index),
                                Entry::Occupied(mut entry) => Some(entry.insert((row.head.ts, index)).1),
                            }
                        }
                    };
                    duplicate.into_iter().for_each(|index| found.0[index / 64] |= 1 << (index % 64));
                }
            }
        }
        Ok(found)
    }

    #[inline]
    pub(super) fn contains(&self, index: usize) -> bool {
        self.0.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }
}
