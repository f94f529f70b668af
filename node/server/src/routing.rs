//! The read router: sends each key to its shard or to another node and merges the answers.
//!
//! Keys are hashed into *ranges*, and a *replica* is the state of one range on one node. A replica *serves* after it
//! has caught up with the log. Only serving replicas answer, so the state of a node never goes backwards for clients.
//! If no node serves a range, a read waits for the local replica; a read with `max_staleness` accepts any state that is
//! recent enough.
//!
//! `replicas.view()` is a snapshot of the states of this node's replicas, and is unrelated to feature views.
//!
//! [`remote_reads`] forwards reads of ranges that other nodes serve, and `remote_request` has the messages for that.
//! `answers` holds the result, `answer_size` estimates it, `explain` routes explanations, and
//! `tables` what only tables need.

mod answer_size;
mod answers;
mod explain;
mod remote_reads;
mod remote_request;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

pub use featuregrid_actors::host::EntityLookup;
use featuregrid_actors::host::{
    AnswerMeter, ShardHandle, ShardRead, ShardReadItem, ShardReadOutcome, ShardReadReply, ShardStatus,
};
use featuregrid_actors::replicas::{ReplicaState, ReplicaView};
use featuregrid_actors::shard::{ActorFacts, ResultSelection, ShardAssignment, ViewAnswer};
use featuregrid_admission::{ReadAdmission, ReadRefusal, ReadTicket};
use featuregrid_protocol::ids::{ControlIndex, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::READ_STEPS_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;
use futures_util::future::{OptionFuture, join_all, try_join_all};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub(crate) use self::answer_size::answer_size;
pub use self::answers::ReadAnswers;
pub use self::remote_reads::{RemoteFuture, RemoteReads};
pub use self::remote_request::{RemoteReply, RemoteRequest};
pub use self::tables::{LoaderHold, LoaderHolder, LoaderStatus, TableReply, TableRequest};
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::state::recovery::RecoveryTracker;
use crate::state::replicas::PublishedReplicas;
use crate::state::visibility::VisibleState;

/// Why a read failed. All except `TooManySteps` and `TooLarge` can be retried.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReadError {
    /// The requested offsets were not reached in time.
    #[error(
        "the state did not reach the offsets of `at_least` within the deadline; try again later, or with a longer timeout; a derived source can be behind by its `every`"
    )]
    Behind,
    /// The state is older than the client accepts.
    #[error(
        "the state is older than `max_staleness` and did not catch up within the deadline; try again later, or with a higher limit"
    )]
    Stale,
    /// The node is still in its initial replay, or a shard is restarting.
    #[error(
        "the node is still rebuilding its state from the log; try again, and see `featuregrid status` if this persists"
    )]
    Rebuilding,
    /// No reachable node holds the key.
    #[error("no node that holds the key is responding; try again")]
    NoReplica,
    /// The definitions changed, so views and results are numbered differently.
    #[error("the definitions changed during the read; try again")]
    Redefined,
    /// The first load of a table has not ended, or the replica lacks it.
    #[error(
        "table `{table}` is being loaded, with about {records} records so far; see `featuregrid tables`, which shows whether its source is missing or refused, or its log is damaged"
    )]
    Loading { table: String, records: u64 },
    /// The node started without its brokers. Only the node that the client called returns this error.
    #[error(
        "the node started without the brokers at {brokers}, so its state may be older than what was served before; check the brokers, or accept that state with `max_staleness` or a high enough serve.outage_staleness"
    )]
    NoLog { brokers: String },
    /// Admission control refused the read, or its ticket lacks memory. Sent to other nodes only from format level 4 on.
    #[error("a node that holds the key is overloaded; try again later")]
    Overloaded,
    /// List expressions exceeded their step limit. Only definitions of format level 4 have such expressions.
    #[error("the list expressions of the read take more than {READ_STEPS_MAX} steps; request fewer entities at a time")]
    TooManySteps,
    /// The values of one entity do not fit into a message. This error is never sent to another node.
    #[error(
        "the values of one entity are too large to pass between nodes; send shorter lists, or request fewer features"
    )]
    TooLarge,
    /// A source has a fault, and no replica has all that was served of it. This error is never sent to another node.
    #[error(
        "source `{name}` cannot be read, so the state of its views may be older than what was served before; see `featuregrid status`, or accept that state with `max_staleness` or a high enough serve.outage_staleness"
    )]
    UnreadableSource { name: String },
}

