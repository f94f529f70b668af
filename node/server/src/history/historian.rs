//! Writes the event history: once per interval, re-reads each partition up to the offset that is visible to reads.
//!
//! The writer has no state of its own; after a crash it resumes from the stored files. It buffers at most one file and
//! is independent of log readers and shards.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::history::VisibilityTracker;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix, RequestIdAllocator, StoreRequest};
use featuregrid_protocol::history::{HistoryLink, UtcDay};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::HISTORY_FILE_BYTES;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::time::{Span, Timestamp};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::chain::Chain;
use super::draft::Draft;
use super::{HistoryError, Written};
use crate::cluster::ownership::OwnershipHandle;
use crate::ingest::{Bounds, Log, LogEvent};
use crate::object_store::object::ObjectStore;
use crate::object_store::read::try_list;
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::{clock, entropy};

/// How often visible offsets are sampled. This is the precision of `applied_at`.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(100);
/// If the log has more records but delivers none for this long, the partition is skipped until the next interval.
const PATIENCE: Duration = Duration::from_secs(30);
/// The minimum time between two warnings.
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);
/// How often expired files are deleted. A listing costs one request per 1,000 files.
const CLEAR_EVERY: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keeping {
    /// The write interval.
    pub every: Span,
    /// The retention of files; unlimited if `None`.
    pub keep: Option<Span>,
}

/// The inputs and the output of the history writer.
pub struct Surroundings {
    pub log: Arc<dyn Log>,
    pub plans: Arc<Plans>,
    /// The partitions, their start positions and whether they are halted.
    pub progress: Arc<Progress>,
    /// The node's lease and the manifests of its ranges.
    pub ledger: OwnershipHandle,
    pub store: Arc<dyn ObjectStore>,
    /// Returns the offsets that are visible to reads.
    pub shown: Box<dyn Fn() -> OffsetVector + Send + Sync>,
}

/// Totals since the node started.
#[derive(Debug, Default)]
struct Done {
    events: AtomicU64,
    bytes: AtomicU64,
    files: AtomicU64,
    missing: AtomicU64,
    /// By partition, where the history ends.
    ends: Mutex<BTreeMap<PartitionId, Offset>>,
}

/// Totals written since the node started, and the current lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub events: u64,
    pub bytes: u64,
    pub files: u64,
    /// The number of offsets that the log deleted before they were written.
    pub missing: u64,
    /// By partition, the offsets that state has applied and no file covers yet.
    pub lag: BTreeMap<PartitionId, u64>,
}

type Seen = Arc<Mutex<BTreeMap<PartitionId, VisibilityTracker>>>;

/// The handle of the writer thread, which runs until this is dropped.
pub struct Historian {
    around: Arc<Surroundings>,
    stop: Arc<AtomicBool>,
    done: Arc<Done>,
    thread: Option<JoinHandle<()>>,
    looking: tokio::task::JoinHandle<()>,
}

impl Historian {
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(around: Surroundings, keeping: Keeping) -> std::io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(Done::default());
        let seen = Seen::default();
        let around = Arc::new(around);
        let looking = tokio::spawn(look(Arc::clone(&around), Arc::clone(&seen)));
        let writer = Writer {
            around: Arc::clone(&around),
            keeping,
            seen,
            stop: Arc::clone(&stop),
            done: Arc::clone(&done),
            runtime: Handle::current(),
            chains: BTreeMap::new(),
            complained: None,
            cleared: None,
        };
        let thread = std::thread::Builder::new().name("historian".to_owned()).spawn(move || writer.run())?;
        Ok(Self { around, stop, done, thread: Some(thread), looking })
    }

    #[must_use]
    pub fn facts(&self) -> Facts {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let ends = self.done.ends.lock().clone();
        let lag = |(partition, next): (PartitionId, Offset)| {
            (partition, next.saturating_sub(ends.get(&partition).copied().unwrap_or_default()))
        };
        Facts {
            events: count(&self.done.events),
            bytes: count(&self.done.bytes),
            files: count(&self.done.files),
            missing: count(&self.done.missing),
            lag: (self.around.shown)().0.into_iter().map(lag).collect(),
        }
    }

    /// A reference that is alive until the thread exits, some time after this handle is dropped.
    #[must_use]
    pub fn thread(&self) -> Weak<AtomicBool> {
        Arc::downgrade(&self.stop)
    }

    /// Writes pending events now, without waiting for the interval to end.
    pub fn hurry(&self) {
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Drop for Historian {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.looking.abort();
        // Not joined: an upload to an unresponsive store may take long, and the next writer handles either outcome.
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
        }
    }
}

/// Records when offsets become visible.
async fn look(around: Arc<Surroundings>, seen: Seen) {
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        ticks.tick().await;
        let shown = (around.shown)();
        let now = clock::wall();
        let mut seen = seen.lock();
        for (partition, next) in shown.0 {
            seen.entry(partition).or_default().record(next, now);
        }
    }
}

