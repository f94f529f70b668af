//! Writes the event history of a node: once in an interval it reads the log again, partition by partition, up to where state
//! is visible. Has no state of its own: after a crash the files say where to go on.
//!
//! Between two intervals it holds nothing, and within one a single file; readers and shards know nothing of it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::Record;
use featuregrid_actors::history::Visibility;
use featuregrid_actors::ports::{Key, Prefix, Requests, StoreRequest};
use featuregrid_protocol::history::{Day, Link};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::HISTORY_FILE_BYTES;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::time::{Span, Timestamp};
use tokio::runtime::Handle;

use super::chain::Chain;
use super::draft::Draft;
use super::{HistoryError, Written};
use crate::cluster::ownership::Ledger;
use crate::ingest::{Bounds, Log, LogEvent};
use crate::object_store::object::ObjectStore;
use crate::object_store::read::try_list;
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::{clock, entropy};

/// How often is looked how far state is visible: as exactly as it is known when an event became so.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// One poll of the log.
const POLL: Duration = Duration::from_millis(100);
/// A log that holds more and hands on nothing is left alone after this long, until the next interval.
const PATIENCE: Duration = Duration::from_secs(30);
/// A trouble that stays is mentioned this often.
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);
/// Old files are looked for this often: a listing costs a request for a thousand files.
const CLEAR_EVERY: Duration = Duration::from_secs(3600);

/// How a node keeps the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keeping {
    /// How often it writes what came since.
    pub every: Span,
    /// How long files stay; for ever where it is not said.
    pub keep: Option<Span>,
}

/// What a historian reads, and where it writes.
pub struct Surroundings {
    /// Where events come from.
    pub log: Arc<dyn Log>,
    /// Which plan is in force where.
    pub plans: Arc<Plans>,
    /// Which partitions there are, where they begin and whether they go on.
    pub progress: Arc<Progress>,
    /// The node's right to write, and what of its state is durable.
    pub ledger: Ledger,
    /// Where files go.
    pub store: Arc<dyn ObjectStore>,
    /// Up to where state is visible.
    pub shown: Box<dyn Fn() -> OffsetVector + Send + Sync>,
}

/// What was written since the node started.
#[derive(Debug, Default)]
struct Done {
    events: AtomicU64,
    bytes: AtomicU64,
    files: AtomicU64,
    missing: AtomicU64,
    /// By partition, where the history ends.
    ends: Mutex<BTreeMap<PartitionId, Offset>>,
}

/// The same at an instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Events written.
    pub events: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Files written.
    pub files: u64,
    /// Offsets that the log forgot before they could be written.
    pub missing: u64,
    /// By partition, the offsets that state has applied and no file covers yet.
    pub lag: BTreeMap<PartitionId, u64>,
}

type Seen = Arc<Mutex<BTreeMap<PartitionId, Visibility>>>;

/// Writes until it is dropped.
pub struct Historian {
    around: Arc<Surroundings>,
    stop: Arc<AtomicBool>,
    done: Arc<Done>,
    thread: Option<JoinHandle<()>>,
    looking: tokio::task::JoinHandle<()>,
}

impl Historian {
    /// Starts one. To be called within a tokio runtime.
    ///
    /// # Errors
    /// When the system has no thread left.
    pub fn start(around: Surroundings, keeping: Keeping) -> std::io::Result<Self> {
        let (stop, done, seen) = (Arc::new(AtomicBool::new(false)), Arc::new(Done::default()), Seen::default());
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

    /// What was written, and what waits.
    #[must_use]
    pub fn facts(&self) -> Facts {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let ends = self.done.ends.lock().unwrap_or_else(PoisonError::into_inner).clone();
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

    /// There as long as the thread is, which ends some time after this was dropped.
    #[must_use]
    pub fn thread(&self) -> Weak<AtomicBool> {
        Arc::downgrade(&self.stop)
    }

    /// Writes what there is now, without waiting for the interval to end.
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
        // Not joined: a file on its way to a store that does not answer may last, and whoever comes next finds it or not.
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
        }
    }
}

/// Notes when offsets become visible.
async fn look(around: Arc<Surroundings>, seen: Seen) {
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        ticks.tick().await;
        let (shown, now) = ((around.shown)(), clock::wall());
        let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
        for (partition, next) in shown.0 {
            seen.entry(partition).or_default().note(next, now);
        }
    }
}

/// The historian's thread.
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

/// What a walk over the log meets.
enum Met<'r, 'a> {
    Record(&'r Record<'a>),
    /// There is nothing before this offset any more.
    Nothing(Offset),
}

