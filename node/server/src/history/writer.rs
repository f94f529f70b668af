//! Writes the event history: once per interval, re-reads each partition up to the offset that is visible to reads.
//!
//! The writer has no state of its own; after a crash it resumes from the stored files. It buffers at most one file and
//! is independent of log readers and shards.
//!
//! The files of a partition form a *chain*, in which each file begins at the offset where the previous one ends. A
//! *round* extends all chains to the *goal*, the offsets that were visible when it began. Each event is stored with
//! `applied_at`, the time at which it became visible. A newly started node lacks these times for earlier events, so the
//! other nodes write those events immediately, which is called a *handover*.
//!
//! Every node runs a writer, and any of them may append to a chain. To avoid duplicate work, a node that receives a
//! partition's events from another node *follows* that node: it only checks how far the chain has grown, and writes the
//! partition itself if the chain falls behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::history::VisibilityTracker;
use featuregrid_actors::tables::LoaderLag;
use featuregrid_archive::catalog::starts;
use featuregrid_base::clock;
use featuregrid_base::log::{EventLog, LogEvent, PartitionBounds};
use featuregrid_base::memory;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind, ThreadCancellation, ThreadHandle};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::HISTORY_FILE_BYTES;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, RecordFingerprint};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::store_copy::RestoreHistory;
use featuregrid_protocol::time::{Span, Timestamp};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::chain::HistoryChain;
use super::file_builder::HistoryFileBuilder;
use super::handover::HistoryHandover;
use super::{EncodedHistoryFile, EventHistoryError, coverage};
use crate::cluster::ownership::OwnershipHandle;
use crate::cluster::peers::ClusterMembers;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;

/// How often visible offsets are sampled. This is the precision of `applied_at`.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A poll ends with the first record, so this only bounds how late its loop sees a deadline or a stop.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// If the log has more records but delivers none for this long, the partition is skipped until the next interval.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before each write that a caller waits for, which allows the ends of the log to be sampled again.
const FLUSH_DELAY: Duration = Duration::from_millis(500);
/// How often the writer checks for newly started nodes and for a requested flush.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How many times per interval the writer looks for files of other nodes, while there are unwritten events.
const FOLLOWS_PER_INTERVAL: u32 = 10;
/// The minimum time between two warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySettings {
    /// The write interval.
    pub interval: Span,
    /// The retention of files; unlimited if `None`.
    pub retention: Option<Span>,
    /// How long after the end of a day its files are merged; never if `None`.
    pub compact_after: Option<Span>,
}

/// The inputs and the output of the history writer.
pub struct HistoryContext {
    pub restores: RestoreHistory,
    pub log: Arc<dyn EventLog>,
    pub plans: Arc<PlanRegistry>,
    /// The partitions, their start positions and whether they are halted.
    pub progress: Arc<IngestProgress>,
    /// The node's lease and the manifests of its ranges.
    pub ownership: OwnershipHandle,
    pub store: Arc<dyn ObjectStore>,
    /// Returns the offsets that are visible to reads.
    pub visible_offsets: Box<dyn Fn() -> OffsetVector + Send + Sync>,
    /// Set if the event history is disabled. Only the sources that [need
    /// one](featuregrid_protocol::plan::DerivationGraph::needs_history) are then written.
    pub is_minimal: bool,
    /// Requests an immediate round of writes, in which no partition is left to another node.
    pub is_flush_due: Arc<AtomicBool>,
    pub cluster_members: Option<Arc<ClusterMembers>>,
}

impl HistoryContext {
    /// The visible offsets of the sources that have not ended.
    fn followed_offsets(&self) -> OffsetVector {
        let mut offsets = (self.visible_offsets)();
        offsets.0.retain(|partition, _| self.progress.contains(*partition));
        offsets
    }

    /// The visible offsets of the partitions that have a history.
    fn recorded_offsets(&self) -> OffsetVector {
        let mut offsets = self.followed_offsets();
        if self.is_minimal {
            let plan = self.plans.latest();
            let sources: BTreeSet<_> = offsets.0.keys().map(|partition| partition.source()).collect();
            let needed: Vec<_> =
                sources.into_iter().filter(|source| plan.derivations().needs_history(*source)).collect();
            offsets.0.retain(|partition, _| needed.contains(&partition.source()));
        }
        offsets
    }
}