impl From<ReadRefusal> for ReadError {
    fn from(_: ReadRefusal) -> Self {
        Self::Overloaded
    }
}

/// A read of views for several entities. All evaluation times of one entity are read from the same state.
#[derive(Clone, Debug)]
pub struct RoutedRead {
    /// The definitions by which views and results are numbered.
    pub index: ControlIndex,
    /// The views to read, each with its requested features.
    pub selections: Arc<[ResultSelection]>,
    /// Request values per selection, one row per entity. Selections beyond the end of the list have none.
    pub sent: Arc<[TypedRequestColumns]>,
    pub entities: Arc<[EntityLookup]>,
    /// Minimum offsets of the state.
    pub at_least: OffsetVector,
    pub deadline: Instant,
    /// The admission ticket. `None` for the reads of sinks, pushes and commands, which bypass admission control.
    pub ticket: Option<Arc<ReadTicket>>,
}

impl RoutedRead {
    fn meter(&self) -> Option<Arc<dyn AnswerMeter>> {
        self.ticket.clone().map(|ticket| ticket as _)
    }

    /// Tells admission control that the read is waiting rather than running.
    fn suspend(&self) {
        if let Some(ticket) = &self.ticket {
            ticket.suspend();
        }
    }
}

/// The part of a read that one shard answers. An *item* is one view of one entity.
struct ShardItems {
    shard: usize,
    items: Arc<[ShardReadItem]>,
}

impl ShardItems {
    /// Lists an item for each of the `views` of each entity in `group`. The entities belong to one shard, and are
    /// sorted by hash.
    ///
    /// With the entities 0 and 1 and the views a and b, the usual order is 0a 0b 1a 1b. If all entities have the same
    /// key, the order is 0a 1a 0b 1b, because a shard reuses its windows between consecutive items with the same key
    /// and view.
    #[inline]
    fn of_group(group: &[PlacedEntity], views: usize) -> Self {
        let has_one_key = group[0].hash == group[group.len() - 1].hash;
        let item = |at: usize| {
            let [row, selection] =
                if has_one_key { [at % group.len(), at / group.len()] } else { [at / views, at % views] };
            let PlacedEntity { hash, entity, .. } = group[row];
            ShardReadItem { entity, selection, hash }
        };
        Self { shard: group[0].shard, items: (0..group.len() * views).map(item).collect() }
    }
}

/// An entity of a read, with the shard that holds its key.
struct PlacedEntity {
    shard: usize,
    hash: KeyHash,
    /// The index in `RoutedRead::entities`.
    entity: usize,
}

/// The requirement that a read places on a shard's state.
#[derive(Clone, Copy)]
enum ReadConsistency {
    /// At least the offsets that were visible before.
    Monotonic,
    /// No older than this.
    BoundedStaleness(Span),
}

/// The router's dependencies other than its shards.
pub struct RouterDependencies {
    pub plans: Arc<PlanRegistry>,
    pub replicas: PublishedReplicas,
    /// `None` for a single node.
    pub remote_reads: Option<Arc<dyn RemoteReads>>,
    pub progress: Arc<IngestProgress>,
    pub recovery: Arc<RecoveryTracker>,
    pub assignment: ShardAssignment,
    pub visible: Arc<VisibleState>,
    pub admission: Arc<ReadAdmission>,
}

/// Routes reads to local shards and to other nodes.
pub struct ReadRouter {
    pub(crate) plans: Arc<PlanRegistry>,
    assignment: ShardAssignment,
    replicas: PublishedReplicas,
    remote_reads: Option<Arc<dyn RemoteReads>>,
    shards: Vec<RwLock<ShardHandle>>,
    progress: Arc<IngestProgress>,
    recovery: Arc<RecoveryTracker>,
    visible: Arc<VisibleState>,
    admission: Arc<ReadAdmission>,
    /// For each table, the remaining rows of a transfer to another node that takes several replies.
    unsent_keys: Mutex<BTreeMap<ViewId, tables::UnsentKeys>>,
}

