//! Ingest progress per partition, for status, waiting and metrics.
//!
//! A *frame* is a batch of decoded rows from one partition. A partition *halts* after an error that retries cannot fix.
//! It is *blocked* if it has halted, or if its source has a *fault* such as a missing topic. A *stopped* source can still
//! be read up to its end, and the partitions of an *ended* one are forgotten.
//! The log's end offsets are *sampled* periodically, and the samples tell how stale a state is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use featuregrid_actors::decode::{LogEndHistory, LogEndSample};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::tables::LoaderLag;
use featuregrid_archive::segments::FirstLoads;
use featuregrid_base::clock;
use featuregrid_base::log::SourceFault;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::time::Span;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::outage::LogOutage;
use super::rebuild::RebuildProgress;
use super::sample_demand::SampleDemand;
use super::source_faults::SourceFaults;
use super::table_lag::TableLag;

#[derive(Debug, Default)]
pub struct IngestProgress {
    known: RwLock<KnownPartitions>,
    /// The index of the last plan that `follow` has taken over.
    followed: Mutex<Option<ControlIndex>>,
    /// Samples of the log's end offsets over time.
    ends: RwLock<LogEndHistory>,
    /// Notified of each sample, which may lower the staleness of a state.
    pub sampled: Notify,
    /// Raised whenever the samples are used, to tell the sampling thread that they are needed.
    pub demand: SampleDemand,
    /// Progress of the initial replay.
    pub rebuild: RebuildProgress,
    /// For each table whose first load has ended, the offset after that load.
    pub first_loads: Arc<FirstLoads>,
    /// The lag of each table that is loaded from a topic.
    pub table_lags: RwLock<BTreeMap<SourceId, Arc<TableLag>>>,
    pub faults: SourceFaults,
    /// `serve.outage_staleness`: the `max_staleness` of reads that have none, for views whose log has been unreadable
    /// since the start.
    pub outage_staleness: Option<Span>,
    /// Set if the node has started without brokers.
    outage: Option<LogOutage>,
    /// Whether any partition has halted.
    halted: AtomicBool,
    /// Reading threads that have paused consumption.
    paused: AtomicUsize,
    /// The total number of pauses so far.
    pauses: AtomicU64,
    /// Whether some reader's loop has iterated since the last check.
    iterated: AtomicBool,
}

/// Partitions found so far.
#[derive(Debug, Default)]
struct KnownPartitions {
    /// In discovery order. A partition's index here, and thus its reader, never changes.
    order: Vec<PartitionId>,
    /// Lacks the partitions of the `ended` sources.
    partitions: BTreeMap<PartitionId, Arc<PartitionProgress>>,
    ended: BTreeSet<SourceId>,
    stopped: BTreeSet<SourceId>,
}

#[derive(Debug, Default)]
struct PartitionProgress {
    /// The first offset that belongs to the state.
    start_offset: Offset,
    /// The partition's index in `order`.
    discovery_index: usize,
    log_end: AtomicU64,
    /// The end of the log including open transactions. A periodic check stores the end that it found the time before,
    /// so a transaction shows only if it has stayed open between two checks.
    uncommitted_end: AtomicU64,
    /// Whether another node reads the partition and sends its rows to this one.
    is_fed_remotely: AtomicBool,
    /// Whether this node reads the partition and sends its rows to other nodes.
    feeds_others: AtomicBool,
    /// The size of the rows in the partition's ring buffer of recent frames.
    frame_bytes: AtomicUsize,
    /// The reason, if the partition has halted.
    halted: Mutex<Option<String>>,
}

impl IngestProgress {
    /// Takes the partitions with their start offsets.
    #[must_use]
    pub fn new(start_offsets: impl IntoIterator<Item = (PartitionId, Offset)>) -> Self {
        let progress = Self::default();
        for (partition, start_offset) in start_offsets {
            progress.add(partition, start_offset);
        }
        progress
    }