/// The progress of the writer thread, which its handle reads. The counters are totals since the node started.
#[derive(Debug, Default)]
struct WriteCounters {
    events: AtomicU64,
    bytes: AtomicU64,
    files: AtomicU64,
    missing: AtomicU64,
    /// The offset at which the history of each partition ends.
    ends: Mutex<BTreeMap<PartitionId, Offset>>,
    /// The time until which all sources are complete.
    complete_until: Mutex<Option<Timestamp>>,
    round_ended: Notify,

    handover: Mutex<HistoryHandover>,
}

impl WriteCounters {
    fn written(&self) -> OffsetVector {
        OffsetVector(self.ends.lock().clone())
    }

    /// The partitions that have unwritten events from before the start of another node.
    fn due_handovers(&self, context: &HistoryContext) -> Vec<PartitionId> {
        let Some(cluster) = &context.cluster_members else { return Vec::new() };
        let mut handover = self.handover.lock();
        handover.update(cluster.node(), cluster.serving_members(), context.recorded_offsets());
        handover.due(&self.written())
    }
}

/// Totals written since the node started, and the current lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStats {
    pub events: u64,
    pub bytes: u64,
    pub files: u64,
    /// The number of offsets that the log deleted before they were written.
    pub missing: u64,
    /// By partition, the offsets that state has applied and no file covers yet.
    pub lag: BTreeMap<PartitionId, u64>,
}

type VisibilityByPartition = Arc<Mutex<BTreeMap<PartitionId, VisibilityTracker>>>;

/// The handle of the writer thread, which runs until this is dropped.
pub struct HistoryWriter {
    context: Arc<HistoryContext>,
    counters: Arc<WriteCounters>,
    /// The thread is not joined: an upload to an unresponsive store may take long, and the next writer handles either
    /// outcome.
    thread: ThreadHandle,
    _sampler: TaskHandle,
}

impl HistoryWriter {
    /// Starts the writer thread and the task that samples visible offsets. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(context: HistoryContext, settings: HistorySettings) -> std::io::Result<Self> {
        let counters = Arc::new(WriteCounters::default());
        let visibility = VisibilityByPartition::default();
        let context = Arc::new(context);

        let sampled = Arc::clone(&visibility);
        let sampler = tasks::spawn(TaskKind::History, Arc::clone(&context), move |context| {
            sample_visibility(context, Arc::clone(&sampled))
        });

        let thread_context = Arc::clone(&context);
        let thread_counters = Arc::clone(&counters);
        let runtime = Handle::current();
        let thread = tasks::spawn_thread(TaskKind::History, move |cancellation| {
            let writer = WriterThread {
                context: Arc::clone(&thread_context),
                settings,
                visibility: Arc::clone(&visibility),
                cancellation,
                counters: Arc::clone(&thread_counters),
                runtime: runtime.clone(),
                chains: BTreeMap::new(),
                started: BTreeSet::new(),
                last_warning: None,
            };
            writer.run();
        })?;
        Ok(Self { context, counters, thread, _sampler: sampler })
    }

    #[must_use]
    pub fn stats(&self) -> HistoryStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let ends = self.counters.ends.lock().clone();
        let lag = |(partition, next): (PartitionId, Offset)| {
            (partition, next.saturating_sub(ends.get(&partition).copied().unwrap_or_default()))
        };
        HistoryStats {
            events: count(&self.counters.events),
            bytes: count(&self.counters.bytes),
            files: count(&self.counters.files),
            missing: count(&self.counters.missing),
            lag: self.context.followed_offsets().0.into_iter().map(lag).collect(),
        }
    }

    /// Whether the writer has yet to write events that were applied before another node started.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        !self.counters.due_handovers(&self.context).is_empty()
    }

    /// Cancels the writer and returns its thread, which ends some time later.
    pub fn stop(self) -> ThreadHandle {
        self.thread.cancel();
        self.thread
    }

    /// Writes the history without waiting for the interval to end, until it is complete up to the time of this call.
    pub async fn complete(&self) {
        let now = clock::wall();
        while self.counters.complete_until.lock().is_none_or(|until| until < now) {
            tokio::time::sleep(FLUSH_DELAY).await;
            let round_ended = self.counters.round_ended.notified();
            self.flush_now();
            round_ended.await;
        }
    }

    /// Writes the events that are visible now. Unlike [`Self::complete`], this does not wait for the sources to catch
    /// up, and it gives up on a partition that cannot be written.
    pub async fn write_pending(&self) {
        let visible = self.context.recorded_offsets();
        // The first round to end may have begun before these offsets were sampled.
        for _ in 0..2 {
            if self.counters.written().covers(&visible) {
                return;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let round_ended = self.counters.round_ended.notified();
            self.flush_now();
            round_ended.await;
        }
    }

    /// Writes pending events now, without waiting for the interval to end.
    pub fn flush_now(&self) {
        self.context.is_flush_due.store(true, Ordering::Relaxed);
        self.thread.wake();
    }
}

