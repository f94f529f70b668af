//! Stored format of the record that `featuregrid store copy` leaves in a copy of an object store.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, Nonce};
use crate::position::OffsetVector;
use crate::row::Position;
use crate::time::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRecord {
    /// The nonce of the first control entry, which identifies the cluster.
    pub cluster: Nonce,
    /// False while the copied objects may be inconsistent with each other.
    pub is_complete: bool,
    /// The holders of the leases that were copied. Any other lease shows that a node has run on the copy.
    pub leases: BTreeSet<Incarnation>,
}

/// What a node does with its cluster's store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreUse {
    #[default]
    Production,
    Drill,
}

/// The times at which the cluster was started from a copy, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreHistory(pub Vec<ClusterRestore>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRestore {
    /// The hash of the [`CopyRecord`].
    pub copy: u64,
    /// Whether the nodes only try the copy, and write to no other system.
    pub is_drill: bool,
    /// Until when the event history of the copy was complete. What the lost cluster did later is not in the store.
    pub copied_at: Timestamp,
    pub restored_at: Timestamp,
    /// The lowest offsets of the copy's snapshots.
    pub snapshots: OffsetVector,
    /// The ends of the log at the restore. Empty until a node has reached the brokers at its start.
    pub ends: OffsetVector,
    /// Set when the log has been searched for the dead letters that the lost cluster replayed. Has the log's earliest
    /// offset for each partition that had already deleted some of the records in question.
    pub unsearched_before: Option<OffsetVector>,
}

impl RestoreHistory {
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.0.iter().any(|restore| restore.is_drill)
    }

    /// When a record became visible, given its `logged` time and that a node has `applied` it then. The lost cluster
    /// has served the records from before a restore, which therefore count from their log time.
    #[must_use]
    pub fn visible_at(&self, at: Position, logged: Timestamp, applied: Timestamp) -> Timestamp {
        match self.0.iter().find(|restore| at.offset < restore.ends.get(at.partition)) {
            Some(restore) => logged.max(restore.copied_at).min(applied),
            None => applied,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_from_before_a_restore_is_visible_from_its_log_time_but_not_before_the_copy() {
        let partition = crate::ids::PartitionId(0);
        let restores = RestoreHistory(vec![ClusterRestore {
            copy: 1,
            is_drill: false,
            copied_at: Timestamp(100),
            restored_at: Timestamp(200),
            snapshots: OffsetVector::default(),
            ends: OffsetVector([(partition, 10)].into()),
            unsearched_before: None,
        }]);
        let visible =
            |offset, logged| restores.visible_at(Position { partition, offset }, Timestamp(logged), Timestamp(210)).0;
        assert_eq!([visible(9, 150), visible(9, 50), visible(9, 300), visible(10, 150)], [150, 100, 210, 210]);
    }
}
