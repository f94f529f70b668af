//! What a table's loader remembers about its topic, beside its position.
//!
//! A topic is not a complete record of its table. Compaction and retention remove old versions and tombstones, and a
//! new topic is incomplete until its snapshot has ended. These facts tell the loader and lookups how far to trust it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RejectedKeys;
use crate::ids::{Offset, TopicId};
use crate::time::{TimeRange, Timestamp};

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
    /// Whether an update has changed a row's key, without a delete for the old key.
    pub has_implied_deletes: bool,
    /// The absent rows for which the last comparison found only a record that had been read before.
    pub orphans: OrphanedRecords,
    pub awaited_snapshot: Option<AwaitedSnapshot>,
    /// The time of the oldest record, if the first load has copied all versions that the topic ever had.
    pub versions_from: Option<Timestamp>,
    /// Covers the times in which the table was removed from the definitions, or its loader missed changes.
    pub unfollowed: TimeRange,
    /// Set if retention has deleted records before they were read. See [`crate::plan::LostRows::newest`].
    pub newest_lost: Option<Timestamp>,
    pub rejected_keys: RejectedKeys,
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
        if self.has_implied_deletes {
            warnings.push(
                "updates have changed the keys of rows without a delete; the old rows are deleted, but if the topic is compacted, a new cluster may find them again; to prevent that, write a snapshot to a new topic, and change `topic`".to_owned(),
            );
        }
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
                "the topic is new, and lacked {missing} rows at the last comparison; they stay while its snapshot makes progress, or until {accept}"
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
