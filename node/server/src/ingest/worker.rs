//! The loop of one reader thread: polls, decodes, writes dead letters, and performs the actions of each
//! [`PartitionFeed`], such as delivering frames to shards and other nodes.
//!
//! Nothing is dropped or reordered. A frame with dead letters waits until they are written, and so do all later frames
//! of its partition. A shard without a free permit blocks the loop, and with it fetching.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::host::{ShardHandle, ShardStopped, SharedFrame};
use featuregrid_actors::ownership::control::{ActivationHistory, PlanActivation};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::IDLE_FRAME_EVERY;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::barrier::Pass;
use super::dead_letters::writer::Ticket;
use super::letter::letter;
use super::partition::{PartitionFeed, Want};
use super::replay::Replays;
use super::stall::{PAUSE_AFTER, Pauses, Reason, STALLED_TURN};
use super::surroundings::{Command, Groups, Stand, Surroundings};
use super::{LogError, LogEvent, LogReader, part};
use crate::clock;
use crate::telemetry::{Cause, PartitionMeter, Stage, Tally};

/// Chunks of a partition that may wait for dead letters to be written: a few commits' worth at full speed.
const WAITING_CHUNKS_MAX: usize = 64;
/// Poll timeout. Ticks and commands are handled between polls.
const POLL_WAIT: Duration = Duration::from_millis(20);
/// Poll timeout in a cluster, where feed messages may arrive meanwhile.
const POLL_WAIT_SHARED: Duration = Duration::from_millis(10);
/// Poll timeout while chunks wait for their dead letters or a replay runs.
const POLL_WAIT_SHORT: Duration = Duration::from_millis(1);
/// Maximum feed messages handled per iteration.
const HEARD_MAX: usize = 256;
/// Minimum interval between warnings about an unavailable log.
const COMPLAIN_EVERY: Duration = Duration::from_secs(10);
/// Reading resumes once state is below this share of the budget.
const RESUME_PERCENT: usize = 90;

/// The input queues of a reader thread.
pub struct Ears {
    pub commands: Receiver<Command>,
    /// Feed messages from other nodes. Any of them may be lost.
    pub heard: Receiver<FeedMessage>,
}

/// One reading thread.
pub struct Worker {
    around: Surroundings,
    pass: Pass,
    /// The activations that this thread decodes with and has sent to the shards.
    plans: Arc<ActivationHistory>,
    shards: Vec<Option<ShardHandle>>,
    ears: Ears,
    reader: Box<dyn LogReader>,
    /// The consumer's partitions or offsets are out of date.
    is_moved: bool,
    feeds: BTreeMap<PartitionId, Lane>,
    /// Partitions that are not read yet, with the end each shall reach before the next is begun.
    later: VecDeque<(PartitionId, Offset)>,
    replays: Replays,
    ticked: Instant,
    complained: Option<Instant>,
    pauses: Pauses,
    /// While memory is full: the time up to which the wait was added to the metrics.
    full_since: Option<MonotonicTime>,
}

struct Lane {
    feed: PartitionFeed,
    meter: Option<Arc<PartitionMeter>>,
    /// Records before this offset are already counted.
    counted: Offset,
    /// Records before this offset belong to the initial replay.
    behind: Offset,
    tally: Tally,
    /// Decoded chunks in order. Each is released once its dead letters are written.
    decoded: VecDeque<(DecodedChunk, Ticket)>,
    halted: bool,
}

/// Why a reading thread ended.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Dead letters cannot be written, so no partition may advance past them.
    #[error("dead letters: {0}")]
    Letters(String),
}

