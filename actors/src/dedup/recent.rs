//! Remembers the rows that a range has recently dropped as duplicates. A sink must not send records for them, but
//! checks only later, when their event ids may have expired.

use std::collections::{BTreeSet, VecDeque};

use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::row::RowPlace;

const DUPLICATES_MAX: usize = 1024;

type DroppedRow = (PartitionId, ViewId, RowPlace);

/// A bounded set of the most recent duplicates. The set is not part of snapshots or digests.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentDuplicates {
    rows: BTreeSet<DroppedRow>,
    oldest_first: VecDeque<DroppedRow>,
}

impl RecentDuplicates {
    pub(crate) fn insert(&mut self, row: DroppedRow) {
        if self.oldest_first.len() == DUPLICATES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.rows.remove(&oldest);
        }
        self.rows.insert(row);
        self.oldest_first.push_back(row);
    }

    pub(crate) fn contains(&self, row: DroppedRow) -> bool {
        self.rows.contains(&row)
    }
}
