//! The requests and replies of a shard actor, which holds the entities of several key ranges. A *slice* is one step of
//! a long operation. A permit in a message provides backpressure.
//!
//! A view's windows are grouped into *ladders*, and a *page* is the state of one entity in one ladder. *Canonical*
//! bytes are the encoding that is the same on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, RangePositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::snapshot::SnapshotPage;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::meter::{AnswerCharge, AnswerMeter};
use crate::shard::{
    ActorFacts, AnswerTable, CleanupProgress, EntityExplanation, ExplainQuery, FrameBatch, HotKey, InstallError,
    PartitionCopies, RecordQuery, RestoreSlice, ResultSelection, RowCounts, ScannedRange, SnapshotScope, StoredKey,
    StoredRow, SweepBudget, TableSection,
};
use crate::sinks::{RangeEvaluation, RangeTask, SinkEvaluator};

use crate::window::AsOf;

/// An entity key and an evaluation time.
#[derive(Clone, Debug)]
pub struct EntityLookup {
    /// Canonical key bytes.
    pub key: Arc<[u8]>,
    pub as_of: AsOf,
}

/// A read of one view of one entity.
#[derive(Clone, Copy, Debug)]
pub struct ShardReadItem {
    /// Index into [`ShardRead::entities`], and the entity's row in [`ShardRead::sent`].
    pub entity: usize,
    /// Index into [`ShardRead::selections`].
    pub selection: usize,
    /// The hash of the entity's key.
    pub hash: KeyHash,
}

/// A batch of reads, all answered from the same state, even at different evaluation times.
#[derive(Clone, Debug)]
pub struct ShardRead {
    /// The plan by which views and results are numbered.
    pub index: ControlIndex,
    /// The requested views and results.
    pub selections: Arc<[ResultSelection]>,
    /// For each selection, the parameters that the client sent with the request. Missing entries count as empty.
    pub sent: Arc<[TypedRequestColumns]>,
    /// The requested entities, shared by all shards of a read.
    pub entities: Arc<[EntityLookup]>,
    pub items: Arc<[ShardReadItem]>,
    /// The offsets that the state must have reached.
    pub at_least: Arc<OffsetVector>,
    /// Limits the memory that the answers may take.
    pub meter: Option<Arc<dyn AnswerMeter>>,
}

#[derive(Debug, Default)]
pub struct ShardReadReply {
    /// One for each item.
    pub outcomes: Vec<ShardReadOutcome>,
    pub answers: AnswerTable,
    /// The memory that was reserved from the meter for `answers`.
    pub charge: AnswerCharge,
}

/// The outcome of one item.
#[derive(Clone, Copy, Debug)]
pub enum ShardReadOutcome {
    /// The index of the item's row in [`ShardReadReply::answers`].
    Answered(usize),
    /// The state has not reached the required offsets.
    Behind,
    /// The shard lacks the key's range, or the range's plan lacks the view.
    NotLocal,
    /// The shard uses another plan, so the request's indexes are invalid.
    Redefined,
    /// The meter of the read has no room for the answers.
    NoMemory,
    /// The read's expressions have exceeded the step limit.
    TooManySteps,
}

/// A canonical page, copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedPage {
    /// Hash of the key.
    pub hash: KeyHash,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    /// Index into the view's ladders.
    pub ladder: u16,
    /// Canonical page bytes.
    pub bytes: Vec<u8>,
}

/// The canonical pages of one view of one range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangePages {
    pub positions: PartitionPositions,
    /// In order of (key hash, key, ladder).
    pub pages: Vec<OwnedPage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    pub ranges: RangePositions,
    /// Rows by view.
    pub rows: BTreeMap<ViewId, RowCounts>,
    /// Keys that have a page, counted once for each view.
    pub entities: usize,
    /// The number of entities that are evicted to disk.
    pub evicted: usize,
    /// Bytes evicted to disk.
    pub evicted_bytes: u64,
    /// How many times an evicted entity was brought back into memory.
    pub reloaded: u64,
    /// How many times an evicted entity was read for a snapshot.
    pub scanned_evicted: u64,
    /// Bytes of pages and index in memory.
    pub bytes: usize,
    /// The part of `bytes` that cannot be evicted.
    pub index_bytes: usize,
    /// How many times reads have merged the sketches or lists of a past tile, which aggregates an interval of time.
    pub merged_tiles: u64,
    /// How many times the old version of a changed row was not found in the aggregates, which indicates a bug.
    pub unmatched_retractions: u64,
    /// One entry for each source that has copies of events in different partitions.
    pub copies: Vec<PartitionCopies>,
    /// The partitions in which the offset limit has made event ids expire before the end of their retention.
    pub ids_expired_early: BTreeSet<PartitionId>,
    /// How many read batches the shard has handled.
    pub reads: u64,
    /// The recent hot keys of each range that has any.
    pub busy: BTreeMap<RangeId, Vec<HotKey>>,
}

