//! The read router: sends each key to its shard or to another node and merges the answers.
//!
//! A read specifies the minimum offsets it accepts. The router adds its own floor: the log ends at node start and,
//! after a shard restart, the offsets visible before it. Clients therefore never see state go backwards. Halted
//! partitions are exempt, so that they do not block reads. A read with `max_staleness` ignores the floor and accepts
//! any state that is recent enough.
//!
//! [`remote_reads`] forwards reads of ranges without a local replica, `remote_request` has the messages for that, and
//! `replica_table` tracks the state of local replicas.

mod remote_reads;
mod replica_table;
mod remote_request;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use featuregrid_actors::host::{ShardHandle, ShardRead, ShardReadItem, ShardReadOutcome, ShardStatus};
use featuregrid_actors::shard::{ActorFacts, ResultSelection, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::Notify;

pub use self::remote_reads::{RemoteFuture, RemoteReads};
pub use self::remote_request::{RemoteReply, RemoteRequest};
pub use self::replica_table::{ReplicaState, ReplicaTable};
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::state::recovery::RecoveryTracker;

/// Retry interval while a shard restarts or switches definitions.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How often a waiting read checks whether its partitions have halted.
const HALT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Why a read failed. All of these can be retried.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReadError {
    /// The requested offsets were not reached in time.
    #[error(
        "the state did not reach the offsets of `at_least` within the deadline; try again later, or with lower offsets"
    )]
    Behind,
    /// The state is older than the client accepts.
    #[error(
        "the state is older than `max_staleness` and did not catch up within the deadline; try again later, or with a higher limit"
    )]
    Stale,
    /// The node is still in its initial replay, or a shard is restarting.
    #[error("the node is still rebuilding its state from the log; try again")]
    Rebuilding,
    /// No reachable node holds the key.
    #[error("no node that holds the key answers; try again")]
    NoReplica,
    /// The definitions changed, so views and results are numbered differently.
    #[error("the definitions changed during the read; try again")]
    Redefined,
}

/// An entity key and an evaluation time.
#[derive(Clone, Debug)]
pub struct EntityLookup {
    /// Canonical key bytes.
    pub key: Arc<[u8]>,
    pub as_of: AsOf,
}

/// A read of views for several entities. All evaluation times of one entity are read from the same state.
#[derive(Clone, Debug)]
pub struct RoutedRead {
    /// The definitions by which views and results are numbered.
    pub index: ControlIndex,
    pub selections: Arc<[ResultSelection]>,
    /// Request values per selection, one row per entity. Selections beyond the end of the list have none.
    pub sent: Arc<[TypedRequestColumns]>,
    pub entities: Vec<EntityLookup>,
    /// Minimum offsets of the state.
    pub at_least: OffsetVector,
    pub deadline: Instant,
}

/// The requirement that a read places on a shard's state.
#[derive(Clone, Copy)]
enum ReadConsistency {
    /// At least the offsets that were visible before.
    Monotonic,
    /// No older than this.
    BoundedStaleness(Span),
}

/// One view of one entity, and the offsets it is a function of.
pub type ViewAnswer = (ViewReading, Arc<OffsetVector>);

/// The router's dependencies other than its shards.
pub struct RouterDependencies {
    pub plans: Arc<PlanRegistry>,
    pub replica_table: Arc<ReplicaTable>,
    /// `None` for a single node.
    pub remote_reads: Option<Arc<dyn RemoteReads>>,
    pub progress: Arc<IngestProgress>,
    pub recovery: Arc<RecoveryTracker>,
}

/// Routes reads to local shards and to other nodes.
pub struct ReadRouter {
    plans: Arc<PlanRegistry>,
    bits: u8,
    replica_table: Arc<ReplicaTable>,
    remote_reads: Option<Arc<dyn RemoteReads>>,
    shards: Vec<ShardSlot>,
    progress: Arc<IngestProgress>,
    recovery: Arc<RecoveryTracker>,
    /// Notified when a frame becomes visible.
    pub visible: Notify,
}

struct ShardSlot {
    handle: RwLock<ShardHandle>,
    /// The least offsets a read of this shard accepts.
    floor: ArcSwap<OffsetVector>,
}

