//! Deduplicates rows that come in any order: of the rows with one event id, the earliest counts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;

/// Partition, view, key hash and id hash: the scope of an id is the same as in serving.
type ScopedId = (PartitionId, u16, u64, u128);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdOccurrence {
    First,
    Duplicate,
    /// The row is earlier than another, which is therefore the duplicate. It has this index if it is stored.
    Replaces(Option<usize>),
}

/// The time and the index of the earliest row of each id. Ids never expire, because any time may still follow.
#[derive(Debug, Default)]
pub(super) struct EarliestIds(BTreeMap<ScopedId, (Timestamp, Option<usize>)>);

impl EarliestIds {
    /// `index` is where the caller stores the row unless it is a duplicate.
    pub(super) fn insert(&mut self, partition: PartitionId, row: &Row<'_>, index: Option<usize>) -> IdOccurrence {
        let Some(id) = row.id else { return IdOccurrence::First };
        match self.0.entry((partition, row.head.view, row.head.hash.0, id.hash)) {
            Entry::Vacant(entry) => {
                entry.insert((row.head.ts, index));
                IdOccurrence::First
            }
            Entry::Occupied(entry) if entry.get().0 <= row.head.ts => IdOccurrence::Duplicate,
            Entry::Occupied(mut entry) => IdOccurrence::Replaces(entry.insert((row.head.ts, index)).1),
        }
    }

    /// An upper estimate: nodes of the tree are at least half full.
    pub(super) fn bytes(&self) -> usize {
        2 * self.0.len() * size_of::<(ScopedId, Timestamp, Option<usize>)>()
    }
}
