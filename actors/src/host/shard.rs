//! The shard actor, which turns each message into a call on its shard (the entities of several key ranges). Long
//! operations run in slices: the actor does one step and sends itself a message for the next, so that reads are not
//! held up.
//!
//! A `BoundedShard` wraps the shard, and evicts entities to disk to stay within a memory limit. The wrapper's `with_*`
//! methods reload the entities that an operation needs, and return the inner shard.
//!
//! Many messages carry a semaphore *permit*, which limits how many are queued, and is dropped when the work is done. A
//! *frame* is a batch of rows from one partition, and a *page* is a piece of one entity's state. An `index` identifies
//! a version of the definitions.

use std::collections::BTreeMap;
use std::io;
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{ControlIndex, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::SLICE_WORDS;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, RangePositions, offsets};
use featuregrid_protocol::range::RangeId;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};
use tokio::sync::oneshot;

use super::handle::ShardHandle;
use super::message::{
    OwnedPage, RangeActivity, RangePages, ShardMessage, ShardRead, ShardReadOutcome, ShardReadReply, ShardStatus,
};
use super::read::answer_items;
use crate::shard::{ActorFacts, BoundedShard, FrameBatch, MemoryBound, ScanProgress, ScannedRange, Shard};
use crate::view_cpu::ViewSampler;

/// Instrumentation hook that wraps the application of each frame. It must call the closure once, be fast and not block.
pub type ApplyHook = Arc<dyn Fn(&Frame, &mut dyn FnMut()) + Send + Sync>;

/// Wraps each slice of a snapshot or of a switch to new definitions. The hook must call the closure once, be fast and
/// not block.
pub type SliceHook = Arc<dyn Fn(&mut dyn FnMut()) + Send + Sync>;

/// The start arguments of a shard actor. Ranges are installed later.
pub struct ShardArguments {
    /// The plan in force.
    pub plan: Arc<Plan>,
    /// The memory limit; `None` if there is no store to evict to.
    pub bound: Option<MemoryBound>,
    pub apply_hook: ApplyHook,
    pub slice_hook: SliceHook,
    pub view_sampler: ViewSampler,
}

pub struct ShardStart {
    arguments: ShardArguments,
    /// The memory of the shard, which its handle reads.
    bytes: Arc<AtomicUsize>,
}

/// A waiting request: the ranges, the offsets that they must reach, and where to reply.
type PositionsRequest = (Vec<RangeId>, Arc<OffsetVector>, oneshot::Sender<RangePositions>);

pub struct ShardActor;

pub struct ShardState {
    shard: BoundedShard,
    apply_hook: ApplyHook,
    slice_hook: SliceHook,
    read_sampler: ViewSampler,
    /// Where to reply for each snapshot scan in progress.
    scans: BTreeMap<RangeId, oneshot::Sender<Option<ScannedRange>>>,
    waiting: Vec<PositionsRequest>,
    reads: u64,
    bytes: Arc<AtomicUsize>,
}

impl ShardActor {
    /// Starts a shard under a supervisor.
    ///
    /// # Errors
    /// When the runtime ends.
    pub async fn start(arguments: ShardArguments, supervisor: ActorCell) -> Result<ShardHandle, SpawnErr> {
        let bytes = Arc::new(AtomicUsize::new(0));
        let (actor, _) =
            Self::spawn_linked(None, Self, ShardStart { arguments, bytes: Arc::clone(&bytes) }, supervisor).await?;
        Ok(ShardHandle::new(actor, bytes))
    }
}

impl ShardHandle {
    /// The actor, for its supervisor.
    #[must_use]
    pub fn cell(&self) -> ActorCell {
        self.actor().get_cell()
    }
}

impl Actor for ShardActor {
    type Msg = ShardMessage;
    type State = ShardState;
    type Arguments = ShardStart;

