//! Stored formats of backfills in the control log (PROTOCOLS G).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::diagnostics::quotation::QuotingMessage;
use crate::ids::{Offset, PartitionId, SourceId};
use crate::import::{ImportChange, SourceImport};
use crate::position::{LogCursor, OffsetVector};
use crate::time::Timestamp;

/// All that nodes need to prepare the same views from the same records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillRequest {
    /// Text of the definitions that answer after the switch.
    #[serde(with = "crate::shared::text")]
    pub definitions: Arc<str>,
    /// The views that keep none of their state.
    pub rebuild: BTreeSet<String>,
    pub sources: BTreeMap<SourceId, SourceBackfill>,
    /// What to read. A partition of a prepared view that is not listed is read from its beginning.
    pub partitions: BTreeMap<PartitionId, PartitionBackfill>,
    /// Where the partitions of new sources ended. The switch waits until live ingest is there.
    pub ends: OffsetVector,
    /// Its stored form depends on the format level ([`ControlChange::backfill`](crate::control::ControlChange::backfill)).
    #[serde(skip)]
    pub import: Option<ImportChange>,
    /// Stored beside the request too.
    #[serde(skip)]
    pub fill: FillRequest,
}

/// The derived sources that get a fill although their definitions may be the same, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillRequest {
    /// All their lookups are computed.
    pub refill: BTreeSet<String>,
    /// Their marked values are computed. Only the cluster itself asks for that.
    pub repair: BTreeSet<String>,
    /// Whether fills continue without files of the event history that are gone.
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
    /// T of the source. A new feature uses an existing column only if that is whole at this time.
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

/// The records of a partition come from the event history up to `history_end`, and from the log from `log_start` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBackfill {
    pub start: LogCursor,
    pub history_end: Offset,
    /// Beyond `history_end` if neither has the records in between.
    pub log_start: Offset,
}

impl PartitionBackfill {
    /// Reads no history.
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