impl ReadRouter {
    /// Each shard holds those of its assigned ranges that this node replicates.
    #[must_use]
    pub fn new(parts: RouterDependencies, shards: Vec<ShardHandle>) -> Self {
        let shards = shards.into_iter().map(RwLock::new).collect();
        let RouterDependencies { plans, replicas, remote_reads, progress, recovery, assignment, visible, admission } =
            parts;
        Self {
            plans,
            assignment,
            replicas,
            remote_reads,
            shards,
            progress,
            recovery,
            visible,
            admission,
            unsent_keys: Mutex::default(),
        }
    }

    #[must_use]
    pub fn admission(&self) -> &Arc<ReadAdmission> {
        &self.admission
    }

    #[must_use]
    pub fn replicas(&self) -> &PublishedReplicas {
        &self.replicas
    }

    #[must_use]
    pub fn progress(&self) -> &IngestProgress {
        &self.progress
    }

    #[must_use]
    pub fn recovery(&self) -> &RecoveryTracker {
        &self.recovery
    }

    /// The current definitions.
    #[must_use]
    pub fn plan(&self) -> Arc<Plan> {
        self.plans.latest()
    }

    /// The number of ranges. After a split, the replica view has more ranges than the assignment, which is fixed when
    /// the router is created.
    #[must_use]
    pub fn ranges(&self) -> u32 {
        self.assignment.ranges().max(self.replicas.view().states().len() as u32)
    }

    #[must_use]
    pub fn handles(&self) -> Vec<ShardHandle> {
        self.shards.iter().map(|slot| slot.read().clone()).collect()
    }

    /// Installs a restarted shard. The replica table must already know of the loss of its predecessor.
    pub fn replace_shard(&self, at: usize, handle: ShardHandle) {
        *self.shards[at].write() = handle;
    }

    /// The current handle of the shard for a range.
    #[must_use]
    pub fn shard_of(&self, range: RangeId) -> ShardHandle {
        let slot = &self.shards[self.assignment.shard_of(range)];
        slot.read().clone()
    }

    /// Reads from serving replicas. If the node started without brokers and a range has none, the read falls back to
    /// state within `serve.outage_staleness`.
    pub async fn read(&self, read: RoutedRead) -> Result<ReadAnswers, ReadError> {
        // The usual case: there is no outage, or every key has a serving replica in spite of it.
        let Some(outage) = self.progress.outage().filter(|_| self.lacks_serving_replica(&read)) else {
            return match self.source_with_fault(&read) {
                None => self.read_from(read, ReadConsistency::Monotonic).await,
                Some(name) => Box::pin(self.read_despite_fault(read, name)).await,
            };
        };

        // The brokers have answered since the start, so the replica will catch up.
        if self.progress.outage_staleness.is_none() && self.progress.rebuild.has_begun() {
            return self.read_from(read, ReadConsistency::Monotonic).await;
        }
        self.read_in_outage(read, ReadError::NoLog { brokers: outage.brokers.clone() }).await
    }

    async fn read_despite_fault(&self, read: RoutedRead, name: String) -> Result<ReadAnswers, ReadError> {
        match self.read_from(read.clone(), ReadConsistency::Monotonic).await {
            Err(ReadError::NoReplica) => self.read_in_outage(read, ReadError::UnreadableSource { name }).await,
            answered => answered,
        }
    }

    /// Reads state that is within `serve.outage_staleness`, or else fails with `refusal`.
    async fn read_in_outage(&self, read: RoutedRead, refusal: ReadError) -> Result<ReadAnswers, ReadError> {
        let Some(max) = self.progress.outage_staleness else { return Err(refusal) };
        self.read_fresh(read, max).await.map_err(|error| if error == ReadError::Stale { refusal } else { error })
    }

    /// The name of a source of the read's views that cannot be read now.
    fn source_with_fault(&self, read: &RoutedRead) -> Option<String> {
        if !self.progress.faults.has_seen_any() {
            return None;
        }
        let plan = self.plan();
        let mut views = read.selections.iter().filter_map(|selection| plan.views.get(selection.view));
        views.find(|view| self.progress.faults.contains(view.source)).map(|view| plan.source_of(view).name.clone())
    }

    fn lacks_serving_replica(&self, read: &RoutedRead) -> bool {
        let replicas = self.replicas.view();
        let mut ranges = read.entities.iter().map(|entity| replicas.range_of(KeyHash::of(&entity.key)));
        ranges.any(|range| !replicas.serves_reads(range) && !self.is_served_elsewhere(range))
    }

