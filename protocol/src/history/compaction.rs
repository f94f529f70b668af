//! The stored state of the compaction of the event history (`docs/internals/protocols.md`, section K).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{HistoryFileName, UtcDay};
use crate::ids::{ControlIndex, PartitionId};

/// Stored once per cluster from format level 5 on, and changed only by conditional writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionRecord {
    /// The last erasure whose pass over the objects has begun. Nothing is merged until that pass is complete.
    pub erasure: ControlIndex,
    /// The merged file that was begun last. It may still be written, and its originals may still exist.
    pub pending: Option<HistoryFileName>,
    /// The first day of each partition that may have files to merge.
    pub next_days: BTreeMap<PartitionId, UtcDay>,
}