impl ReadRouter {
    /// Each shard is assigned an equal, contiguous share of all ranges, and holds those that this node replicates.
    #[must_use]
    pub fn new(parts: RouterDependencies, shards: Vec<ShardHandle>) -> Self {
        let slot = |handle| ShardSlot { handle: RwLock::new(handle), floor: ArcSwap::default() };
        let shards = shards.into_iter().map(slot).collect();
        let RouterDependencies { plans, replica_table, remote_reads, progress, recovery } = parts;
        let bits = replica_table.bits();
        Self { plans, bits, replica_table, remote_reads, shards, progress, recovery, visible: Notify::new() }
    }

    #[must_use]
    pub fn replica_table(&self) -> &ReplicaTable {
        &self.replica_table
    }

    #[must_use]
    pub fn progress(&self) -> &IngestProgress {
        &self.progress
    }

    #[must_use]
    pub fn recovery(&self) -> &RecoveryTracker {
        &self.recovery
    }

    /// The ranges of each of `shards` shards.
    #[must_use]
    pub fn split(ranges: u32, shards: usize) -> Vec<Vec<RangeId>> {
        let all = RangeId::split_evenly(ranges);
        let mut split = vec![Vec::new(); shards];
        for range in all {
            split[shard_of(range, ranges as usize, shards)].push(range);
        }
        split
    }

    /// The current definitions.
    #[must_use]
    pub fn plan(&self) -> Arc<Plan> {
        self.plans.latest()
    }

    /// How many ranges there are.
    #[must_use]
    pub fn ranges(&self) -> u32 {
        1 << self.bits
    }

    #[must_use]
    pub fn handles(&self) -> Vec<ShardHandle> {
        self.shards.iter().map(|slot| slot.handle.read().clone()).collect()
    }

    /// Installs a restarted shard. Reads wait until it has reached the offsets that were visible before.
    pub fn replace_shard(&self, at: usize, handle: ShardHandle, shown: OffsetVector) {
        self.raise_floor(at, &shown);
        *self.shards[at].handle.write() = handle;
    }

    /// The current handle of the shard for a range.
    #[must_use]
    pub fn shard_of(&self, range: RangeId) -> ShardHandle {
        let slot = &self.shards[shard_of(range, 1 << self.bits, self.shards.len())];
        slot.handle.read().clone()
    }

    /// Raises the minimum offsets of all future reads.
    pub fn raise_floors(&self, least: &OffsetVector) {
        for at in 0..self.shards.len() {
            self.raise_floor(at, least);
        }
    }

    /// Lowers the minimum offsets to those at which the initial replay waits for a new schema.
    pub fn limit_floors(&self) {
        for shard in &self.shards {
            shard.floor.rcu(|floor| {
                let mut limited = OffsetVector::clone(floor);
                self.progress.rebuild.limit(&mut limited);
                limited
            });
        }
    }

    fn raise_floor(&self, at: usize, least: &OffsetVector) {
        self.shards[at].floor.rcu(|floor| {
            let mut raised = OffsetVector::clone(floor);
            raised.raise(least);
            raised
        });
    }

    /// The minimum offsets for reads of a shard, without halted partitions.
    fn floor(&self, at: usize) -> Arc<OffsetVector> {
        let floor = self.shards[at].floor.load_full();
        if self.progress.any_halted().is_none() {
            return floor;
        }
        let is_running = |partition: &PartitionId| self.progress.halted(*partition).is_none();
        let of_others = floor.0.iter().filter(|(partition, _)| is_running(partition));
        Arc::new(OffsetVector(of_others.map(|(partition, offset)| (*partition, *offset)).collect()))
    }

    /// Returns answers ordered by entity, then by view.
    pub async fn read(&self, read: RoutedRead) -> Result<Vec<Vec<ViewAnswer>>, ReadError> {
        self.read_from(read, ReadConsistency::Monotonic).await
    }

    /// Like [`Self::read`], but accepts state up to `max_staleness` old, even if newer state was visible before.
    pub async fn read_fresh(&self, read: RoutedRead, max_staleness: Span) -> Result<Vec<Vec<ViewAnswer>>, ReadError> {
        self.read_from(read, ReadConsistency::BoundedStaleness(max_staleness)).await
    }

