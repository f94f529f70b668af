//! What a table's loader remembers about its topic, beside its position.
//!
//! A topic is not a complete record of its table. Compaction and retention remove old versions and tombstones, and a
//! new topic is incomplete until its snapshot has ended. These facts tell the loader and lookups how far to trust it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RejectedKeys;
use crate::ids::{Offset, TopicId};
use crate::time::{TimePeriods, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLedger {
    /// The topic that was read last.
    pub id: Option<TopicId>,
    /// The offsets up to which that topic has been read. Unlike the position, these outlast a comparison.
    pub read: BTreeMap<u32, Offset>,
    /// Whether the table may lack rows of records that were read, as after a change of its fields.
    pub may_lack_read_rows: bool,
    /// Whether partitions were added after records had been read.
    pub has_grown: bool,
    /// Whether the topic is compacted, or was when it was last followed.
    pub is_compacted: bool,
    /// Whether a partition has ever ended with the marker of a transaction.
    pub has_transactions: bool,
    pub key_changes: KeyChanges,
    /// The absent rows for which the last comparison found only a record that had been read before.
    pub orphans: OrphanedRecords,
    pub awaited_snapshot: Option<AwaitedSnapshot>,
    /// The time of the oldest record, if the first load has copied all versions that the topic ever had.
    pub versions_from: Option<Timestamp>,
    /// Covers the times in which the table was removed from the definitions, or its loader missed changes.
    pub unfollowed: TimePeriods,
    /// Set if retention has deleted records before they were read. See [`crate::plan::LostRows::newest`].
    pub newest_lost: Option<Timestamp>,
    pub rejected_keys: RejectedKeys,
    /// When a version last got another time than its record's timestamp, because that was implausible.
    pub last_redated: Option<Timestamp>,
}

/// What is known about updates that change a row's key without a delete, as those of Maxwell do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChanges {
    pub have_occurred: bool,
    /// Whether the old and the new key of a row may be in different partitions, which have no common order.
    pub may_cross_partitions: bool,
    /// Whether compaction may have removed such an update before the loader read it.
    pub may_be_lost: bool,
}

impl KeyChanges {
    /// Notes such an update in a topic with these end offsets.
    pub fn note(&mut self, ends: &BTreeMap<u32, Offset>) {
        self.have_occurred = true;
        self.may_cross_partitions |= ends.values().filter(|end| **end > 0).count() > 1;
    }

    fn warning(self, is_compacted: bool) -> Option<&'static str> {
        if self.may_cross_partitions {
            Some(
                "updates have changed the keys of rows in a topic with several partitions, so their order is uncertain, and rows may be missing or counted twice; write a snapshot and all further changes to a new topic with one partition and no compaction, and change `topic`",
            )
        } else if self.may_be_lost {
            Some(
                "compaction may have removed records while the loader was not running; if one of them changed the key of a row, that row is still counted under its old key; in that case, write a snapshot to a new topic without compaction, and change `topic`",
            )
        } else if self.have_occurred && is_compacted {
            Some(
                "updates have changed the keys of rows without a delete; the old rows are deleted, but the topic is compacted, so a new cluster may find them again; write a snapshot to a new topic without compaction, and change `topic`",
            )
        } else {
            None
        }
    }
}

/// Counts of records that have probably outlived their tombstones, because those went to another partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrphanedRecords {
    pub skipped: u64,
    pub loaded: u64,
}

/// A replaced topic lacks rows of its table. These rows stay while a snapshot may still bring them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedSnapshot {
    pub missing: u64,
    /// When a comparison first found this count.
    pub since: Timestamp,
}

impl TopicLedger {
    #[must_use]
    pub fn warnings(&self, table: &str) -> Vec<String> {
        let accept = format!("`featuregrid tables sync {table} --accept`");
        let OrphanedRecords { skipped, loaded } = self.orphans;
        let mut warnings = Vec::new();

        if self.has_grown {
            warnings.push(
                "partitions were added to the topic, so a deleted row can stay in its old partition, where a new cluster would find it; write a snapshot to a new topic, and change `topic`".to_owned(),
            );
        }
        warnings.extend(self.key_changes.warning(self.is_compacted).map(str::to_owned));
        if skipped > 0 {
            warnings.push(format!(
                "{skipped} deleted rows stay deleted, although the topic still has an old record of each; {accept} would load them again"
            ));
        }
        if loaded > 0 {
            warnings.push(format!(
                "the last comparison loaded {loaded} absent rows from old records; if they had been deleted, publish their tombstones again"
            ));
        }
        if let Some(AwaitedSnapshot { missing, .. }) = self.awaited_snapshot.filter(AwaitedSnapshot::is_counted) {
            warnings.push(format!(
                "the topic is new, and was missing {missing} rows at the last comparison; they are kept while its snapshot makes progress, or until {accept}"
            ));
        }
        warnings
    }
}

impl AwaitedSnapshot {
    /// The state before the first comparison with the new topic.
    pub const UNCOUNTED: Self = Self { missing: u64::MAX, since: Timestamp::MIN };

    fn is_counted(&self) -> bool {
        *self != Self::UNCOUNTED
    }
}