    /// Creates the progress of a starting node, which has no partitions yet.
    #[must_use]
    pub fn of_node(first_loads: Arc<FirstLoads>, outage: Option<LogOutage>, outage_staleness: Option<Span>) -> Self {
        Self { first_loads, outage, outage_staleness, ..Self::default() }
    }

    /// The broker outage during which the node started, if any. `None` after the initial replay has ended.
    #[must_use]
    pub fn outage(&self) -> Option<&LogOutage> {
        self.outage.as_ref().filter(|_| !self.rebuild.has_ended())
    }

    /// Registers a partition and returns its discovery index; `None` if it was already known.
    pub fn add(&self, partition: PartitionId, start_offset: Offset) -> Option<usize> {
        let mut known = self.known.write();
        if known.partitions.contains_key(&partition) || known.ended.contains(&partition.source()) {
            return None;
        }

        let discovery_index = known.order.len();
        let progress = PartitionProgress { start_offset, discovery_index, ..PartitionProgress::default() };
        known.partitions.insert(partition, Arc::new(progress));
        known.order.push(partition);
        Some(discovery_index)
    }

    /// Takes over the sources that have ended, stopped or been resumed under `plan`, unless a later plan is known.
    pub fn follow(&self, plan: &Plan) {
        let mut followed = self.followed.lock();
        let earlier = *followed;
        if earlier >= Some(plan.index) {
            return;
        }
        *followed = Some(plan.index);

        for (id, source) in plan.sources.with_ids() {
            if source.has_ended() || (earlier.is_some() && source.resumed_at() > earlier) {
                self.forget_log(id);
            }
        }

        let mut known = self.known.write();
        let sources = plan.sources.with_ids();
        known.ended = sources.clone().filter(|(_, source)| source.has_ended()).map(|(id, _)| id).collect();
        known.stopped = sources.filter(|(_, source)| source.stop_offsets().is_some()).map(|(id, _)| id).collect();
        let KnownPartitions { partitions, ended, .. } = &mut *known;
        partitions.retain(|partition, _| !ended.contains(&partition.source()));
        drop(known);
        self.rebuild.stopped.notify_waiters();
    }

    /// Forgets the halts, faults and end offsets of a source, because they are those of a log that it no longer reads.
    fn forget_log(&self, source: SourceId) {
        self.faults.forget(source);
        for partition in self.partitions_of(source) {
            let Some(progress) = self.of(partition) else { continue };
            *progress.halted.lock() = None;
            progress.log_end.store(0, Ordering::Relaxed);
            progress.uncommitted_end.store(0, Ordering::Relaxed);
            self.rebuild.leave_out(partition);
        }
    }

    /// Calls `act` unless a later plan than `plan` has been taken over, which may have resumed a source on another topic.
    pub fn unless_outdated<T>(&self, plan: &Plan, act: impl FnOnce() -> T) -> Option<T> {
        let followed = self.followed.lock();
        (*followed <= Some(plan.index)).then(act)
    }

    fn is_stopped(&self, source: SourceId) -> bool {
        self.known.read().stopped.contains(&source)
    }