    async fn read_from(&self, read: RoutedRead, accepts: ReadConsistency) -> Result<Vec<Vec<ViewAnswer>>, ReadError> {
        match &self.remote_reads {
            Some(remote_reads) if !read.entities.iter().all(|asked| self.is_local(&asked.key)) => {
                self.read_distributed(remote_reads, &read, accepts).await
            }
            _ => self.read_local(read, accepts).await,
        }
    }

    /// Whether a key's range is held and up to date.
    fn is_local(&self, key: &[u8]) -> bool {
        self.replica_table.serves_reads(RangeId::of(KeyHash::of(key), self.bits))
    }

    async fn read_local(&self, read: RoutedRead, accepts: ReadConsistency) -> Result<Vec<Vec<ViewAnswer>>, ReadError> {
        let views = read.selections.len();
        let mut answers: Vec<Option<ViewAnswer>> = vec![None; read.entities.len() * views];
        let mut waiting = self.items(&read);
        loop {
            let shown = self.visible.notified();
            tokio::pin!(shown);
            shown.as_mut().enable();
            let (behind, rebuilding) =
                self.query_shards(&read, accepts, std::mem::take(&mut waiting), &mut answers).await?;
            if behind.is_empty() {
                break;
            }
            waiting = behind;
            let again = Instant::now() + if rebuilding { RETRY_INTERVAL } else { HALT_CHECK_INTERVAL };
            let until = again.min(read.deadline);
            let late = tokio::time::timeout_at(until.into(), shown).await.is_err();
            if late && Instant::now() >= read.deadline {
                let own = |at| read.at_least.covers(&self.floor(at));
                return Err(match accepts {
                    ReadConsistency::BoundedStaleness(_) => ReadError::Stale,
                    ReadConsistency::Monotonic if (0..self.shards.len()).all(own) => ReadError::Behind,
                    ReadConsistency::Monotonic => ReadError::Rebuilding,
                });
            }
        }
        let mut rows = Vec::with_capacity(read.entities.len());
        let mut answers = answers.into_iter();
        for _ in &read.entities {
            rows.push(answers.by_ref().take(views).collect::<Option<Vec<ViewAnswer>>>().ok_or(ReadError::NoReplica)?);
        }
        Ok(rows)
    }

    /// Groups the items of a read by shard, in range order.
    fn items(&self, read: &RoutedRead) -> BTreeMap<usize, Vec<ShardReadItem>> {
        let views = read.selections.len();
        let mut items: BTreeMap<usize, Vec<ShardReadItem>> = BTreeMap::new();
        let mut order: Vec<(KeyHash, usize)> =
            read.entities.iter().enumerate().map(|(at, entity)| (KeyHash::of(&entity.key), at)).collect();
        order.sort_unstable();
        for (hash, entity) in order {
            let at = shard_of(RangeId::of(hash, self.bits), 1 << self.bits, self.shards.len());
            let of_shard = items.entry(at).or_default();
            for selection in 0..views {
                let EntityLookup { key, as_of } = read.entities[entity].clone();
                of_shard.push(ShardReadItem { slot: entity * views + selection, selection, key, as_of, row: entity });
            }
        }
        items
    }

    /// Queries the shards concurrently. Returns the items to retry, and whether some shard was restarting or not fully
    /// restored.
    async fn query_shards(
        &self,
        read: &RoutedRead,
        accepts: ReadConsistency,
        items: BTreeMap<usize, Vec<ShardReadItem>>,
        answers: &mut [Option<ViewAnswer>],
    ) -> Result<(BTreeMap<usize, Vec<ShardReadItem>>, bool), ReadError> {
        let mut asked = FuturesUnordered::new();
        for (at, items) in items {
            let mut at_least = read.at_least.clone();
            if let ReadConsistency::Monotonic = accepts {
                at_least.raise(&self.floor(at));
            }
            let handle = self.shards[at].handle.read().clone();
            // Check before querying the shard: a range could be restored between its reply and a later check.
            let awaited: Vec<bool> = items.iter().map(|item| self.awaits(item)).collect();
            let items: Arc<[ShardReadItem]> = items.into();
            let selections = Arc::clone(&read.selections);
            let at_least = Arc::new(at_least);
            let request = ShardRead {
                index: read.index,
                selections,
                sent: Arc::clone(&read.sent),
                items: Arc::clone(&items),
                at_least,
            };
            asked.push(async move { (at, items, awaited, handle.read(request).await) });
        }
        let mut again = BTreeMap::new();
        let mut gone = false;
        while let Some((at, items, awaited, outcomes)) = asked.next().await {
            let Ok(outcomes) = outcomes else {
                gone = true;
                again.insert(at, items.to_vec());
                continue;
            };
            for (((slot, outcome), item), awaited) in outcomes.into_iter().zip(&*items).zip(awaited) {
                match outcome {
                    ShardReadOutcome::Reading(reading, token) if self.accepts(accepts, read, item, &token) => {
                        answers[slot] = Some((reading, token));
                    }
                    ShardReadOutcome::NotLocal if awaited => {
                        gone = true;
                        again.entry(at).or_insert_with(Vec::new).push(item.clone());
                    }
                    ShardReadOutcome::Reading(..) | ShardReadOutcome::Behind => {
                        again.entry(at).or_insert_with(Vec::new).push(item.clone());
                    }
                    ShardReadOutcome::NotLocal => return Err(ReadError::NoReplica),
                    ShardReadOutcome::Redefined => return Err(ReadError::Redefined),
                }
            }
        }
        Ok((again, gone))
    }