impl Worker {
    /// Creates a worker for these partitions, starting at the positions of their range groups.
    ///
    /// # Errors
    /// [`WorkerError::Log`].
    pub fn new(
        around: Surroundings,
        shards: Vec<ShardHandle>,
        ears: Ears,
        partitions: BTreeMap<PartitionId, Groups>,
    ) -> Result<Self, WorkerError> {
        let now = now();
        let pass = around.barrier.join();
        let plans = around.plans.now();
        shards.iter().for_each(|shard| tell(shard, plans.iter()));
        let mut feeds = BTreeMap::new();
        let mut wanted = Vec::new();
        for (partition, groups) in partitions {
            let mut wants = Vec::new();
            feeds.insert(partition, Lane::new(&around, &plans, partition, groups, now, &mut wants));
            wanted.push((partition, wants));
        }
        let mut later = VecDeque::new();
        if around.one_after_the_other {
            for partition in feeds.keys() {
                later.push_back((*partition, around.log.bounds(*partition)?.end));
            }
        }
        let mut worker = Self {
            reader: around.log.open(&[])?,
            is_moved: false,
            pauses: Pauses::new(Arc::clone(&around.progress)),
            around,
            pass,
            plans,
            shards: shards.into_iter().map(Some).collect(),
            ears,
            feeds,
            later,
            replays: Replays::default(),
            ticked: Instant::now(),
            complained: None,
            full_since: None,
        };
        for (partition, wants) in wanted {
            worker.perform(partition, wants);
        }
        worker.assign()?;
        Ok(worker)
    }

    /// Runs until the stop flag is set. After an error, the supervisor starts a new worker from the shards' positions.
    pub fn run(mut self) -> Result<(), WorkerError> {
        while !self.around.stop.load(Ordering::Relaxed) {
            self.around.progress.set_turned();
            if self.is_stopped() {
                continue;
            }
            self.follow_plans();
            while let Ok(command) = self.ears.commands.try_recv() {
                self.obey(command);
            }
            self.hear();
            self.watch_memory();
            self.read()?;
            self.release()?;
            self.go_on_to_next()?;
            let due = self.replays.pull(&self.around);
            for (partition, id, chunk) in due {
                let mut wants = Vec::new();
                if let Some(lane) = self.feeds.get_mut(&partition).filter(|lane| !lane.halted) {
                    match chunk {
                        Ok(chunk) => lane.feed.replayed(now(), id, &chunk, &mut wants),
                        Err(earliest) => lane.feed.replay_lost(now(), id, earliest, &mut wants),
                    }
                }
                self.perform(partition, wants);
            }
            if self.ticked.elapsed() >= Duration::from_micros(IDLE_FRAME_EVERY.0.unsigned_abs()) {
                self.ticked = Instant::now();
                self.tick();
            }
        }
        part(self.reader);
        Ok(())
    }