    async fn pre_start(
        &self,
        _: ActorRef<ShardMessage>,
        ShardStart { arguments, bytes }: ShardStart,
    ) -> Result<ShardState, ActorProcessingErr> {
        let ShardArguments { plan, bound, apply_hook, slice_hook, view_sampler } = arguments;
        let mut shard = Shard::new(plan);
        shard.set_view_sampler(view_sampler.clone());
        let shard = BoundedShard::new(shard, bound);
        Ok(ShardState {
            shard,
            apply_hook,
            slice_hook,
            read_sampler: view_sampler,
            scans: BTreeMap::new(),
            waiting: Vec::new(),
            reads: 0,
            bytes,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ShardMessage>,
        message: ShardMessage,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        // Ranges are split into smaller ones gradually (see `Split`). If the message already names one of the smaller
        // ranges, do that split now.
        for range in message.ranges() {
            state.shard.shard_mut().split_for(range);
        }

        // Send errors are ignored: the caller no longer waits for the reply.
        match message {
            ShardMessage::Apply(batch, permit) => {
                state.apply(&batch)?;
                state.report_positions();
                drop(permit);
            }
            ShardMessage::Read(_, _, reply) if reply.is_closed() => {}
            ShardMessage::Read(read, permit, reply) => {
                let answered = state.read(&read)?;
                // The read holds memory of its caller until it is dropped.
                drop((read, permit));
                let _ = reply.send(answered);
            }
            ShardMessage::Evaluate(sink, tasks, reply) => {
                let mut evaluations = Vec::new();
                for task in tasks {
                    // Each task computes the sink's records for one range.
                    let hashes = sink.entities(state.shard.shard(), &task);
                    let shard = state.shard.with_entities(hashes.iter().copied())?;
                    evaluations.extend(sink.evaluate(shard, &task, &hashes));
                }
                let _ = reply.send(evaluations);
                state.enforce_memory_limit()?;
            }
            ShardMessage::Switch(plan, at) => {
                let failed_ranges = state.shard.switch_in_slices(&plan, &at, &*state.slice_hook)?;
                if let Some(range) = failed_ranges.first() {
                    // Fail, so that the restarted shard replays the log and activates the plan at the right offsets.
                    return Err(format!(
                        "range {range} was read past an activation of definitions, its backfill was not complete, or it cannot continue with a resumed source"
                    )
                    .into());
                }
            }
            ShardMessage::Pages(index, view, range, permit, reply) => {
                let pages = state.pages(index, view, range)?;
                drop(permit);
                let _ = reply.send(pages);
            }
            ShardMessage::RowHashes(section, permit, reply) => {
                let hashes = state.shard.shard_mut().table_rows().row_hashes(section);
                drop(permit);
                let _ = reply.send(hashes);
            }
            ShardMessage::StoredKeys(section, hashes, permit, reply) => {
                let keys = state.shard.stored_keys(section, &hashes)?;
                drop(permit);
                let _ = reply.send(keys);
            }
            ShardMessage::StoredRecords(query, permit, reply) => {
                let rows = state.shard.stored_records(&query)?;
                drop(permit);
                let _ = reply.send(rows);
            }
            ShardMessage::Hashes(range, _permit, reply) => {
                let _ = reply.send(state.shard.shard().directory().hashes_within(range));
            }
            ShardMessage::PagesWith(hashes, _permit, reply) => _ = reply.send(state.shard.pages_with(&hashes)?),
            ShardMessage::Clean(erasure, _permit, reply) => {
                // One slice of removing erased entities from the disk.
                let _ = reply.send(state.shard.clean(erasure)?);
                state.enforce_memory_limit()?;
            }
            ShardMessage::Inspect(view, key, permit, reply) => {
                let facts = state.inspect(view, &key)?;
                drop(permit);
                let _ = reply.send(facts);
            }
            ShardMessage::Explain(index, query, permit, reply) => {
                let hash = KeyHash::of(&query.key);
                let shard = state.shard.with_entities(once(hash))?;
                let is_current = shard.range_of(hash).and_then(|range| shard.index(range)) == Some(index);
                let explanation = if is_current { shard.reader().explain(&query) } else { None };
                state.enforce_memory_limit()?;
                drop(permit);
                let _ = reply.send(explanation);
            }
            ShardMessage::Load(slice, reply) => {
                let _ = reply.send(state.shard.shard_mut().load(slice));
                state.enforce_memory_limit()?;
            }
            ShardMessage::Remove(range) => {
                state.shard.shard_mut().drop_range(range);
                state.report_positions();
                myself.cast(ShardMessage::Free)?;
            }
            ShardMessage::Free => {
                let has_more = state.shard.shard_mut().free_dropped(SLICE_WORDS);
                if has_more {
                    myself.cast(ShardMessage::Free)?;
                }
                state.enforce_memory_limit()?;
            }
            ShardMessage::Sweep(budget) => {
                if let Some(left) = state.shard.sweep(budget)? {
                    myself.cast(ShardMessage::Sweep(left))?;
                }
                state.enforce_memory_limit()?;
            }
            ShardMessage::Split(bits) => {
                // Splits one range whose hash prefix is shorter than `bits`.
                let should_continue = state.shard.shard_mut().split_next(bits);
                if should_continue {
                    myself.cast(ShardMessage::Split(bits))?;
                }
                state.enforce_memory_limit()?;
            }
            ShardMessage::SetLimit(bytes) => {
                state.shard.set_limit(bytes);
                state.enforce_memory_limit()?;
            }
            ShardMessage::Scan(range, scope, reply) => {
                let has_started = state.shard.shard_mut().scanner().begin_scan_of(range, &scope).is_some();
                if has_started {
                    state.scans.insert(range, reply);
                    myself.cast(ShardMessage::Slice(range))?;
                } else {
                    let _ = reply.send(None);
                }
            }
            ShardMessage::Slice(range) => {
                let has_more = state.slice(range)?;
                if has_more {
                    // Requeue behind the messages that arrived meanwhile.
                    myself.cast(ShardMessage::Slice(range))?;
                }
            }
            ShardMessage::Changed(range, since, reply) => {
                let shard = state.shard.shard();
                let has_rows = shard.has_changed_since(range, &since);
                let changed = has_rows.zip(shard.positions(range).cloned());
                let _ = reply.send(changed.map(|(has_rows, positions)| RangeActivity { has_rows, positions }));
            }
            ShardMessage::Positions(ranges, at_least, reply) => {
                state.waiting.push((ranges, at_least, reply));
                state.report_positions();
            }
            ShardMessage::Status(permit, reply) => {
                let status = state.status();
                drop(permit);
                let _ = reply.send(status);
            }
        }
        Ok(())
    }
}

impl ShardState {
    /// Replies to the requests for positions whose offsets are reached, and discards abandoned ones.
    fn report_positions(&mut self) {
        let shard = self.shard.shard();
        // A requested range may have been split, so look up each of its parts that the shard holds.
        let held = |range: RangeId| shard.ranges_within(range).filter_map(|part| Some((part, shard.positions(part)?)));
        let is_due = |(ranges, at_least, reply): &mut PositionsRequest| {
            reply.is_closed() || ranges.iter().copied().flat_map(held).all(|(_, at)| offsets(at).covers(at_least))
        };
        for (ranges, _, reply) in self.waiting.extract_if(.., is_due) {
            let _ = reply.send(ranges.into_iter().flat_map(held).map(|(range, at)| (range, at.clone())).collect());
        }
    }

    /// Evicts idle entities if needed and publishes the memory use. Call after any operation that allocates.
    fn enforce_memory_limit(&mut self) -> io::Result<()> {
        self.bytes.store(self.shard.enforce_limit()?, Ordering::Relaxed);
        Ok(())
    }

    /// Runs one slice of a snapshot scan. Returns whether more remain.
    fn slice(&mut self, range: RangeId) -> io::Result<bool> {
        let mut progress = Ok(None);
        (self.slice_hook)(&mut || progress = self.shard.scan(range, SLICE_WORDS));
        if progress? == Some(ScanProgress::More) {
            return Ok(true);
        }

        let scanned = self.shard.shard_mut().scanner().take_scan(range);
        if let Some(reply) = self.scans.remove(&range) {
            let _ = reply.send(scanned);
        }
        Ok(false)
    }

    fn apply(&mut self, batch: &FrameBatch) -> io::Result<()> {
        for (frame, ranges) in batch.frames() {
            let shard = self.shard.with_entities_of(frame)?;
            (self.apply_hook)(frame, &mut || {
                shard.apply(frame, ranges);
            });
        }
        self.enforce_memory_limit()
    }

    fn read(&mut self, read: &ShardRead) -> io::Result<ShardReadReply> {
        self.reads += 1;
        if read.index != self.shard.shard().plan().index {
            let outcomes = vec![ShardReadOutcome::Redefined; read.items.len()];
            return Ok(ShardReadReply { outcomes, ..ShardReadReply::default() });
        }

        let bytes_before = self.shard.shard().statistics().page_bytes();
        let hashes = read.items.iter().map(|item| item.hash);
        let answer = |shard: &mut Shard| answer_items(shard, read, &mut self.read_sampler);
        let reply = self.shard.read_views(hashes, &read.selections, answer)?;

        // A read adds memory if it reloads evicted entities, or caches merged aggregates.
        if self.shard.shard().statistics().page_bytes() > bytes_before {
            self.enforce_memory_limit()?;
        }
        Ok(reply)
    }

    fn inspect(&mut self, view: usize, key: &[u8]) -> io::Result<Option<ActorFacts>> {
        let hash = KeyHash::of(key);
        let is_evicted = self.shard.is_evicted(hash);
        let facts = self.shard.with_entities(once(hash))?.reader().inspect(view, key);
        self.enforce_memory_limit()?;
        Ok(facts.map(|facts| ActorFacts { is_evicted, ..facts }))
    }

    fn pages(&mut self, index: ControlIndex, view: ViewId, range: RangeId) -> io::Result<Option<RangePages>> {
        // Until the range has switched, it has no pages of a view that was backfilled.
        if self.shard.shard().index(range) != Some(index) {
            return Ok(None);
        }

        let shard = self.shard.with_range(range)?;
        let Some(positions) = shard.positions(range).cloned() else { return Ok(None) };
        let mut pages = Vec::new();
        shard.visit(view, range, &mut |page| {
            pages.push(OwnedPage {
                hash: page.hash,
                key: page.key.to_vec(),
                ladder: page.ladder,
                bytes: page.bytes.to_vec(),
            });
        });
        self.enforce_memory_limit()?;
        Ok(Some(RangePages { positions, pages }))
    }

    fn status(&self) -> ShardStatus {
        let shard = self.shard.shard();
        let statistics = shard.statistics();
        let ranges = shard.ranges().filter_map(|range| Some((range, shard.positions(range)?.clone()))).collect();
        let rows = shard.plan().views.iter().map(|view| (view.id, statistics.rows(view.id))).collect();
        let busy = shard.ranges().map(|range| (range, statistics.hot_keys(range))).filter(|(_, busy)| !busy.is_empty());
        ShardStatus {
            busy: busy.collect(),
            ranges,
            rows,
            entities: statistics.entities(),
            evicted: statistics.evicted(),
            evicted_bytes: self.shard.evicted_bytes(),
            reloaded: self.shard.reloaded(),
            unmatched_retractions: statistics.unmatched_retractions(),
            copies: statistics.copies(),
            ids_expired_early: statistics.ids_expired_early(),
            scanned_evicted: self.shard.scanned_evicted(),
            bytes: statistics.bytes(),
            index_bytes: statistics.index_bytes(),
            merged_tiles: statistics.merged_tiles(),
            reads: self.reads,
        }
    }
}