impl Writer {
    fn run(mut self) {
        let every = Duration::from_micros(self.keeping.every.0.unsigned_abs());
        while !self.is_stopped() {
            std::thread::park_timeout(every);
            // One file of each in turn: a partition that is far behind does not keep the others waiting.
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

    /// Writes the next file of a partition; whether there may be another one to write.
    fn next_file(&mut self, partition: PartitionId) -> Result<bool, HistoryError> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).get(&partition).cloned();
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
        self.done.ends.lock().unwrap_or_else(PoisonError::into_inner).insert(partition, end);
        if let Some(seen) = self.seen.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&partition) {
            seen.forget(end);
        }
        written
    }

    fn append(&self, chain: &mut Chain, partition: PartitionId, seen: &Visibility) -> Result<bool, HistoryError> {
        let around = Arc::clone(&self.around);
        self.runtime.block_on(chain.follow())?;
        if seen.next() <= chain.end().next || !self.may_write(partition) {
            return Ok(false);
        }
        let Some(file) = self.draft(chain.end(), partition, seen)? else { return Ok(false) };
        // A topic that was deleted and created again meanwhile may have given other records than state has.
        if !self.may_write(partition) {
            return Ok(false);
        }
        let (contents, bytes) = (file.contents, file.bytes.len() as u64);
        if self.runtime.block_on(chain.append(file))? {
            let count = |counter: &AtomicU64, more| counter.fetch_add(more, Ordering::Relaxed);
            count(&self.done.events, contents.events);
            count(&self.done.bytes, bytes);
            count(&self.done.files, 1);
            let (from, to, events) = (contents.from.next, contents.to.next, contents.events);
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

    /// The file that begins at a link; `None` where the node stops.
    fn draft(&self, from: Link, partition: PartitionId, seen: &Visibility) -> Result<Option<Written>, HistoryError> {
        let Surroundings { log, plans, .. } = &*self.around;
        // What was seen to be visible is of definitions that are known by now.
        let plans = plans.now();
        let plan = plans.plan_at(partition, from.next);
        let mut draft = Draft::new(plan, partition, from, HISTORY_FILE_BYTES)?;
        let Bounds { earliest, .. } = log.bounds(partition)?;
        if earliest > from.next {
            let PartitionPosition { next, max, .. } = self.durable(partition, from.next, earliest)?;
            return draft.missing(Link { next, max, ..from }).map(Some);
        }
        // A file has the columns of one plan.
        let switch = plans.next_switch(partition, from.next).map_or(Offset::MAX, |(at, _)| at);
        let until = seen.next().min(switch);
        let is_whole = self.walk(partition, from.next, until, &mut |met| match met {
            // What is below `until` was seen to be visible.
            Met::Record(record) => draft.record(record, seen.applied_at(record.offset).unwrap_or(Timestamp::MAX)),
            Met::Nothing(before) => {
                draft.advance_to(before);
                true
            }
        })?;
        if is_whole { draft.finish().map(Some) } else { Ok(None) }
    }

    /// The files of a partition, those of an earlier life or new ones; `None` where there is nothing to write yet.
    fn open(&self, partition: PartitionId, seen: &Visibility) -> Result<Option<Chain>, HistoryError> {
        let Surroundings { log, plans, progress, store, .. } = &*self.around;
        let plan = plans.latest();
        let source = plan.source(partition.source()).ok_or(HistoryError::NoSource(partition))?;
        let found = self.runtime.block_on(Chain::find(Arc::clone(store), &source.name, partition))?;
        if found.is_some() || !self.may_write(partition) {
            return Ok(found);
        }
        let (begin, Bounds { earliest, .. }) = (progress.start(partition), log.bounds(partition)?);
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
        let begin = Link { next, max, logged, applied: Timestamp::MIN };
        self.runtime.block_on(Chain::begin(Arc::clone(store), &source.name, partition, begin)).map(Some)
    }

    /// Where the history goes on after what the log has forgotten: at the first offset of which it is durable what is late
    /// there.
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

    /// Hands on what `[from, until)` holds until `take` has enough; whether it came so far, and was not stopped.
    fn walk(
        &self,
        partition: PartitionId,
        from: Offset,
        until: Offset,
        take: &mut dyn FnMut(Met<'_, '_>) -> bool,
    ) -> Result<bool, HistoryError> {
        let log = &self.around.log;
        let mut reader = log.open(&[(partition, from)])?;
        let (mut next, mut goes_on, mut heard) = (from, true, Instant::now());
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
                    // Whatever lies between the last record and here is a hole.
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

    /// Says what keeps a partition from being written, and whether its log is about to forget what is not written.
    fn complain(&mut self, partition: PartitionId, error: &HistoryError) {
        if self.complained.is_some_and(|since| since.elapsed() < COMPLAIN_EVERY) {
            return;
        }
        self.complained = Some(Instant::now());
        tracing::warn!(%partition, %error, "cannot write the event history; trying again");
        let (Some(chain), Ok(bounds)) = (self.chains.get(&partition), self.around.log.bounds(partition)) else {
            return;
        };
        let (held, left) =
            (bounds.end - bounds.earliest.min(bounds.end), chain.end().next.saturating_sub(bounds.earliest));
        // In the oldest quarter of what a log holds that forgets.
        if bounds.earliest > 0 && left < held / 4 {
            tracing::error!(
                %partition, left, held,
                "the topic will soon delete records that are not in the event history yet; check the object store, or increase the retention"
            );
        }
    }

    /// Removes files that are older than the history is kept.
    fn clear(&mut self) {
        let Some(keep) = self.keeping.keep else { return };
        let is_due = self.cleared.is_none_or(|since| since.elapsed() >= CLEAR_EVERY);
        if !is_due || self.is_stopped() || !self.around.ledger.is_leased() {
            return;
        }
        self.cleared = Some(Instant::now());
        let (store, plan) = (&self.around.store, self.around.plans.latest());
        let Some(listed) = self.runtime.block_on(try_list(&**store, Prefix::History)) else { return };
        let (mut requests, first) = (Requests::new(entropy::number(), 0), Day::of(clock::wall() - keep));
        for key in listed.into_iter().map(|listed| listed.key) {
            let Key::History(name) = &key else { continue };
            let source = plan.source_id(&name.source);
            let chain = source
                .and_then(|source| PartitionId::of(source, name.partition))
                .and_then(|partition| self.chains.get(&partition));
            // What a successor might still have to follow stays, however old.
            if name.day < first && chain.is_some_and(|chain| chain.is_behind_bookmark(name.from)) {
                let request = StoreRequest::Delete { id: requests.next_id(), key };
                self.runtime.block_on(store.perform(request));
            }
        }
    }
}