    fn tick(&mut self) {
        let candidates = self.around.others.as_ref().map(|others| others.candidates()).unwrap_or_default();
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            let end = self.around.progress.log_end(partition);
            let mut wants = Vec::new();
            if let Some(lane) = self.feeds.get_mut(&partition).filter(|lane| !lane.halted) {
                lane.feed.tick(now(), &candidates, end, &mut wants);
                self.around.progress.set_fed(partition, lane.feed.is_fed());
            }
            self.perform(partition, wants);
        }
    }

    /// Whether no partition is read by this thread.
    fn is_idle(&self) -> bool {
        self.feeds.values().all(|lane| lane.halted || lane.feed.next().is_none())
    }

    /// Handles feed messages from other nodes, unless consumption is paused. A thread that polls no log waits here.
    fn hear(&mut self) {
        let is_idle = self.is_idle();
        let mut said = Vec::new();
        if self.pauses.is_paused() {
            if is_idle {
                std::thread::park_timeout(POLL_WAIT);
            }
            return;
        }
        if is_idle {
            said.extend(self.ears.heard.recv_timeout(POLL_WAIT));
        }
        said.extend(self.ears.heard.try_iter().take(HEARD_MAX));
        for said in said {
            let partition = said.partition();
            let mut wants = Vec::new();
            if let Some(lane) = self.feeds.get_mut(&partition).filter(|lane| !lane.halted) {
                lane.feed.hear(now(), said, &mut wants);
            }
            self.perform(partition, wants);
        }
    }

    /// Whether this iteration must be skipped because definitions are about to change.
    fn is_stopped(&self) -> bool {
        let begin = clock::monotonic();
        let reached = || self.feeds.iter().map(|(partition, lane)| (*partition, lane.feed.reached())).collect();
        let is_stopped = self.pass.is_stopped(|| OffsetVector(reached()));
        if is_stopped {
            self.around.metrics.waited(Cause::Definitions, clock::monotonic() - begin);
        }
        is_stopped
    }

    /// Switches to newly activated definitions. Shards are notified first, so that no frame precedes its definitions.
    fn follow_plans(&mut self) {
        let plans = self.around.plans.now();
        if Arc::ptr_eq(&plans, &self.plans) {
            return;
        }
        let known = self.plans.latest().index;
        let new = || plans.iter().filter(|activation| activation.index > known);
        self.shards.iter().flatten().for_each(|shard| tell(shard, new()));
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            let mut wants = Vec::new();
            if let Some(lane) = self.feeds.get_mut(&partition) {
                lane.feed.activate(now(), &plans, &mut wants);
            }
            self.perform(partition, wants);
        }
        self.plans = plans;
    }

    /// Assigns partitions at their decoders' offsets: all of them, or only the current one in sequential mode.
    fn assign(&mut self) -> Result<(), LogError> {
        let first = self.later.front().map(|(partition, _)| *partition);
        let wanted = |partition: &PartitionId| first.is_none_or(|first| first == *partition);
        let from: Vec<_> = self
            .feeds
            .iter()
            .filter(|(partition, lane)| wanted(partition) && !lane.halted)
            .filter_map(|(partition, lane)| Some((*partition, lane.feed.next()?)))
            .collect();
        self.reader.assign(&from)?;
        self.is_moved = false;
        Ok(())
    }

    fn go_on_to_next(&mut self) -> Result<(), LogError> {
        let Some((partition, end)) = self.later.front().copied() else { return Ok(()) };
        let has_read = |lane: &Lane| lane.feed.next().is_none_or(|next| next >= end);
        let done = |lane: &Lane| lane.halted || (has_read(lane) && lane.decoded.is_empty());
        if self.feeds.get(&partition).is_none_or(done) {
            self.later.pop_front();
            self.is_moved = true;
        }
        Ok(())
    }

    fn watch_memory(&mut self) {
        let bytes: usize = self.shards.iter().flatten().map(ShardHandle::bytes).sum();
        let budget = self.around.memory_budget;
        let full = self.pauses.is_memory_full();
        let holds = if full { bytes >= budget / 100 * RESUME_PERCENT } else { bytes >= budget };
        if holds != full {
            self.pause(Reason::Memory { bytes, budget }, holds);
        }
        let now = clock::monotonic();
        if let Some(since) = self.full_since {
            self.around.metrics.waited(Cause::Memory, now - since);
        }
        self.full_since = self.pauses.is_memory_full().then_some(now);
    }

    /// Sets or clears a reason to pause consumption.
    fn pause(&mut self, reason: Reason, holds: bool) {
        let partitions: Vec<String> = self.feeds.keys().map(PartitionId::to_string).collect();
        if self.pauses.change(reason, holds, &partitions.join(" "))
            && let Err(error) = self.reader.pause(self.pauses.is_paused())
        {
            tracing::error!(%error, "cannot pause or resume consumption");
        }
    }

    /// Polls once, decodes the records, and queues the chunks behind their dead letters.
    fn read(&mut self) -> Result<(), WorkerError> {
        if self.is_moved
            && let Err(error) = self.assign()
        {
            std::thread::park_timeout(POLL_WAIT);
            return self.complain(error);
        }
        if self.is_idle() {
            return Ok(());
        }
        let waits = self.feeds.values().any(|lane| !lane.decoded.is_empty()) || !self.replays.is_empty();
        let wait = match &self.around.others {
            _ if waits => POLL_WAIT_SHORT,
            Some(_) => POLL_WAIT_SHARED,
            None => POLL_WAIT,
        };
        let feeds = &mut self.feeds;
        let progress = &self.around.progress;
        let keep = self.around.letters.is_some();
        let traced = &self.around.metrics.traced;
        let mut letters = Vec::new();
        let mut begun = None;
        let mut newest = Timestamp::MAX;
        let mut replayed = 0;
        let polled = self.reader.poll(wait, &mut |event| match event {
            LogEvent::Record(partition, record, origin) => {
                let Some(lane) = feeds.get_mut(&partition).filter(|lane| !lane.halted) else { return };
                let Some(walk) = lane.feed.walk() else { return };
                begun.get_or_insert_with(|| (clock::monotonic(), clock::wall()));
                newest = record.log_timestamp;
                replayed += u64::from(record.offset < lane.behind);
                if let Some(traced) = traced {
                    traced.read(partition, record.offset, record.log_timestamp, &origin.headers());
                }
                let outcome = walk.record(&record);
                let late = walk.late_policy();
                if let Some(outcome) = outcome.filter(|_| record.offset >= lane.counted) {
                    lane.tally.add(outcome, late);
                }
                letters.extend(
                    outcome.filter(|_| keep).and_then(|outcome| letter(partition, &record, origin, outcome, late)),
                );
            }
            LogEvent::End(partition, end) => {
                progress.set_log_end(partition, end);
                if let Some(walk) =
                    feeds.get_mut(&partition).filter(|lane| !lane.halted).and_then(|lane| lane.feed.walk())
                {
                    walk.advance_to(end);
                }
            }
        });
        self.around.progress.rebuild.read(replayed);
        if let Some((at, wall)) = begun {
            self.around.metrics.spent(Stage::Decode, clock::monotonic() - at);
            // Queue time is meaningless during the initial replay and for records without timestamps.
            if self.around.freshness.is_live() && newest < Timestamp::MAX {
                self.around.metrics.spent(Stage::Queue, wall - newest);
            }
        }
        let ticket = match &self.around.letters {
            Some(writer) if !letters.is_empty() => {
                let begin = clock::monotonic();
                let ticket = writer.submit(letters).map_err(WorkerError::Letters)?;
                self.around.metrics.waited(Cause::DeadLetters, clock::monotonic() - begin);
                ticket
            }
            _ => 0,
        };
        for lane in self.feeds.values_mut() {
            for chunk in lane.feed.decoded() {
                let has_letters = chunk.deltas.late + chunk.deltas.dead_lettered > 0;
                lane.decoded.push_back((chunk, if has_letters { ticket } else { 0 }));
            }
            lane.count();
        }
        polled.or_else(|error| self.complain(error))
    }

    /// Halts the partition on a fatal error; other errors are logged and retried.
    fn complain(&mut self, error: LogError) -> Result<(), WorkerError> {
        if let Some(partition) = error.halted() {
            self.around.progress.halt(partition, &error.to_string());
            if let Some(lane) = self.feeds.get_mut(&partition) {
                lane.halted = true;
            }
        } else if self.complained.is_none_or(|since| since.elapsed() >= COMPLAIN_EVERY) {
            self.complained = Some(Instant::now());
            tracing::warn!(%error, "the log does not answer; trying again");
        }
        Ok(())
    }

    /// Releases every chunk whose dead letters are written.
    fn release(&mut self) -> Result<(), WorkerError> {
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            while let Some(chunk) = self.next_released(partition)? {
                let from = chunk.from;
                let to = chunk.to;
                let records = chunk.deltas.records;
                let _span = tracing::debug_span!("ingest", %partition, from, to, records).entered();
                let begin = clock::monotonic();
                let mut wants = Vec::new();
                if let Some(lane) = self.feeds.get_mut(&partition) {
                    lane.feed.chunk(now(), chunk, &mut wants);
                }
                self.perform(partition, wants);
                if records > 0 {
                    self.around.metrics.spent(Stage::Route, clock::monotonic() - begin);
                }
            }
        }
        Ok(())
    }

    fn next_released(&mut self, partition: PartitionId) -> Result<Option<DecodedChunk>, WorkerError> {
        let Some(lane) = self.feeds.get_mut(&partition) else { return Ok(None) };
        let Some((_, ticket)) = lane.decoded.front() else { return Ok(None) };
        if let Some(writer) = self.around.letters.as_ref().filter(|writer| !writer.is_written(*ticket)) {
            if lane.decoded.len() < WAITING_CHUNKS_MAX {
                return Ok(None);
            }
            let begin = clock::monotonic();
            writer.wait(*ticket).map_err(WorkerError::Letters)?;
            self.around.metrics.waited(Cause::DeadLetters, clock::monotonic() - begin);
        }
        Ok(lane.decoded.pop_front().map(|(chunk, _)| chunk))
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Restarted { at, handle, stands } => self.restarted(at, handle, &stands),
            Command::Discovered { partition, ranges } => self.discovered(partition, ranges),
            Command::Joined(stands) => self.stand(&stands, PartitionFeed::join),
            Command::Left(ranges, _token) => {
                for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
                    let mut wants = Vec::new();
                    if let Some(lane) = self.feeds.get_mut(&partition) {
                        lane.feed.leave(now(), &ranges, &mut wants);
                    }
                    self.perform(partition, wants);
                }
            }
            Command::Halted(partition) => self.halted(partition),
        }
    }

    fn discovered(&mut self, partition: PartitionId, ranges: RangeSet) {
        // A thread that began after the partition was found has it already.
        if self.feeds.contains_key(&partition) {
            return;
        }
        let begin = self.around.progress.start(partition);
        let mut wants = Vec::new();
        let groups = vec![(begin, ranges)];
        self.feeds.insert(partition, Lane::new(&self.around, &self.plans, partition, groups, now(), &mut wants));
        if !self.later.is_empty() {
            self.later.push_back((partition, 0)); // read together, after all initial partitions
        }
        self.perform(partition, wants);
    }

    fn halted(&mut self, partition: PartitionId) {
        let Some(lane) = self.feeds.get_mut(&partition).filter(|lane| !lane.halted) else { return };
        lane.halted = true;
        lane.decoded.clear();
        self.is_moved = true;
    }

    fn restarted(&mut self, at: usize, handle: ShardHandle, stands: &[Stand]) {
        // If this thread started with the restarted shard, it already tracks those ranges.
        if self.shards[at].as_ref().is_some_and(|known| known.is_same_instance(&handle)) {
            return;
        }
        tell(&handle, self.plans.iter());
        self.shards[at] = Some(handle);
        self.stand(stands, PartitionFeed::restart);
    }

    /// Starts feeding ranges from their positions, in every partition.
    fn stand(
        &mut self,
        stands: &[Stand],
        feed: fn(&mut PartitionFeed, Timestamp, &RangeSet, PartitionPosition, &mut Vec<Want>),
    ) {
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            let begin = || self.around.progress.start(partition);
            let mut wants = Vec::new();
            for Stand { ranges, positions } in stands {
                let position = positions.get(&partition).cloned().unwrap_or_else(begin);
                if let Some(lane) = self.feeds.get_mut(&partition) {
                    feed(&mut lane.feed, now(), ranges, position, &mut wants);
                }
            }
            self.perform(partition, wants);
        }
    }

    fn perform(&mut self, partition: PartitionId, wants: Vec<Want>) {
        for want in wants {
            match want {
                Want::Apply(frame, ranges) => {
                    let handed = clock::monotonic();
                    self.apply(Arc::new(SharedFrame::new(frame, ranges, self.shards.len(), handed)));
                }
                Want::OpenReplay { id, from, until } => self.replays.open(&self.around, partition, id, from, until),
                Want::PullReplay(id) => self.replays.want(partition, id),
                Want::CloseReplay(id) => self.replays.close(partition, id),
                Want::Say(to, said) => {
                    if let Some(others) = &self.around.others {
                        others.say(to, said);
                    }
                }
                Want::Read | Want::Rest => {
                    self.is_moved = true;
                    if let Some(lane) = self.feeds.get_mut(&partition) {
                        lane.decoded.clear();
                        lane.begin(&self.around, partition);
                    }
                }
                Want::Halt(why) => {
                    self.around.progress.halt(partition, &why);
                    if let Some(lane) = self.feeds.get_mut(&partition) {
                        lane.halted = true;
                    }
                }
            }
        }
    }

    /// Every shard gets every frame, so that shards without rows in it advance too.
    fn apply(&mut self, rows: Arc<SharedFrame>) {
        for at in 0..self.shards.len() {
            let Some(handle) = &self.shards[at] else { continue };
            let done = match handle.try_apply(&rows) {
                Ok(true) => Ok(()),
                Ok(false) => {
                    let begin = clock::monotonic();
                    let done = self.wait_for_shard(at, &handle.clone(), &rows);
                    self.around.metrics.waited(Cause::Shards, clock::monotonic() - begin);
                    done
                }
                Err(gone) => Err(gone),
            };
            // A command delivers the restarted shard; until then its ranges get no frames.
            if done == Err(ShardStopped) {
                self.shards[at] = None;
            }
        }
    }

    /// Delivers a frame to a shard that has no free permit. A long wait pauses consumption, so that fetched records do
    /// not pile up.
    fn wait_for_shard(&mut self, at: usize, handle: &ShardHandle, rows: &Arc<SharedFrame>) -> Result<(), ShardStopped> {
        if let Some(done) = self.try_for(PAUSE_AFTER, handle, rows) {
            return done;
        }
        self.pause(Reason::Shard(at), true);
        let done = loop {
            if let Some(done) = self.try_for(STALLED_TURN, handle, rows) {
                break done;
            }
            if self.around.stop.load(Ordering::Relaxed) {
                break Ok(()); // the state ends with the node
            }
        };
        self.pause(Reason::Shard(at), false);
        done
    }

    fn try_for(
        &self,
        patience: Duration,
        handle: &ShardHandle,
        rows: &Arc<SharedFrame>,
    ) -> Option<Result<(), ShardStopped>> {
        let applied = async { tokio::time::timeout(patience, handle.apply(Arc::clone(rows))).await };
        self.around.runtime.block_on(applied).ok()
    }
}