struct Writer {
    around: Arc<Surroundings>,
    keeping: Keeping,
    seen: Seen,
    stop: Arc<AtomicBool>,
    done: Arc<Done>,
    runtime: Handle,
    chains: BTreeMap<PartitionId, Chain>,
    complained: Option<Instant>,
    cleared: Option<Instant>,
}

enum Met<'r, 'a> {
    Record(&'r RawRecord<'a>),
    /// There are no more records before this offset.
    Nothing(Offset),
}

impl Writer {
    fn run(mut self) {
        let every = Duration::from_micros(self.keeping.every.0.unsigned_abs());
        while !self.is_stopped() {
            std::thread::park_timeout(every);
            // Round robin, one file each, so that a lagging partition does not delay the rest.
            let mut behind = self.around.progress.partitions();
            while !behind.is_empty() {
                behind.retain(|partition| match self.next_file(*partition) {
                    Ok(is_more) => is_more,
                    Err(error) => {
                        self.complain(*partition, &error);
                        false
                    }
                });
            }
            self.clear();
        }
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Writes the next file of a partition and returns whether more may be pending.
    fn next_file(&mut self, partition: PartitionId) -> Result<bool, HistoryError> {
        let seen = self.seen.lock().get(&partition).cloned();
        let Some(seen) = seen else { return Ok(false) };
        let mut chain = match self.chains.remove(&partition) {
            Some(chain) => chain,
            None => match self.open(partition, &seen)? {
                Some(chain) => chain,
                None => return Ok(false),
            },
        };
        let written = self.append(&mut chain, partition, &seen);
        let end = chain.end().next;
        self.chains.insert(partition, chain);
        self.done.ends.lock().insert(partition, end);
        if let Some(seen) = self.seen.lock().get_mut(&partition) {
            seen.discard_before(end);
        }
        written
    }

    fn append(
        &self,
        chain: &mut Chain,
        partition: PartitionId,
        seen: &VisibilityTracker,
    ) -> Result<bool, HistoryError> {
        let around = Arc::clone(&self.around);
        self.runtime.block_on(chain.follow())?;
        if seen.next() <= chain.end().next || !self.may_write(partition) {
            return Ok(false);
        }
        let Some(file) = self.draft(chain.end(), partition, seen)? else { return Ok(false) };
        // If the topic was re-created meanwhile, these records may differ from the applied ones.
        if !self.may_write(partition) {
            return Ok(false);
        }
        let contents = file.contents;
        let bytes = file.bytes.len() as u64;
        if self.runtime.block_on(chain.append(file))? {
            let count = |counter: &AtomicU64, more| counter.fetch_add(more, Ordering::Relaxed);
            count(&self.done.events, contents.events);
            count(&self.done.bytes, bytes);
            count(&self.done.files, 1);
            let from = contents.from.next;
            let to = contents.to.next;
            let events = contents.events;
            if contents.is_missing {
                count(&self.done.missing, to - from);
                let topic = around.log.name(partition);
                tracing::error!(
                    %partition, topic, from, to,
                    "the topic deleted records before they were written to the event history, which marks this interval as missing; increase the retention"
                );
            }
            tracing::debug!(%partition, from, to, events, bytes, "written to the event history");
        }
        Ok(true)
    }

    fn may_write(&self, partition: PartitionId) -> bool {
        !self.is_stopped() && self.around.ledger.is_leased() && self.around.progress.halted(partition).is_none()
    }

    /// Builds the file that begins at `from`. Returns `None` if the node is stopping.
    fn draft(
        &self,
        from: HistoryLink,
        partition: PartitionId,
        seen: &VisibilityTracker,
    ) -> Result<Option<Written>, HistoryError> {
        let Surroundings { log, plans, .. } = &*self.around;
        // Loaded after the visible offsets were sampled, so the plans for those offsets are included.
        let plans = plans.now();
        let plan = plans.plan_at(partition, from.next);
        let mut draft = Draft::new(plan, partition, from, HISTORY_FILE_BYTES)?;
        let Bounds { earliest, .. } = log.bounds(partition)?;
        if earliest > from.next {
            let PartitionPosition { next, max, .. } = self.durable(partition, from.next, earliest)?;
            return draft.missing(HistoryLink { next, max, ..from }).map(Some);
        }
        // A file has the columns of one plan.
        let switch = plans.next_switch(partition, from.next).map_or(Offset::MAX, |(at, _)| at);
        let until = seen.next().min(switch);
        let is_whole = self.walk(partition, from.next, until, &mut |met| match met {
            // All offsets below `until` have been sampled as visible.
            Met::Record(record) => draft.record(record, seen.applied_at(record.offset).unwrap_or(Timestamp::MAX)),
            Met::Nothing(before) => {
                draft.advance_to(before);
                true
            }
        })?;
        if is_whole { draft.finish().map(Some) } else { Ok(None) }
    }

    /// Opens or creates the chain of a partition. Returns `None` if there is nothing to write yet.
    fn open(&self, partition: PartitionId, seen: &VisibilityTracker) -> Result<Option<Chain>, HistoryError> {
        let Surroundings { log, plans, progress, store, .. } = &*self.around;
        let plan = plans.latest();
        let source = plan.source(partition.source()).ok_or(HistoryError::NoSource(partition))?;
        let found = self.runtime.block_on(Chain::find(Arc::clone(store), &source.name, partition))?;
        if found.is_some() || !self.may_write(partition) {
            return Ok(found);
        }
        let begin = progress.start(partition);
        let Bounds { earliest, .. } = log.bounds(partition)?;
        let PartitionPosition { next, max, .. } =
            if earliest <= begin.next { begin } else { self.durable(partition, begin.next, earliest)? };
        let mut first = None;
        self.walk(partition, next, seen.next(), &mut |met| {
            if let Met::Record(record) = met {
                first = seen.applied_at(record.offset).map(|applied| record.log_timestamp.min(applied));
            }
            first.is_none()
        })?;
        let Some(logged) = first else { return Ok(None) };
        tracing::info!(%partition, from = next, "the event history starts");
        let begin = HistoryLink { next, max, logged, applied: Timestamp::MIN };
        self.runtime.block_on(Chain::begin(Arc::clone(store), &source.name, partition, begin)).map(Some)
    }

    /// The position at which the history resumes after the log deleted records: the earliest snapshot position that the
    /// log retains. Only snapshots have the maximum event time, which the lateness check needs.
    fn durable(
        &self,
        partition: PartitionId,
        wanted: Offset,
        earliest: Offset,
    ) -> Result<PartitionPosition, HistoryError> {
        let owned = self.around.ledger.owned().all();
        let stands = owned.values().filter_map(|manifest| manifest.positions.get(&partition));
        let first = stands.filter(|position| position.next >= earliest).min_by_key(|position| position.next);
        first.cloned().ok_or(HistoryError::Forgotten { partition, wanted, earliest })
    }

    /// Passes the records of `[from, until)` to `take` until it returns false. Returns false if the writer was stopped.
    fn walk(
        &self,
        partition: PartitionId,
        from: Offset,
        until: Offset,
        take: &mut dyn FnMut(Met<'_, '_>) -> bool,
    ) -> Result<bool, HistoryError> {
        let log = &self.around.log;
        let mut reader = log.open(&[(partition, from)])?;
        let mut next = from;
        let mut goes_on = true;
        let mut heard = Instant::now();
        while goes_on && next < until {
            if self.is_stopped() {
                return Ok(false);
            }
            let before = next;
            reader.poll(POLL, &mut |event| {
                if !goes_on || next >= until {
                    return;
                }
                goes_on = match event {
                    LogEvent::Record(_, record, _) if record.offset < until => {
                        next = record.offset + 1;
                        take(Met::Record(&record))
                    }
                    // The offsets between the last record and `until` are a gap in the log.
                    LogEvent::Record(..) => {
                        next = until;
                        take(Met::Nothing(until))
                    }
                    LogEvent::End(_, end) => {
                        next = end.clamp(next, until);
                        take(Met::Nothing(next))
                    }
                };
            })?;
            if next > before {
                heard = Instant::now();
            } else if heard.elapsed() >= PATIENCE {
                let topic = log.name(partition).to_owned();
                return Err(HistoryError::Silent { topic, partition, next, seconds: PATIENCE.as_secs() });
            }
        }
        Ok(true)
    }

    /// Logs a write failure, and an error if the log is about to delete unwritten records. Rate-limited.
    fn complain(&mut self, partition: PartitionId, error: &HistoryError) {
        if self.complained.is_some_and(|since| since.elapsed() < COMPLAIN_EVERY) {
            return;
        }
        self.complained = Some(Instant::now());
        tracing::warn!(%partition, %error, "cannot write the event history; trying again");
        let (Some(chain), Ok(bounds)) = (self.chains.get(&partition), self.around.log.bounds(partition)) else {
            return;
        };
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

    /// Deletes files that are older than the retention.
    fn clear(&mut self) {
        let Some(keep) = self.keeping.keep else { return };
        let is_due = self.cleared.is_none_or(|since| since.elapsed() >= CLEAR_EVERY);
        if !is_due || self.is_stopped() || !self.around.ledger.is_leased() {
            return;
        }
        self.cleared = Some(Instant::now());
        let store = &self.around.store;
        let plan = self.around.plans.latest();
        let Some(listed) = self.runtime.block_on(try_list(&**store, ObjectPrefix::History)) else { return };
        let mut requests = RequestIdAllocator::new(entropy::number(), 0);
        let first = UtcDay::of(clock::wall() - keep);
        for key in listed.into_iter().map(|listed| listed.key) {
            let ObjectKey::History(name) = &key else { continue };
            let source = plan.source_id(&name.source);
            let chain = source
                .and_then(|source| PartitionId::of(source, name.partition))
                .and_then(|partition| self.chains.get(&partition));
            // Files that the next writer needs to find the end of the chain are retained, however old.
            if name.day < first && chain.is_some_and(|chain| chain.is_behind_bookmark(name.from)) {
                let request = StoreRequest::Delete { id: requests.next_id(), key };
                self.runtime.block_on(store.perform(request));
            }
        }
    }
}