    /// Every partition found so far, ascending.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.known.read().partitions.keys().copied().collect()
    }

    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.known.read().partitions.len()
    }

    /// The partitions that have not halted, ascending.
    #[must_use]
    pub fn running_partitions(&self) -> Vec<PartitionId> {
        let known = self.known.read();
        known
            .partitions
            .iter()
            .filter(|(_, progress)| progress.halted.lock().is_none())
            .map(|(partition, _)| *partition)
            .collect()
    }

    /// The partitions that are not blocked, ascending.
    #[must_use]
    pub fn readable_partitions(&self) -> Vec<PartitionId> {
        let mut partitions = self.running_partitions();
        partitions.retain(|partition| !self.faults.contains(partition.source()));
        partitions
    }

    #[must_use]
    pub fn is_blocked(&self, partition: PartitionId) -> bool {
        self.faults.contains(partition.source()) || self.halted(partition).is_some()
    }

    /// Whether the source is stopped or has a blocked partition. A derived source also depends on its parent and on its lookups.
    #[must_use]
    pub fn is_source_blocked(&self, plan: &Plan, source: SourceId) -> bool {
        let root = plan.sources.root_source(source);
        if self.is_stopped(root) {
            return true;
        }
        if !self.halted.load(Ordering::Relaxed) && !self.faults.has_seen_any() && !plan.sources.is_derived(source) {
            return false;
        }
        let has_blocked = |source| self.partitions_of(source).into_iter().any(|partition| self.is_blocked(partition));
        has_blocked(source)
            || has_blocked(root)
            || plan.derivations().looked_up(source).any(|view| self.is_source_blocked(plan, view.source))
    }

    /// Whether the partition is blocked or stopped, or belongs to a derived source whose loader waits for such a one.
    #[must_use]
    pub fn is_stalled(&self, plan: &Plan, partition: PartitionId) -> bool {
        let source = partition.source();
        self.is_blocked(partition)
            || self.is_stopped(source)
            || (plan.sources.is_derived(source) && self.is_source_blocked(plan, source))
    }

    /// Records the fault of a source, or its end. Returns whether that is news.
    pub fn set_fault(&self, source: SourceId, fault: Option<SourceFault>) -> bool {
        let has_changed = self.faults.set(source, fault);
        if has_changed {
            self.rebuild.stopped.notify_waiters();
        }
        has_changed
    }

    /// Whether a serving replica at `reached` may answer a read of `source` that has no `max_staleness`.
    #[inline]
    #[must_use]
    pub fn may_serve(&self, source: SourceId, reached: &OffsetVector) -> bool {
        let start_of = |partition| self.halted(partition).is_none().then(|| self.start_offset(partition));
        !self.faults.has_seen_any()
            || self.faults.is_above_floor(source, &self.partitions_of(source), reached, start_of)
    }

    /// The discovery index of a partition.
    #[must_use]
    pub fn discovery_index(&self, partition: PartitionId) -> Option<usize> {
        self.of(partition).map(|progress| progress.discovery_index)
    }

    #[must_use]
    pub fn contains(&self, partition: PartitionId) -> bool {
        self.of(partition).is_some()
    }

    /// The first offset of the partition that belongs to the state.
    #[must_use]
    pub fn start_offset(&self, partition: PartitionId) -> Offset {
        self.of(partition).map_or(0, |progress| progress.start_offset)
    }

    /// Adds the partitions that have had no frame yet, at their start offsets.
    #[must_use]
    pub fn with_starts(&self, mut offsets: OffsetVector) -> OffsetVector {
        for partition in self.partitions() {
            offsets.0.entry(partition).or_insert_with(|| self.start_offset(partition));
        }
        offsets
    }

    /// The partition's position before its first frame.
    #[must_use]
    pub fn start_position(&self, partition: PartitionId) -> PartitionPosition {
        PartitionPosition::start(self.start_offset(partition))
    }

    /// The partitions assigned to reader number `reader` of `readers`.
    #[must_use]
    pub fn of_reader(&self, reader: usize, readers: usize) -> Vec<PartitionId> {
        let known = self.known.read();
        known
            .order
            .iter()
            .skip(reader)
            .step_by(readers)
            .copied()
            .filter(|partition| known.partitions.contains_key(partition))
            .collect()
    }

    fn of(&self, partition: PartitionId) -> Option<Arc<PartitionProgress>> {
        self.known.read().partitions.get(&partition).cloned()
    }

    /// Records a sample of log ends, after the topic ids were verified. Blocked and stopped partitions get an unreachable
    /// end, so that no state counts as up to date with them.
    pub fn record_log_ends(&self, mut sample: LogEndSample) {
        sample.ends.0.extend(self.unreachable_ends());
        self.ends.write().push(sample);
        self.sampled.notify_waiters();
    }

    /// Like [`Self::record_log_ends`], but also handles derived sources, which copy the events of a parent source. A
    /// derived source gets the ends of its parent, against which its staleness is measured
    /// (`docs/internals/protocols.md`, section L, rule R9).
    pub fn record_ends_under(&self, plan: &Plan, LogEndSample { at, mut ends }: LogEndSample) {
        // Mark blocked partitions first, so that derived sources inherit the unreachable end of their parent.
        ends.0.extend(self.unreachable_ends());
        ends.0.retain(|partition, _| !plan.derivations().is_removed_derived(partition.source()));
        self.record_log_ends(LogEndSample { at, ends: plan.derivations().with_derived_ends(ends) });
    }

    fn unreachable_ends(&self) -> impl Iterator<Item = (PartitionId, Offset)> {
        let is_unread = |partition: &PartitionId| self.is_blocked(*partition) || self.is_stopped(partition.source());
        self.partitions().into_iter().filter(is_unread).map(|partition| (partition, Offset::MAX))
    }

    /// The approximate arrival time of a record: that of the first sample in which the log had this offset.
    pub fn arrival(&self, partition: PartitionId, offset: Offset) -> Option<MonotonicTime> {
        self.ends.read().arrival(partition, offset)
    }

    /// The samples of log ends, oldest first.
    #[must_use]
    pub fn log_end_samples(&self) -> Vec<LogEndSample> {
        self.ends.read().samples().to_vec()
    }

    #[must_use]
    pub fn last_log_end_sample(&self) -> Option<LogEndSample> {
        self.demand.raise();
        self.ends.read().samples().last().cloned()
    }

    /// An upper bound on how long the source's log has held records beyond the `applied` offsets; `None` if unknown.
    #[must_use]
    pub fn staleness(&self, source: SourceId, applied: &OffsetVector) -> Option<Span> {
        self.demand.raise();
        let known = self.known.read();
        let partitions = known.partitions.keys().copied().filter(|partition| partition.source() == source);
        self.ends.read().staleness(clock::monotonic(), partitions, applied)
    }

    /// The staleness that readers see. For a table from a topic, it includes a loader that is unusually far behind.
    #[must_use]
    pub fn served_staleness(&self, plan: &Plan, source: SourceId, applied: &OffsetVector) -> Option<Span> {
        let of_log = self.staleness(source, applied)?;
        if !plan.sources.has_table_log(source) {
            return Some(of_log);
        }

        let table_lags = self.table_lags.read();
        let Some(table_lag) = table_lags.get(&source) else { return Some(of_log) };
        let lag = table_lag.at(&plan.sources[source], applied.get(PartitionId::of_table(source)))?;
        Some(if lag > LoaderLag::USUAL { of_log.max(lag) } else { of_log })
    }

    /// How far the table log of `source`, up to its offset in `applied`, is behind its topic; `None` if unknown.
    #[must_use]
    pub fn loader_lag(&self, plan: &Plan, source: SourceId, applied: &OffsetVector) -> Option<Span> {
        self.table_lags.read().get(&source)?.at(&plan.sources[source], applied.get(PartitionId::of_table(source)))
    }

    /// Raises the known end offset of a partition.
    pub fn set_log_end(&self, partition: PartitionId, end: Offset) {
        if let Some(progress) = self.of(partition) {
            progress.log_end.fetch_max(end, Ordering::Relaxed);
        }
    }

    /// The last known end offset.
    #[must_use]
    pub fn log_end(&self, partition: PartitionId) -> Offset {
        self.of(partition).map_or(0, |progress| progress.log_end.load(Ordering::Relaxed))
    }

    pub fn set_uncommitted_end(&self, partition: PartitionId, end: Offset) {
        if let Some(progress) = self.of(partition) {
            progress.uncommitted_end.store(end, Ordering::Relaxed);
        }
    }

    /// How many records cannot be read until an open transaction ends, including the records of that transaction.
    #[must_use]
    pub fn behind_transaction(&self, partition: PartitionId) -> u64 {
        let end = self.of(partition).map_or(0, |progress| progress.uncommitted_end.load(Ordering::Relaxed));
        end.saturating_sub(self.log_end(partition))
    }

    pub fn set_feed_roles(&self, partition: PartitionId, is_fed_remotely: bool, feeds_others: bool) {
        if let Some(progress) = self.of(partition) {
            progress.is_fed_remotely.store(is_fed_remotely, Ordering::Relaxed);
            progress.feeds_others.store(feeds_others, Ordering::Relaxed);
        }
    }

    pub fn set_frame_bytes(&self, partition: PartitionId, bytes: usize) {
        if let Some(progress) = self.of(partition) {
            progress.frame_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// The size of the rows in all ring buffers.
    #[must_use]
    pub fn frame_bytes(&self) -> usize {
        self.known.read().partitions.values().map(|progress| progress.frame_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Whether another node reads the partition for this one.
    #[must_use]
    pub fn is_fed_remotely(&self, partition: PartitionId) -> bool {
        self.of(partition).is_some_and(|progress| progress.is_fed_remotely.load(Ordering::Relaxed))
    }

    /// Whether this node reads some partition for other nodes.
    #[must_use]
    pub fn feeds_others(&self) -> bool {
        let known = self.known.read();
        known
            .partitions
            .values()
            .any(|progress| progress.feeds_others.load(Ordering::Relaxed) && progress.halted.lock().is_none())
    }

    /// The last known end offsets.
    #[must_use]
    pub fn log_ends(&self) -> OffsetVector {
        OffsetVector(self.partitions().into_iter().map(|partition| (partition, self.log_end(partition))).collect())
    }

    /// The partitions of a source that were found so far.
    pub fn partitions_of(&self, source: SourceId) -> Vec<PartitionId> {
        self.known.read().partitions.keys().copied().filter(|partition| partition.source() == source).collect()
    }

    /// Reduces `target` to the offsets that are worth waiting for. Removes unknown and blocked partitions, and those
    /// that start at or after their target.
    #[must_use]
    pub fn reachable(&self, mut target: OffsetVector) -> OffsetVector {
        target.0.retain(|partition, next| {
            self.of(*partition).is_some_and(|progress| *next > progress.start_offset) && !self.is_blocked(*partition)
        });
        target
    }

    /// Marks the partition as halted and logs the reason once.
    pub fn halt(&self, partition: PartitionId, why: &str) {
        let Some(progress) = self.of(partition) else { return };
        let mut halted = progress.halted.lock();
        if halted.as_deref() != Some(why) {
            tracing::error!(%partition, error = why, "the partition is halted");
            *halted = Some(why.to_owned());
            self.halted.store(true, Ordering::Relaxed);
            self.rebuild.stopped.notify_waiters();
        }
    }

    /// Why the partition has halted, if it has.
    #[must_use]
    pub fn halted(&self, partition: PartitionId) -> Option<String> {
        let progress = self.of(partition)?;
        let halted = progress.halted.lock();
        halted.clone()
    }

    /// Why some partition has halted, if one has.
    #[must_use]
    pub fn any_halted(&self) -> Option<String> {
        if !self.halted.load(Ordering::Relaxed) {
            return None;
        }
        self.partitions().into_iter().find_map(|partition| self.halted(partition))
    }

    /// Counts a reader thread as paused or resumed. The caller logs the reason.
    pub fn set_paused(&self, paused: bool) {
        if paused {
            self.pauses.fetch_add(1, Ordering::Relaxed);
            self.paused.fetch_add(1, Ordering::Relaxed);
        } else {
            self.paused.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether some thread has paused consumption.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed) > 0
    }

    /// Records an iteration of a reader's loop.
    pub fn mark_iteration(&self) {
        self.iterated.store(true, Ordering::Relaxed);
    }

    /// Whether a reader's loop has iterated since the last call.
    #[must_use]
    pub fn take_iterated(&self) -> bool {
        self.iterated.swap(false, Ordering::Relaxed)
    }

    /// How often reading paused.
    #[must_use]
    pub fn pauses(&self) -> u64 {
        self.pauses.load(Ordering::Relaxed)
    }
}