    /// Like [`Self::read`], but accepts state up to `max_staleness` old, even if newer state was visible before.
    pub async fn read_fresh(&self, read: RoutedRead, max_staleness: Span) -> Result<ReadAnswers, ReadError> {
        self.read_from(read, ReadConsistency::BoundedStaleness(max_staleness)).await
    }

    async fn read_from(&self, mut read: RoutedRead, consistency: ReadConsistency) -> Result<ReadAnswers, ReadError> {
        // If the read waits for the first load of a table, `loading` is a more specific error than `Behind`.
        let loading = self.require_first_loads(&mut read)?;
        match (self.read_anywhere(read, consistency).await, loading) {
            (Err(ReadError::Behind), Some(loading)) => Err(loading),
            (result, _) => result,
        }
    }

    /// Reads locally if this node serves all the keys, and otherwise divides the read among the nodes that do.
    async fn read_anywhere(&self, read: RoutedRead, consistency: ReadConsistency) -> Result<ReadAnswers, ReadError> {
        let Some(remote_reads) = &self.remote_reads else { return self.read_local(&read, consistency).await };
        let replicas = self.replicas.view();
        if read.entities.iter().all(|entity| replicas.serves_reads(replicas.range_of(KeyHash::of(&entity.key)))) {
            match self.read_local(&read, consistency).await {
                // A replica has just been dropped or lost.
                Err(ReadError::NoReplica) => {}
                answered => return answered,
            }
        }
        Box::pin(self.read_distributed(remote_reads, &read, consistency)).await
    }

    fn range_of(&self, key: &[u8]) -> RangeId {
        self.replicas.view().range_of(KeyHash::of(key))
    }

    fn is_served_elsewhere(&self, range: RangeId) -> bool {
        self.remote_reads.as_ref().is_some_and(|remote_reads| !remote_reads.holders(range).is_empty())
    }

    #[must_use]
    pub fn are_served_elsewhere(&self, ranges: &RangeSet) -> bool {
        ranges.iter().all(|range| self.is_served_elsewhere(range))
    }

    /// Resolves when one of the ranges is served by no other node.
    pub async fn unserved_elsewhere(&self, ranges: &RangeSet) {
        let Some(remote_reads) = &self.remote_reads else { return };
        loop {
            let heartbeat = remote_reads.next_heartbeat();
            if !self.are_served_elsewhere(ranges) {
                return;
            }
            heartbeat.await;
        }
    }

    /// Queries this node's shards, and retries the unanswered items until the deadline.
    async fn read_local(&self, read: &RoutedRead, consistency: ReadConsistency) -> Result<ReadAnswers, ReadError> {
        let mut answers = ReadAnswers::new(read.entities.len(), read.selections.len());
        let mut waiting = self.items(read);
        loop {
            // Three events make a retry worthwhile: the state advances, a new sample of the log's end lowers the known
            // staleness, or a heartbeat shows that another node now serves the range. Subscribe before the query, so
            // that no event during the query is missed.
            let advanced = self.visible.changed.notified();
            let sampled = consistency.max_staleness().map(|_| self.progress.sampled.notified());
            let heartbeat = self.remote_reads.as_ref().map(|remote_reads| remote_reads.next_heartbeat());
            let (behind, rebuilding) =
                self.query_shards(read, consistency, std::mem::take(&mut waiting), &mut answers).await?;
            if behind.is_empty() {
                break;
            }

            waiting = behind;
            read.suspend();
            tokio::select! {
                () = advanced => {}
                Some(()) = OptionFuture::from(sampled) => {}
                Some(()) = OptionFuture::from(heartbeat) => {}
                () = tokio::time::sleep_until(read.deadline.into()) => {}
            }
            if Instant::now() >= read.deadline {
                return Err(match consistency {
                    ReadConsistency::BoundedStaleness(_) => ReadError::Stale,
                    ReadConsistency::Monotonic if !rebuilding => ReadError::Behind,
                    ReadConsistency::Monotonic => ReadError::Rebuilding,
                });
            }
        }
        answers.complete()
    }