/// Records when offsets become visible.
async fn sample_visibility(context: Arc<HistoryContext>, visibility: VisibilityByPartition) {
    loop {
        clock::next_tick(SAMPLE_INTERVAL).await;
        let visible_offsets = context.recorded_offsets();
        let now = clock::wall();
        let mut visibility = visibility.lock();
        for (partition, next) in visible_offsets.0 {
            visibility.entry(partition).or_default().record(next, now);
        }
    }
}

struct WriterThread<'a> {
    context: Arc<HistoryContext>,
    settings: HistorySettings,
    visibility: VisibilityByPartition,
    cancellation: &'a ThreadCancellation,
    counters: Arc<WriteCounters>,
    runtime: Handle,
    chains: BTreeMap<PartitionId, HistoryChain>,
    /// The partitions whose start is known to be recorded.
    started: BTreeSet<PartitionId>,
    last_warning: Option<Instant>,
}

enum ScanItem<'r, 'a> {
    Record(&'r RawRecord<'a>),
    /// There are no more records before this offset.
    SkipTo(Offset),
}

impl WriterThread<'_> {
    fn run(mut self) {
        let every = self.settings.interval.to_duration();
        // The rounds of different nodes are not aligned, so even a healthy node may not have reached the goal of this
        // node's last round yet. A followed node therefore only counts as behind if it has missed the goal before that.
        let mut last_goal = OffsetVector::default();
        let mut goal_before_last = OffsetVector::default();

        let mut last_round = Instant::now();
        let mut last_follow = last_round;
        while self.cancellation.pause(every.saturating_sub(last_round.elapsed()).min(CHECK_INTERVAL)) {
            let handovers = self.counters.due_handovers(&self.context);
            // A round ends at the offsets of its start. On a busy topic, it would otherwise never end.
            let goal = self.context.recorded_offsets();
            self.write(handovers, &goal);

            let is_flush = self.context.is_flush_due.swap(false, Ordering::Relaxed);
            if is_flush || last_round.elapsed() >= every {
                let mut partitions = self.context.progress.partitions();
                if !is_flush {
                    partitions = self.unfollowed(partitions, &goal_before_last);
                }
                self.write(partitions, &goal);
                goal_before_last = std::mem::replace(&mut last_goal, goal);
                self.publish_coverage();
                self.counters.round_ended.notify_waiters();
                last_round = Instant::now();
            } else if last_follow.elapsed() >= every / FOLLOWS_PER_INTERVAL {
                self.follow_others(&goal);
                last_follow = Instant::now();
            }
        }
    }

    /// Returns the partitions that this node must write itself, because no other node has written them up to
    /// `expected`.
    fn unfollowed(&mut self, partitions: Vec<PartitionId>, expected: &OffsetVector) -> Vec<PartitionId> {
        let mut unfollowed = Vec::new();
        for partition in partitions {
            let is_followed = self.follow_reader(partition, expected.get(partition));
            if !is_followed {
                unfollowed.push(partition);
            }
        }
        unfollowed
    }

    /// Writes the partitions up to `goal`, one file each in turn, so that a lagging partition does not delay the rest.
    fn write(&mut self, mut behind: Vec<PartitionId>, goal: &OffsetVector) {
        while !behind.is_empty() {
            for partition in std::mem::take(&mut behind) {
                match self.next_file(partition) {
                    Ok(has_more) => {
                        let is_before_goal = || self.counters.ends.lock().get(&partition) < goal.0.get(&partition);
                        if has_more && is_before_goal() {
                            behind.push(partition);
                        }
                    }
                    Err(error) => self.log_failure(partition, &error),
                }
            }
        }
    }

    /// Keeps the lag and the recorded end of the history current between two rounds.
    fn follow_others(&mut self, visible: &OffsetVector) {
        let written = self.counters.written();
        for (partition, next) in visible.0.iter().filter(|(partition, next)| written.get(**partition) < **next) {
            self.follow_reader(*partition, *next);
        }
        if self.counters.written() != written {
            self.publish_coverage();
        }
    }

    /// If another node reads the partition for this one, refreshes the end of its chain from the store. Returns whether
    /// the files have reached `expected`, in which case the writing is left to that node. If all nodes wrote, each
    /// would read and encode the whole log.
    fn follow_reader(&mut self, partition: PartitionId, expected: Offset) -> bool {
        let HistoryContext { plans, progress, store, .. } = &*self.context;
        let plan = plans.latest();
        let is_shared = progress.is_fed_remotely(partition) && self.visibility.lock().contains_key(&partition);
        if !is_shared {
            return false;
        }
        let Some(source) = plan.source(partition.source()) else { return false };
        let chain = match self.runtime.block_on(HistoryChain::find(Arc::clone(store), source.stored_name(), partition))
        {
            Ok(Some(chain)) => chain,
            // The other node gets as long to begin the chain as to continue it.
            Ok(None) => return expected == 0,
            Err(_) => return false,
        };

        let is_followed = chain.end().next >= expected;
        self.cache_chain(partition, chain);
        is_followed
    }

    /// Caches the chain, publishes its end, and drops the visibility samples before that end.
    fn cache_chain(&mut self, partition: PartitionId, chain: HistoryChain) {
        let end = chain.end().next;
        self.chains.insert(partition, chain);
        self.counters.ends.lock().insert(partition, end);
        if let Some(visibility) = self.visibility.lock().get_mut(&partition) {
            visibility.discard_before(end);
        }
    }

    /// Records in the store how far the history of each source is complete.
    fn publish_coverage(&self) {
        let HistoryContext { plans, progress, ownership, store, .. } = &*self.context;
        if self.is_stopped() || !ownership.is_leased() {
            return;
        }

        let written = self.counters.written();
        let plan = plans.latest();
        let topics = coverage::copied_topics(&plan, progress, &written);
        let mut covered = coverage::measure(&plan, progress, written);
        if self.context.is_minimal {
            covered.sources.retain(|name, _| {
                plan.sources.id_of_stored(name).is_some_and(|source| plan.derivations().needs_history(source))
            });
            if covered.sources.is_empty() {
                return;
            }
        }

        // `complete` does not wait for a source that cannot be read.
        let is_readable =
            |name: &str| plan.sources.id_of_stored(name).is_some_and(|id| !progress.is_source_blocked(&plan, id));
        let readable = covered.sources.iter().filter(|(name, _)| is_readable(name));
        let of_logs = readable.map(|(_, source)| source.complete_until).min().unwrap_or(Some(clock::wall()));
        let of_topics = topics.iter().map(|(_, time)| *time).min();
        for (source, time) in topics {
            covered.set_copied_until(source, time);
        }
        if plans.format_level() >= FormatLevel::HISTORY_COVERAGE
            && let Err(error) = self.runtime.block_on(coverage::publish(&**store, &covered))
        {
            tracing::warn!(%error, "cannot record how far the event history is complete");
            return;
        }

        // `complete` waits for healthy loaders, but not for a stuck one. The result is `None` if the time of any log is
        // unknown.
        let of_loaders = of_topics.unwrap_or(Timestamp::MAX).max(clock::wall() - LoaderLag::USUAL);
        *self.counters.complete_until.lock() = of_logs.map(|until| until.min(of_loaders));
    }

    fn is_stopped(&self) -> bool {
        self.cancellation.is_cancelled()
    }

    /// Writes the next file of a partition and returns whether more may be pending.
    fn next_file(&mut self, partition: PartitionId) -> Result<bool, EventHistoryError> {
        let visibility = self.visibility.lock().get(&partition).cloned();
        let Some(visibility) = visibility else { return Ok(false) };
        let mut chain = match self.chains.remove(&partition) {
            Some(chain) => chain,
            None => match self.open(partition, &visibility)? {
                Some(chain) => chain,
                None => return Ok(false),
            },
        };

        let written =
            self.record_start(&chain, partition).and_then(|()| self.append(&mut chain, partition, &visibility));
        self.cache_chain(partition, chain);
        written
    }

    /// Records in the store with which file the partition's history begins.
    fn record_start(&mut self, chain: &HistoryChain, partition: PartitionId) -> Result<(), EventHistoryError> {
        if self.records_starts() && !self.started.contains(&partition) && self.may_write(partition) {
            let imported_until = self.context.plans.latest().imports().imported_until(partition.source());
            self.runtime.block_on(starts::record(&*self.context.store, &chain.next_file(), imported_until))?;
            self.started.insert(partition);
        }
        Ok(())
    }

    fn records_starts(&self) -> bool {
        self.context.plans.format_level() >= FormatLevel::HISTORY_STARTS
    }

    /// Builds and uploads the next file of the chain. Returns false if nothing can be written now.
    fn append(
        &self,
        chain: &mut HistoryChain,
        partition: PartitionId,
        visibility: &VisibilityTracker,
    ) -> Result<bool, EventHistoryError> {
        if visibility.next() > chain.end().next {
            chain.distrust_old_end();
        }
        // Move the chain's end past the files that are stored already, which another node may have appended.
        self.runtime.block_on(chain.follow())?;
        if visibility.next() <= chain.end().next || !self.may_write(partition) {
            return Ok(false);
        }

        let Some(file) = self.build_file(chain, partition, visibility)? else { return Ok(false) };
        // If the topic was re-created meanwhile, these records may differ from the applied ones.
        if !self.may_write(partition) {
            return Ok(false);
        }

        let contents = file.contents;
        let bytes = file.bytes.len() as u64;
        let is_appended = self.runtime.block_on(chain.append(file))?;
        if is_appended {
            self.report_appended(partition, &contents, bytes);
        }
        Ok(true)
    }

    /// Counts and logs a file that this node has added to the chain.
    fn report_appended(&self, partition: PartitionId, contents: &HistoryFileMetadata, bytes: u64) {
        let count = |counter: &AtomicU64, more| counter.fetch_add(more, Ordering::Relaxed);
        count(&self.counters.events, contents.events);
        count(&self.counters.bytes, bytes);
        count(&self.counters.files, 1);
        let from = contents.from.next;
        let to = contents.to.next;
        let events = contents.events;
        if contents.is_missing {
            count(&self.counters.missing, to - from);
            let topic = self.context.log.name(partition);
            tracing::error!(
                %partition, topic, from, to,
                "the topic deleted records before they were written to the event history, which marks this interval as missing; increase the retention"
            );
        }
        tracing::debug!(%partition, from, to, events, bytes, "written to the event history");
    }

    fn may_write(&self, partition: PartitionId) -> bool {
        let HistoryContext { ownership, progress, .. } = &*self.context;
        !self.is_stopped() && ownership.is_leased() && progress.contains(partition) && !progress.is_blocked(partition)
    }

    /// Builds the file that continues the chain. Returns `None` if the node is stopping.
    fn build_file(
        &self,
        chain: &HistoryChain,
        partition: PartitionId,
        visibility: &VisibilityTracker,
    ) -> Result<Option<EncodedHistoryFile>, EventHistoryError> {
        let HistoryContext { log, plans, restores, .. } = &*self.context;
        let from = chain.end();
        // Loaded after the visible offsets were sampled, so the plans for those offsets are included.
        let plans = plans.history();
        let plan = plans.plan_at(partition, from.next);
        // A file may use 1/64 of the memory limit, up to `HISTORY_FILE_BYTES`.
        let mut builder = HistoryFileBuilder::new(plan, partition, from, memory::share(64, HISTORY_FILE_BYTES))?;
        // An erasure may have been completed while the source had no history.
        builder.apply_erasures(&plans.latest().plan);

        let PartitionBounds { earliest, .. } = log.bounds(partition)?;
        // Retention has deleted records that were not written yet, so write a file that marks the gap.
        if earliest > from.next {
            let PartitionPosition { next, max, .. } = self.resume_position(partition, from.next, earliest)?;
            return builder.missing(HistoryLink { next, max, ..from }).map(Some);
        }

        // A file has the columns of one plan.
        let next_plan_at = plans.next_switch(partition, from.next).map_or(Offset::MAX, |(at, _)| at);
        let mut until = visibility.next().min(next_plan_at);
        // A derived source (one that enriches the events of a parent source) uses the parent's files up to the offset
        // at which it starts. No file may span that offset.
        if let Some(source) = plan.source(partition.source()) {
            let derived_start = source.past.derived.start_of(partition).next;
            if derived_start > from.next {
                until = until.min(derived_start);
            }
        }

        // These records have been applied, so their schemas are stored.
        let mut schemas = OfflineSchemas::new(Some(Arc::clone(&self.context.store)), None);
        let mut loaded = Ok(());
        let has_finished = self.scan(partition, from.next, chain.last, until, &mut |item| match item {
            // All offsets below `until` have been sampled as visible.
            ScanItem::Record(record) => {
                loaded = builder.load_schemas(record, &mut schemas);
                let at = Position { partition: plan.sources.root_partition(partition), offset: record.offset };
                let applied = visibility.applied_at(record.offset).unwrap_or(Timestamp::MAX);
                loaded.is_ok() && builder.record(record, restores.visible_at(at, record.log_timestamp, applied))
            }
            ScanItem::SkipTo(before) => {
                builder.advance_towards(before, plans.plan_at(partition, before));
                true
            }
        })?;
        loaded?;
        if has_finished { builder.finish().map(Some) } else { Ok(None) }
    }

    /// Opens or creates the chain of a partition. Returns `None` if there is nothing to write yet.
    fn open(
        &self,
        partition: PartitionId,
        visibility: &VisibilityTracker,
    ) -> Result<Option<HistoryChain>, EventHistoryError> {
        let HistoryContext { log, plans, progress, store, .. } = &*self.context;
        let plan = plans.latest();
        let source = plan.source(partition.source()).ok_or(EventHistoryError::NoSource(partition))?;
        let found = self.runtime.block_on(HistoryChain::find(Arc::clone(store), source.stored_name(), partition))?;
        if found.is_some() || !self.may_write(partition) {
            return Ok(found);
        }

        let begin = progress.start_position(partition);
        let PartitionBounds { earliest, .. } = log.bounds(partition)?;
        let readable =
            if earliest <= begin.next { begin.clone() } else { self.resume_position(partition, begin.next, earliest)? };

        // The time of the first record determines the day of the first file.
        let (first_time, has_finished) = self.first_record_time(partition, readable.next, visibility)?;

        // If the source was resumed after a gap, the chain begins before it, and so gets a placeholder for it.
        let skip = source.stream().skips.get(&partition);
        let begins_with_gap = begin.next < readable.next && skip.is_some_and(|skip| skip.next == readable.next);
        let PartitionPosition { next, max, .. } = if begins_with_gap { begin } else { readable };

        // A chain normally begins with its first record, but one with a gap does not wait for it, nor do two others.
        // If `max`, the newest event time before `next`, is set, readers must learn that the history lacks events.
        let has_deleted_events = max > Timestamp::MIN;
        // The backfill of a derived source reads no log, and so needs a file for every offset.
        let is_needed_for_backfill =
            visibility.next() > next && !source.has_table_log() && plan.derivations().needs_history(partition.source());
        let logged = match first_time {
            Some(time) => time,
            // The writer was stopped.
            None if !has_finished => return Ok(None),
            None if begins_with_gap || has_deleted_events || is_needed_for_backfill => clock::wall(),
            None => {
                // Offsets without records, such as those of aborted transactions, need no file.
                self.counters.ends.lock().insert(partition, next.max(visibility.next()));
                return Ok(None);
            }
        };

        tracing::info!(%partition, from = next, "the event history starts");
        // `applied` is a lower bound for the next `applied_at`, and a new chain has none.
        let first_link = HistoryLink { next, max, logged, applied: Timestamp::MIN };
        self.runtime
            .block_on(HistoryChain::begin(Arc::clone(store), source.stored_name(), partition, first_link))
            .map(Some)
    }

    /// Returns the log time of the first visible record from `next` on, and whether the search ran to its end.
    fn first_record_time(
        &self,
        partition: PartitionId,
        next: Offset,
        visibility: &VisibilityTracker,
    ) -> Result<(Option<Timestamp>, bool), EventHistoryError> {
        let mut first_time = None;
        let has_finished = self.scan(partition, next, None, visibility.next(), &mut |item| {
            if let ScanItem::Record(record) = item {
                // The producer's clock may be ahead, but no record is logged after it became visible.
                first_time = visibility.applied_at(record.offset).map(|applied| record.log_timestamp.min(applied));
            }
            first_time.is_none()
        })?;
        Ok((first_time, has_finished))
    }

    /// The position at which the history resumes after the log deleted records: the earliest snapshot position that the
    /// log retains. Only snapshots have the maximum event time, which the lateness check needs. After a gap of the
    /// source, the history continues where the ranges do.
    fn resume_position(
        &self,
        partition: PartitionId,
        wanted: Offset,
        earliest: Offset,
    ) -> Result<PartitionPosition, EventHistoryError> {
        let owned = self.context.ownership.owned().all();
        let positions = owned.values().filter_map(|manifest| manifest.positions.get(&partition));
        let plan = self.context.plans.latest();
        let after_gap = plan.source(partition.source()).and_then(|source| source.stream().skips.get(&partition));
        let first = positions
            .chain(after_gap)
            .filter(|position| position.next >= earliest)
            .min_by_key(|position| position.next);
        let topic = self.context.log.name(partition);
        first.cloned().ok_or(EventHistoryError::LogTruncated { topic, partition, wanted, earliest })
    }

    /// Passes the records of `[from, until)` to `take`, which ends the scan early by returning false. The result is
    /// false only if the writer was stopped.
    ///
    /// `last` is the fingerprint of the record before `from`, by which the reader detects a log that has changed.
    fn scan(
        &self,
        partition: PartitionId,
        from: Offset,
        last: Option<RecordFingerprint>,
        until: Offset,
        take: &mut dyn FnMut(ScanItem<'_, '_>) -> bool,
    ) -> Result<bool, EventHistoryError> {
        let log = &self.context.log;
        let mut reader = log.open(&[])?;
        reader.assign_after(&[(partition, from)], &last.map(|last| (partition, last)).into_iter().collect())?;

        let mut next = from;
        let mut wants_more = true;
        let mut last_progress = Instant::now();
        while wants_more && next < until {
            if self.is_stopped() {
                return Ok(false);
            }

            let before = next;
            reader.poll(POLL_TIMEOUT, &mut |event| {
                if !wants_more || next >= until {
                    return;
                }
                wants_more = match event {
                    LogEvent::Record(_, record) if record.offset < until => {
                        next = record.offset + 1;
                        take(ScanItem::Record(&record))
                    }
                    // The offsets between the last record and `until` are a gap in the log.
                    LogEvent::Record(..) => {
                        next = until;
                        take(ScanItem::SkipTo(until))
                    }
                    LogEvent::End(_, end) => {
                        next = end.clamp(next, until);
                        take(ScanItem::SkipTo(next))
                    }
                };
            })?;

            if next > before {
                last_progress = Instant::now();
            } else if last_progress.elapsed() >= STALL_TIMEOUT {
                let topic = log.name(partition);
                return Err(EventHistoryError::LogStalled { topic, partition, next, seconds: STALL_TIMEOUT.as_secs() });
            }
        }
        Ok(true)
    }

    /// Logs a write failure, and an error if the log is about to delete unwritten records. Rate-limited.
    fn log_failure(&mut self, partition: PartitionId, error: &EventHistoryError) {
        if self.last_warning.is_some_and(|since| since.elapsed() < WARN_INTERVAL) {
            return;
        }
        self.last_warning = Some(Instant::now());
        tracing::warn!(%partition, %error, "cannot write the event history; trying again");

        let (Some(chain), Ok(bounds)) = (self.chains.get(&partition), self.context.log.bounds(partition)) else {
            return;
        };
        // The log has `held` offsets, and can delete `left` more before it reaches one that the history lacks.
        let held = bounds.end - bounds.earliest.min(bounds.end);
        let left = chain.end().next.saturating_sub(bounds.earliest);
        // The log is deleting records, and the history ends in its oldest quarter.
        if bounds.earliest > 0 && left < held / 4 {
            tracing::error!(
                %partition, left, held,
                "the topic will soon delete records that are not in the event history yet; check the object store, or increase the retention"
            );
        }
    }
}