/// Whether a range received rows since given offsets, and its current positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeActivity {
    pub has_rows: bool,
    pub positions: PartitionPositions,
}

pub enum ShardMessage {
    /// Apply frames.
    Apply(FrameBatch, OwnedSemaphorePermit),
    /// Read a batch.
    Read(ShardRead, OwnedSemaphorePermit, oneshot::Sender<ShardReadReply>),
    /// Compute the records of a sink for these ranges.
    Evaluate(Arc<SinkEvaluator>, Vec<RangeTask>, oneshot::Sender<Vec<RangeEvaluation>>),
    /// Activate a plan at these offsets.
    Switch(Arc<Plan>, OffsetVector),
    /// Return the canonical pages of one view in a range; `None` if the range is absent or has other definitions.
    Pages(ControlIndex, ViewId, RangeId, OwnedSemaphorePermit, oneshot::Sender<Option<RangePages>>),
    /// Return the hashes of the rows of a table; `None` if the range is absent or behind.
    RowHashes(TableSection, OwnedSemaphorePermit, oneshot::Sender<Option<Vec<KeyHash>>>),
    /// Return the rows that have these hashes; `None` if the range is absent or behind.
    StoredKeys(TableSection, Vec<KeyHash>, OwnedSemaphorePermit, oneshot::Sender<Option<Vec<StoredKey>>>),
    /// Return the records of some rows; `None` if one of their ranges is absent or behind.
    StoredRecords(RecordQuery, OwnedSemaphorePermit, oneshot::Sender<Option<Vec<StoredRow>>>),
    /// Return the hashes of all entities of a range or its children.
    Hashes(RangeId, OwnedSemaphorePermit, oneshot::Sender<Vec<KeyHash>>),
    /// Return the pages with these hashes, in memory or evicted.
    PagesWith(Vec<KeyHash>, OwnedSemaphorePermit, oneshot::Sender<Vec<SnapshotPage>>),
    /// Run the next slice of the cleanup of the eviction store after an erasure.
    Clean(ControlIndex, OwnedSemaphorePermit, oneshot::Sender<CleanupProgress>),
    /// Return diagnostics for the view with this index and the entity with this key; `None` if the range or view is
    /// absent.
    Inspect(usize, Arc<[u8]>, OwnedSemaphorePermit, oneshot::Sender<Option<ActorFacts>>),
    /// Explain one view of an entity; `None` if its range is absent or has another plan.
    Explain(ControlIndex, Box<ExplainQuery>, OwnedSemaphorePermit, oneshot::Sender<Option<EntityExplanation>>),
    /// Take the next slice of a range that is being restored.
    Load(RestoreSlice, oneshot::Sender<Result<(), InstallError>>),
    /// Remove a range.
    Remove(RangeId),
    /// Free the next slice of the pages of removed ranges.
    Free,
    /// Free the next slice of expired entities.
    Sweep(SweepBudget),
    /// Split the next range whose hash prefix is shorter than this many bits.
    Split(u8),
    /// Evict entities at this size from now on.
    SetLimit(usize),
    /// Take a snapshot of a range. `None` if the range is absent or already being scanned.
    Scan(RangeId, SnapshotScope, oneshot::Sender<Option<ScannedRange>>),
    /// Run the next slice of a range's snapshot scan.
    Slice(RangeId),
    /// Whether a range received rows since these offsets; `None` if unknown.
    Changed(RangeId, OffsetVector, oneshot::Sender<Option<RangeActivity>>),
    /// Return the positions of those of the ranges or their children that the shard holds,
    /// once all have reached these offsets.
    Positions(Vec<RangeId>, Arc<OffsetVector>, oneshot::Sender<RangePositions>),
    Status(OwnedSemaphorePermit, oneshot::Sender<ShardStatus>),
}

impl ShardMessage {
    /// The ranges that the message addresses individually. The shard completes any pending split of these first.
    pub(super) fn ranges(&self) -> impl Iterator<Item = RangeId> {
        let (ranges, tasks): (&[RangeId], &[RangeTask]) = match self {
            Self::Pages(_, _, range, ..)
            | Self::RowHashes(TableSection { range, .. }, ..)
            | Self::StoredKeys(TableSection { range, .. }, ..)
            | Self::Scan(range, ..)
            | Self::Changed(range, ..) => (std::slice::from_ref(range), &[]),
            Self::Positions(ranges, ..) => (ranges, &[]),
            Self::Evaluate(_, tasks, _) => (&[], tasks),
            _ => (&[], &[]),
        };
        ranges.iter().copied().chain(tasks.iter().map(|task| task.grant.range))
    }
}