    /// Groups the items of a read by shard, in range order.
    fn items(&self, read: &RoutedRead) -> Vec<ShardItems> {
        let views = read.selections.len();
        let place = |(entity, EntityLookup { key, .. }): (usize, &EntityLookup)| {
            let hash = KeyHash::of(key);
            PlacedEntity { shard: self.assignment.shard_of(self.assignment.range_of(hash)), hash, entity }
        };
        let mut order: Vec<PlacedEntity> = read.entities.iter().enumerate().map(place).collect();
        // Sort by shard, then by the high bits of the hash, which determine the range. Both are packed into one
        // integer, which sorts without branches.
        order.sort_unstable_by_key(|placed| ((placed.shard as u64) << 32) | (placed.hash.0 >> 32));
        // A shard replays a burst only one time if the lookups of its key come in order of time.
        if read.entities.iter().any(|entity| entity.as_of.lookup().is_some()) {
            for same_key in order.chunk_by_mut(|one, next| one.hash == next.hash) {
                same_key.sort_unstable_by_key(|placed| read.entities[placed.entity].as_of.lookup());
            }
        }

        order.chunk_by(|one, next| one.shard == next.shard).map(|group| ShardItems::of_group(group, views)).collect()
    }

    /// Queries the shards concurrently. Returns the items to retry, and whether some replica does not serve yet.
    async fn query_shards(
        &self,
        read: &RoutedRead,
        consistency: ReadConsistency,
        groups: Vec<ShardItems>,
        answers: &mut ReadAnswers,
    ) -> Result<(Vec<ShardItems>, bool), ReadError> {
        let at_least = Arc::new(read.at_least.clone());
        let ask = |ShardItems { shard, items }: &ShardItems| {
            // Take the handle first: a replica view from before a shard's restart must not be applied to the new
            // shard's replies.
            let handle = self.shards[*shard].read().clone();
            let replicas = self.replicas.view();
            let request = ShardRead {
                index: read.index,
                selections: Arc::clone(&read.selections),
                sent: Arc::clone(&read.sent),
                entities: Arc::clone(&read.entities),
                items: Arc::clone(items),
                at_least: Arc::clone(&at_least),
                meter: read.meter(),
            };
            async move { (replicas, handle.read(request).await) }
        };
        let replies = join_all(groups.iter().map(ask)).await;

        let mut retries = Vec::new();
        let mut is_rebuilding = false;
        for (ShardItems { shard, items }, (replicas, reply)) in groups.into_iter().zip(replies) {
            // An error means that the shard has stopped, and will be restarted. In a reply, each answered item has a
            // row of `table`, and `charge` is the memory that admission control has reserved for that table.
            let Ok(ShardReadReply { outcomes, answers: table, charge }) = reply else {
                is_rebuilding = true;
                retries.push(ShardItems { shard, items });
                continue;
            };

            let mut unanswered = Vec::new();
            let mut accepted = Vec::with_capacity(items.len());
            for (outcome, item) in outcomes.into_iter().zip(&*items) {
                match outcome {
                    ShardReadOutcome::Answered(row)
                        if self.accepts(consistency, read, item, table.row(row), &replicas) =>
                    {
                        accepted.push(((item.entity, item.selection), row));
                    }
                    // The replica cannot catch up, so another node must answer.
                    ShardReadOutcome::Answered(_)
                        if consistency.max_staleness().is_none() && self.source_with_fault(read).is_some() =>
                    {
                        return Err(ReadError::NoReplica);
                    }
                    ShardReadOutcome::Redefined => return Err(ReadError::Redefined),
                    ShardReadOutcome::TooManySteps => return Err(ReadError::TooManySteps),
                    ShardReadOutcome::NoMemory => return Err(ReadError::Overloaded),
                    // The shard is behind or lacks the range, or its answer was not accepted.
                    outcome => {
                        let awaits_local_replica = self.awaits(&replicas, replicas.range_of(item.hash))?;
                        // The replica was listed as serving, but the shard no longer has it, so waiting would not help.
                        if !awaits_local_replica && matches!(outcome, ShardReadOutcome::NotLocal) {
                            return Err(ReadError::NoReplica);
                        }
                        is_rebuilding |= awaits_local_replica;
                        unanswered.push(*item);
                    }
                }
            }

            answers.add(table, charge, accepted);
            if !unanswered.is_empty() {
                retries.push(ShardItems { shard, items: unanswered.into() });
            }
        }
        Ok((retries, is_rebuilding))
    }

