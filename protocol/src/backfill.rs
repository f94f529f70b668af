//! Stored formats of backfills in the control log, the cluster's log of definition changes. See section G of
//! docs/internals/protocols.md.
//!
//! A backfill computes new features from past events. One control entry starts it, and all nodes then build hidden
//! *prepared views*. A second entry ends it, usually with the *switch* that makes these views serve reads. For derived
//! sources, a *fill* first computes the lookups of the past events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::diagnostics::quotation::QuotingMessage;
use crate::ids::{Offset, PartitionId, SourceId};
use crate::import::{ImportChange, SourceImport};
use crate::position::{LogCursor, OffsetVector};
use crate::time::Timestamp;

/// Everything that the nodes need to build identical prepared views from the same records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillRequest {
    /// The text of the definitions that are served after the switch.
    #[serde(with = "crate::shared::text")]
    pub definitions: Arc<str>,
    /// The views that are recomputed from scratch.
    pub rebuild: BTreeSet<String>,
    pub sources: BTreeMap<SourceId, SourceBackfill>,
    /// What to read. A partition of a prepared view that is not listed is read from its beginning.
    pub partitions: BTreeMap<PartitionId, PartitionBackfill>,
    /// The end offsets of the partitions of new sources. The switch waits until live ingest has reached them.
    pub ends: OffsetVector,
    /// The import that this backfill applies. Stored separately, in a form that depends on the format level
    /// ([`ControlChange::backfill`](crate::control::ControlChange::backfill)).
    #[serde(skip)]
    pub import: Option<ImportChange>,
    /// The explicitly requested fills. Also stored separately.
    #[serde(skip)]
    pub fill: FillRequest,
    /// The sources of events that give way to new ones of the same names. Also stored separately.
    #[serde(skip)]
    pub replace: BTreeSet<String>,
}

/// The names of the derived sources whose lookups are recomputed even if their definitions are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillRequest {
    /// The sources whose lookups are all recomputed.
    pub refill: BTreeSet<String>,
    /// The sources whose approximate (marked) lookups are recomputed. Only the cluster itself requests this.
    pub repair: BTreeSet<String>,
    /// Whether fills continue if event history files are missing.
    pub allow_gap: bool,
}

impl FillRequest {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceBackfill {
    /// The source's newest event time. A new feature reuses existing state only if that state has all events of the
    /// feature's window at this time.
    pub clock: Timestamp,
    /// The time of the newest event that the prepared views will lack; [`Timestamp::MIN`] if they lack none.
    pub newest_missing: Timestamp,
    /// Only in an entry of format level 3: replaces the source's import.
    pub import: Option<SourceImport>,
}

impl SourceBackfill {
    #[must_use]
    pub fn at(clock: Timestamp) -> Self {
        Self { clock, newest_missing: Timestamp::MIN, import: None }
    }
}

/// Where a backfill finds the records of one partition, by offset:
///
/// ```text
/// start.next  .. history_end   in the event history, the copy of the log in the object store
/// history_end .. log_start     lost; usually empty
/// log_start   ..               in the log
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBackfill {
    /// The first offset to read, and the partition's maximum event time before that offset.
    pub start: LogCursor,
    pub history_end: Offset,
    /// Greater than `history_end` if the records in between are in neither the history nor the log.
    pub log_start: Offset,
}

impl PartitionBackfill {
    /// A backfill that reads only the log, starting at `next`.
    #[must_use]
    pub fn from_offset(next: Offset) -> Self {
        Self { start: LogCursor::start(next), history_end: next, log_start: next }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackfillEnd {
    /// The prepared views take over.
    Switched,
    Cancelled,
    /// Records cannot be read, for this reason.
    Failed(QuotingMessage),
}