impl Lane {
    fn new(
        around: &Surroundings,
        plans: &Arc<ActivationHistory>,
        partition: PartitionId,
        groups: Groups,
        now: Timestamp,
        wants: &mut Vec<Want>,
    ) -> Self {
        let history = Arc::clone(plans);
        let topic = around.log.topic(partition);
        Self {
            feed: PartitionFeed::new(around.me, topic, partition, history, groups, now, wants),
            counted: Offset::MAX,
            meter: None,
            behind: around.progress.rebuild.until(partition),
            tally: Tally::default(),
            decoded: VecDeque::new(),
            halted: around.progress.halted(partition).is_some(),
        }
    }

    /// Starts counting at the decoder's offset. Workers without a dead-letter writer only replay records, and count
    /// nothing.
    fn begin(&mut self, around: &Surroundings, partition: PartitionId) {
        let walk = self.feed.walk().filter(|_| around.letters.is_some());
        self.meter = walk.and_then(|walk| around.metrics.partition(partition, walk.next(), &walk.position().counters));
        self.counted = self.meter.as_ref().map_or(Offset::MAX, |meter| meter.next());
    }

    /// Adds what was read since the last call to the metrics.
    fn count(&mut self) {
        let (Some(meter), Some(walk)) = (&self.meter, self.feed.walk()) else { return };
        if walk.next() > self.counted {
            self.counted = meter.read_to(walk.next(), &walk.position().counters, &mut self.tally);
        }
    }
}

/// Sends activations to a shard; idempotent. A stopped shard gets them after its restart.
fn tell<'a>(shard: &ShardHandle, activations: impl Iterator<Item = &'a PlanActivation>) {
    for PlanActivation { at, plan, .. } in activations {
        let _ = shard.switch(Arc::clone(plan), at.clone());
    }
}

/// The node's monotonic clock, as the feed counts it.
fn now() -> Timestamp {
    Timestamp(clock::monotonic().0)
}