    /// Returns whether a read must wait until the local replica serves, and if so prioritizes the range's restore.
    ///
    /// # Errors
    /// [`ReadError::NoReplica`] if the read belongs to another node.
    fn awaits(&self, replicas: &ReplicaView, range: RangeId) -> Result<bool, ReadError> {
        if replicas.serves_reads(range) {
            return Ok(false);
        }
        if replicas.state(range) == ReplicaState::Absent || self.is_served_elsewhere(range) {
            return Err(ReadError::NoReplica);
        }
        self.recovery.prefer(range);
        Ok(true)
    }

    /// Whether a shard's answer meets the consistency requirement of the read.
    fn accepts(
        &self,
        consistency: ReadConsistency,
        read: &RoutedRead,
        item: &ShardReadItem,
        answer: ViewAnswer<'_>,
        replicas: &ReplicaView,
    ) -> bool {
        let is_serving = replicas.serves_reads(answer.context.range);
        if consistency.max_staleness().is_none() && !self.progress.faults.has_seen_any() {
            return is_serving;
        }

        let plan = self.plan();
        let view = plan.views.get(read.selections[item.selection].view);
        let ReadConsistency::BoundedStaleness(max) = consistency else {
            return is_serving && view.is_none_or(|view| self.progress.may_serve(view.source, answer.token));
        };
        let staleness = view.and_then(|view| self.progress.served_staleness(&plan, view.source, answer.token));
        staleness.is_some_and(|staleness| staleness <= max)
    }

    /// Describes the actor of `key` from the local replica, without waiting for that replica to serve.
    async fn inspect_local(&self, index: ControlIndex, view: usize, key: Arc<[u8]>) -> Result<ActorFacts, ReadError> {
        let range = self.range_of(&key);
        let handle = self.shard_of(range);
        let error_if_absent =
            if self.awaits(&self.replicas.view(), range)? { ReadError::Rebuilding } else { ReadError::NoReplica };
        let facts = handle.inspect(view, key).await.map_err(|_| ReadError::Rebuilding)?;
        match facts.ok_or(error_if_absent)? {
            facts if facts.index == index => Ok(facts),
            _ => Err(ReadError::Redefined),
        }
    }

    /// The status of each shard. During the node's first restore (until `has_started`), all ranges are listed.
    /// Afterwards, this waits until restarted shards are restored, and lists only ranges that follow the log.
    pub async fn statuses(&self) -> Vec<ShardStatus> {
        let mut updates = self.replicas.subscribe();
        loop {
            // `subscribe` marks the current view as changed, so the first wait returns immediately. The wait cannot
            // fail, because the router holds the sender.
            let _ = updates.changed().await;
            let handles = self.handles();
            let replicas = Arc::clone(&updates.borrow_and_update());
            let is_first_restore = !replicas.has_started;
            if (is_first_restore || replicas.is_restored())
                && let Ok(mut statuses) = try_join_all(handles.iter().map(ShardHandle::status)).await
            {
                let is_shown = |range: &RangeId| is_first_restore || replicas.state(*range) >= ReplicaState::CatchingUp;
                for status in &mut statuses {
                    status.ranges.retain(|range, _| is_shown(range));
                }
                return statuses;
            }
        }
    }

    /// The positions of those of `ranges` that running shards hold, once they have reached `at_least`.
    pub async fn positions(&self, ranges: &RangeSet, at_least: &OffsetVector) -> RangePositions {
        let requests = self
            .by_shard(ranges)
            .into_iter()
            .map(|(shard, ranges)| async move { shard.positions(ranges, at_least.clone()).await.unwrap_or_default() });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Groups ranges by their shard.
    #[must_use]
    pub fn by_shard(&self, ranges: &RangeSet) -> Vec<(ShardHandle, Vec<RangeId>)> {
        let mut by_shard: BTreeMap<usize, Vec<RangeId>> = BTreeMap::new();
        for range in ranges.iter() {
            by_shard.entry(self.assignment.shard_of(range)).or_default().push(range);
        }
        by_shard.into_values().map(|ranges| (self.shard_of(ranges[0]), ranges)).collect()
    }

    /// Bytes of entity state.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.handles().iter().map(ShardHandle::bytes).sum()
    }
}