    /// Whether the item's range has yet to be restored.
    fn awaits(&self, item: &ShardReadItem) -> bool {
        !self.recovery.is_complete() && self.recovery.awaits(RangeId::of(KeyHash::of(&item.key), self.bits))
    }

    fn accepts(&self, accepts: ReadConsistency, read: &RoutedRead, item: &ShardReadItem, v: &OffsetVector) -> bool {
        let ReadConsistency::BoundedStaleness(max) = accepts else { return true };
        let plan = self.plan();
        let view = plan.views.get(read.selections[item.selection].view);
        let staleness = view.and_then(|view| self.progress.staleness(view.source, v));
        staleness.is_some_and(|staleness| staleness <= max)
    }

    async fn inspect_local(&self, index: ControlIndex, view: usize, key: Arc<[u8]>) -> Result<ActorFacts, ReadError> {
        let range = RangeId::of(KeyHash::of(&key), self.bits);
        let slot = &self.shards[shard_of(range, 1 << self.bits, self.shards.len())];
        let handle = slot.handle.read().clone();
        let missing = if self.recovery.awaits(range) { ReadError::Rebuilding } else { ReadError::NoReplica };
        let facts = handle.inspect(view, key).await.map_err(|_| ReadError::Rebuilding)?;
        match facts.ok_or(missing)? {
            facts if facts.index == index => Ok(facts),
            _ => Err(ReadError::Redefined),
        }
    }

    /// The status of each shard, limited to ranges that readers feed. Waits for restarting shards.
    pub async fn statuses(&self) -> Vec<ShardStatus> {
        let mut statuses = self.all_statuses().await;
        for status in &mut statuses {
            status.ranges.retain(|range, _| self.replica_table.state(*range) >= ReplicaState::CatchingUp);
        }
        statuses
    }

    /// The positions of those of `ranges` that the shards hold.
    pub async fn range_positions(&self, ranges: &RangeSet) -> Vec<(RangeId, PartitionPositions)> {
        let all = self.all_statuses().await.into_iter().flat_map(|status| status.ranges);
        all.filter(|(range, _)| ranges.contains(*range)).collect()
    }

    /// Groups ranges by their shard.
    #[must_use]
    pub fn by_shard(&self, ranges: &RangeSet) -> Vec<(ShardHandle, Vec<RangeId>)> {
        let mut by_shard: BTreeMap<usize, Vec<RangeId>> = BTreeMap::new();
        for range in ranges.iter() {
            by_shard.entry(shard_of(range, 1 << self.bits, self.shards.len())).or_default().push(range);
        }
        by_shard.into_values().map(|ranges| (self.shard_of(ranges[0]), ranges)).collect()
    }

    async fn all_statuses(&self) -> Vec<ShardStatus> {
        let mut statuses = Vec::with_capacity(self.shards.len());
        for slot in &self.shards {
            loop {
                let handle = slot.handle.read().clone();
                match handle.status().await {
                    Ok(status) => break statuses.push(status),
                    Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
                }
            }
        }
        statuses
    }

    /// Bytes of entity state.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.handles().iter().map(ShardHandle::bytes).sum()
    }
}

fn shard_of(range: RangeId, ranges: usize, shards: usize) -> usize {
    range.index() * shards / ranges
}
