//! The loop of one reader thread: polls, decodes, writes dead letters, and performs the actions of each
//! [`PartitionFeed`], such as delivering frames to shards and other nodes.
//!
//! A *feed* is the state machine that distributes the rows of one partition. The feed either reads the log on this
//! node, or receives the rows from the node that does. A *chunk* has the decoded rows of an offset interval, and a
//! *frame* is a chunk addressed to a set of key ranges. An *activation* is a version of the definitions, with the
//! offsets at which it takes effect.
//!
//! A record passes these steps:
//!
//! 1. `read` decodes it into a chunk, or makes it a *dead letter* (a stored copy of a rejected record).
//! 2. `release` hands the chunk to the feed, which answers with actions.
//! 3. `perform` sends the frames to other nodes and to local shards. If the source has sinks, the local frames are
//!    *paced*: each waits in a queue until the sinks admit it.
//!
//! Nothing is dropped or reordered. A frame with dead letters waits until they are written, and so do all later frames
//! of its partition; if that takes long, the partition is not fetched meanwhile. A shard whose queue is full blocks the
//! loop, and with it fetching.

mod counting;
mod dispatch;
mod source_changes;
mod timing;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{DecodedChunk, RecordOutcome};
use featuregrid_actors::feed::{FeedAction, FeedBundle, FeedMessage, FeedOutbox, PartitionFeed};
use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::memory::{FULL_PERCENT, MemoryLoad, SHORT_PERCENT};
use featuregrid_actors::ownership::control::{ActivationHistory, PlanActivation};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::sinks::HeldFrames;
use featuregrid_base::log::{LogEvent, POLL_RECORDS_MAX};
use featuregrid_base::obstacles::ObstacleCause;
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_base::{clock, memory};
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::{ActivationPoint, RangePositions};
use featuregrid_protocol::range::split_keys;
use featuregrid_protocol::time::Timestamp;

use super::barrier::BarrierParticipant;
use super::context::{IngestContext, ReaderCommand};
use super::dead_letters::DeadLetter;
use super::dead_letters::writer::DeadLetterTicket;
use super::pause::{PauseReason, PauseState};
use super::rejection::dead_letter;
use super::replay::ActiveReplays;
use super::retrying_consumer::RetryingConsumer;
use super::waits::PartitionWaits;
use crate::telemetry::input_problems::ProblemSampler;
use crate::telemetry::watchdog::WatchedLoop;
use crate::telemetry::{BackpressureCause, PartitionMeter, PipelineStage, PollTally};

/// Maximum feed messages handled per iteration.
const FEED_MESSAGES_MAX: usize = 256;
/// How long the loop waits for dead letters before it holds their partition, which discards the fetched records.
const DEAD_LETTER_WAIT: Duration = Duration::from_millis(200);
/// Reading resumes once state is below this share of the budget.
const RESUME_PERCENT: usize = 90;
/// Each partition retains its recent rows in a ring buffer. Together, the buffers use the memory limit divided by this.
const RINGS_DIVISOR: usize = 32;
/// The dead-letter writer returns a *ticket* for each batch, with which to ask whether the batch is written. This
/// ticket is for a chunk without dead letters, and always counts as written.
const NO_DEAD_LETTERS: DeadLetterTicket = 0;

/// The input queues of a reader thread. [Their senders](super::reader::ReaderChannels) unpark it.
pub struct Inbox {
    pub commands: Receiver<ReaderCommand>,
    /// Feed messages from other nodes. Any of them may be lost.
    pub messages: Receiver<FeedMessage>,
}

/// One reading thread.
pub struct IngestWorker {
    context: IngestContext,
    /// Lets a change of the definitions stop all reader threads and learn the offsets that they have reached.
    barrier: BarrierParticipant,
    /// The activations that this thread decodes with and has sent to the shards.
    plans: Arc<ActivationHistory>,
    /// `None` for a shard that has stopped, until it is restarted.
    shards: Vec<Option<ShardHandle>>,
    inbox: Inbox,
    consumer: RetryingConsumer,
    /// The consumer's partitions or offsets are out of date.
    needs_assignment: bool,
    feeds: BTreeMap<PartitionId, PartitionState>,
    /// The ranges to feed, with their positions when they were attached. The positions are retained because a snapshot
    /// may be ahead in a partition that this node discovers later.
    attached: RangePositions,
    /// Empty unless `sequential_partitions` is set. Then only the front partition is read, until it reaches the offset
    /// beside it. When the queue is empty, all partitions are read together.
    sequential_queue: VecDeque<(PartitionId, Offset)>,
    /// Additional reads of the log, for subscribers that need older rows than the ring buffer has.
    replays: ActiveReplays,
    outbox: FeedOutbox,
    /// Whether the last poll was full. Throughput matters more than freshness then.
    has_backlog: bool,
    /// The time of the last periodic tick.
    ticked: Instant,
    pauses: PauseState,
    /// While memory is full: the time up to which the wait was added to the metrics.
    full_since: Option<MonotonicTime>,
}

struct PartitionState {
    feed: PartitionFeed,
    meter: Option<Arc<PartitionMeter>>,
    /// Records before this offset are already counted in the metrics. `Offset::MAX` while nothing is to be counted.
    counted: Offset,
    /// Records before this offset belong to the *rebuild*, in which a starting node catches up with the log.
    rebuild_end: Offset,
    /// The outcomes of records that have not been added to the metrics yet.
    tally: PollTally,
    sampler: ProblemSampler,
    has_warned_of_undated: bool,
    /// Decoded chunks in order. Each is released once its dead letters are written.
    decoded: VecDeque<(DecodedChunk, DeadLetterTicket)>,
    /// Frames that wait for a sink.
    paced: HeldFrames,
    waits: PartitionWaits,
    halted: bool,
}

impl IngestWorker {
    /// Creates a worker for these partitions, starting at the positions of the ranges.
    #[must_use]
    pub fn new(
        context: IngestContext,
        shards: Vec<ShardHandle>,
        inbox: Inbox,
        partitions: &[PartitionId],
        positions: RangePositions,
    ) -> Self {
        let barrier = context.barrier.join();
        let plans = context.plans.history();
        source_changes::announce(&context, &plans.latest().plan);
        let feeds: BTreeMap<_, _> = partitions
            .iter()
            .filter(|partition| context.progress.contains(**partition))
            .map(|partition| (*partition, PartitionState::new(&context, &plans, *partition)))
            .collect();
        let mut sequential_queue = VecDeque::new();
        if context.sequential_partitions {
            for partition in feeds.keys() {
                sequential_queue.push_back((*partition, context.progress.rebuild.until(*partition)));
            }
        }

        let mut worker = Self {
            consumer: RetryingConsumer::new(Arc::clone(&context.log)),
            needs_assignment: true,
            pauses: PauseState::new(Arc::clone(&context.progress)),
            context,
            barrier,
            plans,
            shards: shards.into_iter().map(Some).collect(),
            inbox,
            feeds,
            attached: RangePositions::new(),
            sequential_queue,
            replays: ActiveReplays::default(),
            outbox: FeedOutbox::default(),
            has_backlog: false,
            ticked: Instant::now(),
            full_since: None,
        };
        worker.attach(positions);
        worker
    }

    /// Runs until the stop flag is set. After a panic, the supervisor starts a new worker from the shards' positions.
    pub fn run(mut self) {
        let watched =
            WatchedLoop::of_this_thread(&[ObstacleCause::Log, ObstacleCause::DeadLetters, ObstacleCause::Store]);
        while !self.context.stop.load(Ordering::Relaxed) {
            watched.mark_iteration();
            tasks::panic_if_requested(TaskKind::Reader);
            self.context.progress.mark_iteration();
            if self.wait_at_barrier() {
                continue;
            }

            self.follow_plans();
            while let Ok(command) = self.inbox.commands.try_recv() {
                self.handle_command(command);
            }
            self.receive_messages();
            self.send(FeedOutbox::take_urgent);

            self.watch_memory();
            self.read();
            self.update_schema_waits();
            self.hold_for_dead_letters();
            self.release();
            self.advance_sequential_partition();
            self.pull_replays();

            if self.until_tick().is_zero() {
                self.ticked = Instant::now();
                self.tick();
                self.flush_shards();
                self.send(FeedOutbox::take_all);
            } else {
                self.send(FeedOutbox::take_urgent);
            }
        }
    }

    /// Passes the chunks that replays have decoded to their feeds.
    fn pull_replays(&mut self) {
        let due = self.replays.pull(&self.context);
        for (partition, id, chunk) in due {
            let mut actions = Vec::new();
            if let Some(state) = self.feeds.get_mut(&partition).filter(|state| !state.halted) {
                match chunk {
                    Ok(chunk) => state.feed.replayed(now(), id, &chunk, &mut actions),
                    Err(earliest) => state.feed.replay_lost(now(), id, earliest, &mut actions),
                }
            }
            self.perform(partition, actions);
        }
    }

    /// Sends the bundles that `take` removes from the outbox to other nodes.
    fn send(&mut self, take: fn(&mut FeedOutbox, Timestamp) -> Vec<FeedBundle>) {
        let Some(peers) = &self.context.peers else { return };
        for bundle in take(&mut self.outbox, now()) {
            peers.send_feed(bundle, self.context.plans.format_level());
        }
    }

    fn tick(&mut self) {
        let ring_bytes = memory::limit() / RINGS_DIVISOR / self.context.progress.partition_count().max(1);
        let candidates = self.context.peers.as_ref().map(|others| others.candidates()).unwrap_or_default();
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            let end = self.context.progress.log_end(partition);
            let mut actions = Vec::new();
            if let Some(state) = self.feeds.get_mut(&partition).filter(|state| !state.halted) {
                self.context.metrics.record_feed(state.feed.take_statistics());
                state.feed.tick(now(), &candidates, end, &mut actions);
                let feeds_others = state.feed.sender().is_some_and(|sender| sender.feeds_others());
                self.context.progress.set_feed_roles(partition, state.feed.is_fed_remotely(), feeds_others);
                let buffered = state.feed.sender().map_or(0, |sender| sender.limit_ring(ring_bytes));
                self.context.progress.set_frame_bytes(partition, buffered);
            }
            self.perform(partition, actions);
        }
    }

    /// Whether no partition is read by this thread.
    fn is_idle(&self) -> bool {
        self.feeds.values().all(|state| state.halted || state.feed.next().is_none())
    }

    /// Handles feed messages from other nodes, unless consumption is paused.
    fn receive_messages(&mut self) {
        if self.pauses.is_paused() {
            return;
        }
        let received: Vec<_> = self.inbox.messages.try_iter().take(FEED_MESSAGES_MAX).collect();
        if received.len() == FEED_MESSAGES_MAX {
            // The next poll must not wait, because more may be queued.
            std::thread::current().unpark();
        }

        for message in received {
            let partition = message.partition();
            let mut actions = Vec::new();
            // While too many frames wait for a sink, further ones are dropped as if the network had lost them.
            if let Some(state) =
                self.feeds.get_mut(&partition).filter(|state| !state.halted && !state.paced.refuses(&message))
            {
                state.feed.on_message(now(), message, &mut actions);
            }
            self.perform(partition, actions);
        }
    }

    /// While definitions are about to change, reports this thread's offsets, blocks briefly and returns `true`.
    fn wait_at_barrier(&self) -> bool {
        let begin = clock::monotonic();
        let reached = self.feeds.iter().filter_map(|(partition, state)| Some((partition, state.feed.reached()?)));
        let is_stopped = self.barrier.is_stopped(|| ActivationPoint::furthest(reached));
        if is_stopped {
            self.context.metrics.record_backpressure(BackpressureCause::Definitions, clock::monotonic() - begin);
        }
        is_stopped
    }

    /// Switches to newly activated definitions. Shards are notified first, so that no frame precedes its definitions.
    fn follow_plans(&mut self) {
        let plans = self.context.plans.history();
        if Arc::ptr_eq(&plans, &self.plans) {
            return;
        }

        let known = self.plans.latest().index;
        // `since` begins with the known activation itself.
        let new = || plans.since(known).skip(1);
        for shard in self.shards.iter().flatten() {
            send_activations(shard, new());
        }
        source_changes::announce(&self.context, &plans.latest().plan);
        self.drop_ended_sources();
        self.with_feeds(|feed, _, actions| feed.activate(now(), &plans, actions));

        // Frames of a source without sinks are not paced, so its first sink must be told how far the ranges are. A
        // partition with queued frames is still paced, and needs no such update.
        for (partition, state) in self.feeds.iter().filter(|(_, state)| state.paced.is_empty()) {
            let had_sinks = self.plans.latest().plan.triggers_sinks(partition.source());
            let has_sinks = plans.latest().plan.triggers_sinks(partition.source());
            if has_sinks && !had_sinks {
                self.context.sinks.catch_up(*partition, &state.feed);
            }
        }
        self.plans = plans;
        self.restart_sources_resumed_after(known);
    }

    /// Assigns partitions at their decoders' offsets: all of them, or only the current one in sequential mode.
    fn assign(&mut self) {
        let first = self.sequential_queue.front().map(|(partition, _)| *partition);
        let selected = |partition: &PartitionId| first.is_none_or(|first| first == *partition);
        let from = self
            .feeds
            .iter()
            .filter(|(partition, state)| selected(partition) && !state.halted && !state.waits.is_waiting())
            .filter_map(|(partition, state)| Some((*partition, state.feed.read_position()?)));
        self.consumer.assign_positions(from);
        self.needs_assignment = false;
    }

    fn advance_sequential_partition(&mut self) {
        let Some((partition, end)) = self.sequential_queue.front().copied() else { return };
        let has_read = |state: &PartitionState| state.feed.next().is_none_or(|next| next >= end);
        let done = |state: &PartitionState| state.halted || (has_read(state) && state.decoded.is_empty());
        if self.feeds.get(&partition).is_none_or(done) {
            self.sequential_queue.pop_front();
            self.needs_assignment = true;
        }
    }

    /// Suspends the partitions whose decoders wait for a schema, and resumes those whose schema has arrived.
    fn update_schema_waits(&mut self) {
        for (partition, state) in &mut self.feeds {
            let decoder = state.feed.decoder().filter(|_| !state.halted);
            let has_changed = state.waits.update_schema(&self.context, *partition, decoder);
            self.needs_assignment |= has_changed;
        }
    }

    /// Pauses consumption while memory is full. Resuming needs a lower usage than pausing, to avoid flapping.
    fn watch_memory(&mut self) {
        let state_bytes: usize = self.shards.iter().flatten().map(ShardHandle::bytes).sum();
        let budget = self.context.memory_budget;
        let was_full = self.pauses.is_memory_full();
        let is_full = match was_full {
            true => state_bytes >= budget / 100 * RESUME_PERCENT || memory::is_above(SHORT_PERCENT),
            false => state_bytes >= budget || memory::is_above(FULL_PERCENT),
        };
        if is_full != was_full {
            let load = MemoryLoad { limit: memory::limit(), used: memory::used(), budget, state: state_bytes };
            self.pause(PauseReason::Memory(load), is_full);
        }

        let now = clock::monotonic();
        if let Some(since) = self.full_since {
            self.context.metrics.record_backpressure(BackpressureCause::Memory, now - since);
        }
        self.full_since = self.pauses.is_memory_full().then_some(now);
    }

    /// Sets or clears a reason to pause consumption.
    fn pause(&mut self, reason: PauseReason, applies: bool) {
        let partitions: Vec<String> = self.feeds.keys().map(PartitionId::to_string).collect();
        if self.pauses.change(reason, applies, &partitions.join(" ")) {
            self.consumer.pause(self.pauses.is_paused());
        }
    }

    /// Polls once, decodes the records, and queues the chunks behind their dead letters.
    fn read(&mut self) {
        if self.needs_assignment {
            self.assign();
        }

        let wait = self.poll_wait();
        // Without a backlog, let records accumulate between reads.
        if let Some(pause) = self.outbox.pause(now())
            && !self.has_backlog
        {
            return std::thread::park_timeout(wait.min(pause.to_duration()));
        }
        self.poll_and_decode(wait);
    }

    /// Waits up to `wait` for records, and passes them to the decoders of their partitions.
    fn poll_and_decode(&mut self, wait: Duration) {
        // An idle thread waits for messages, and one with paced frames waits for a sink. Other threads signal both by
        // unparking this one, which cannot interrupt a poll of the embedded log. So the thread polls without waiting,
        // and parks afterwards. Even a consumer without partitions must be polled, because it queues log lines.
        let awaits_other_threads = self.is_idle() || self.feeds.values().any(|state| !state.paced.is_empty());
        let timeout = if awaits_other_threads { Duration::ZERO } else { wait };
        let feeds = &mut self.feeds;
        let schemas = &self.context.schemas;
        let progress = &self.context.progress;
        let writes_dead_letters = self.context.dead_letters.is_some();
        let traced = &self.context.metrics.traced;
        let mut dead_letters = Vec::new();
        // When the first record of this poll arrived, by the monotonic clock and by the wall clock.
        let mut first_arrival = None;
        // The log timestamp of the last record. `Timestamp::MAX` means none, here as in a record.
        let mut last_log_timestamp = Timestamp::MAX;
        let mut rebuild_records = 0;
        let mut records = 0;

        let polled = self.consumer.poll_originals(timeout, &mut |event| match event {
            LogEvent::Record(partition, record) => {
                records += 1;
                let Some(state) = feeds.get_mut(&partition).filter(|state| !state.halted) else { return };
                let Some(decoder) = state.feed.decoder() else { return };
                first_arrival.get_or_insert_with(|| (clock::monotonic(), clock::wall()));
                if !decoder.record_decoder().source_plan().is_derived() {
                    last_log_timestamp = record.log_timestamp;
                }
                if let Some(traced) = traced {
                    traced.read(partition, record.offset, record.log_timestamp, &record.headers.to_vec());
                }

                let outcome = decoder.record_with_schemas(&record, |needed| schemas.get(needed).ok());
                rebuild_records += u64::from(outcome.is_some() && record.offset < state.rebuild_end);
                let late_policy = decoder.late_policy();

                if record.log_timestamp == Timestamp::MAX
                    && !state.has_warned_of_undated
                    && outcome.is_some_and(RecordOutcome::is_accepted)
                {
                    state.has_warned_of_undated = true;
                    warn_of_undated(partition, record.offset);
                }

                let record_decoder = decoder.record_decoder();
                let Some(outcome) = outcome else { return };
                // The sampler selects every late or unusable record, and some others to check for input problems.
                let is_selected = state.sampler.selects(record_decoder, &record, outcome);
                if !is_selected {
                    return;
                }
                // A record that is read a second time must not be counted again.
                let is_new = record.offset >= state.counted;
                if is_new {
                    state.tally.add(outcome, late_policy);
                }

                let explanation = self
                    .context
                    .metrics
                    .input_problems
                    .observe(record_decoder, &record, outcome, is_new)
                    .map(InputQuotation::reveal);
                if writes_dead_letters {
                    dead_letters.extend(dead_letter(partition, &record, outcome, late_policy, explanation));
                }
            }
            LogEvent::End(partition, end) => {
                progress.set_log_end(partition, end);
                if let Some(decoder) =
                    feeds.get_mut(&partition).filter(|state| !state.halted).and_then(|state| state.feed.decoder())
                {
                    decoder.advance_to(end);
                }
            }
        });

        if awaits_other_threads && records == 0 {
            std::thread::park_timeout(wait);
        }

        self.has_backlog = records >= POLL_RECORDS_MAX;
        self.context.progress.rebuild.add_records(rebuild_records);
        self.context.metrics.unverified_starts.inc_by(self.consumer.take_unverified());
        if let Some((at, wall)) = first_arrival {
            self.record_poll_times(at, wall, last_log_timestamp);
        }

        self.queue_decoded(dead_letters);
        if let Err(error) = polled
            && let Some(partition) = error.halted()
        {
            self.halt(partition, &error.to_string());
        }
    }

    /// Records how long decoding took, and how long the last record was in the log before the poll's records arrived.
    fn record_poll_times(&self, arrival: MonotonicTime, wall_arrival: Timestamp, last_log_timestamp: Timestamp) {
        self.context.metrics.record_stage(PipelineStage::Decode, clock::monotonic() - arrival);
        // The time in the log is meaningless during the rebuild, and unknown without a timestamp.
        if self.context.freshness.is_live() && last_log_timestamp < Timestamp::MAX {
            self.context.metrics.record_stage(PipelineStage::Queue, wall_arrival - last_log_timestamp);
        }
    }

    /// Submits the dead letters of a poll, and queues its chunks, each with the ticket that it must wait for.
    fn queue_decoded(&mut self, dead_letters: Vec<DeadLetter>) {
        let ticket = match &self.context.dead_letters {
            Some(writer) if !dead_letters.is_empty() => writer.submit(dead_letters),
            _ => NO_DEAD_LETTERS,
        };

        if !self.has_backlog
            && let Some(writer) = &self.context.dead_letters
        {
            writer.hurry();
        }

        for state in self.feeds.values_mut() {
            for chunk in state.feed.decoded() {
                let has_dead_letters = chunk.deltas.late + chunk.deltas.dead_lettered > 0;
                state.decoded.push_back((chunk, if has_dead_letters { ticket } else { NO_DEAD_LETTERS }));
            }
            state.count_fields(&self.context);
            state.count();
        }
    }

    /// Pauses the partitions that have too many chunks waiting for the dead-letter writer.
    fn hold_for_dead_letters(&mut self) {
        let Some(writer) = &self.context.dead_letters else { return };
        // All partitions share this time for blocking on the writer. Each call subtracts what it has used.
        let mut patience = if writer.is_failing() { Duration::ZERO } else { DEAD_LETTER_WAIT };
        for state in self.feeds.values_mut() {
            let has_changed = state.waits.update_dead_letters(&self.context, &state.decoded, &mut patience);
            self.needs_assignment |= has_changed;
        }
    }

    /// Releases every chunk whose dead letters are written.
    fn release(&mut self) {
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            self.release_paced(partition);
            while let Some(chunk) = self.next_released(partition) {
                let from = chunk.from;
                let to = chunk.to;
                let records = chunk.deltas.records;
                let _span = tracing::debug_span!("ingest", %partition, from, to, records).entered();
                let begin = clock::monotonic();
                let mut actions = Vec::new();
                if let Some(state) = self.feeds.get_mut(&partition) {
                    state.feed.chunk(now(), chunk, &mut actions);
                }
                self.perform(partition, actions);
                if records > 0 {
                    self.context.metrics.record_stage(PipelineStage::Route, clock::monotonic() - begin);
                }
            }
        }
    }

    /// Applies the frames that sinks allow.
    fn release_paced(&mut self, partition: PartitionId) {
        let mut has_dispatched = false;
        while let Some(state) = self.feeds.get_mut(&partition) {
            let Some((frame, ranges)) = self.context.sinks.next(&mut state.paced) else {
                let has_changed = state.waits.update_sink(&state.paced);
                self.needs_assignment |= has_changed;
                break;
            };
            self.dispatch(&frame, &ranges);
            self.context.sinks.on_dispatched(&self.plans, &frame, ranges);
            has_dispatched = true;
        }
        if has_dispatched {
            self.context.sinks.wake_sinks();
        }
    }

    fn next_released(&mut self, partition: PartitionId) -> Option<DecodedChunk> {
        let decoded = &mut self.feeds.get_mut(&partition)?.decoded;
        let (_, ticket) = decoded.front()?;
        if self.context.dead_letters.as_ref().is_some_and(|writer| !writer.is_written(*ticket)) {
            return None;
        }
        decoded.pop_front().map(|(chunk, _)| chunk)
    }

    fn handle_command(&mut self, command: ReaderCommand) {
        match command {
            ReaderCommand::Restarted { at, handle } => {
                send_activations(&handle, self.plans.since(self.context.plans.index_at_start()));
                self.shards[at] = Some(handle);
            }
            ReaderCommand::Discovered(partition) => self.discovered(partition),
            ReaderCommand::Attach(positions) => self.attach(positions),
            // The caller waits until `_confirmation` is dropped, at the end of this arm.
            ReaderCommand::Detach(ranges, _confirmation) => {
                // The attached ranges may predate a split, so first divide them as finely as `ranges`.
                split_keys(&mut self.attached, ranges.iter().next().map_or(0, |range| range.bits));
                self.attached.retain(|range, _| !ranges.contains(*range));
                for state in self.feeds.values_mut() {
                    state.paced.detach(&ranges);
                }
                self.with_feeds(|feed, _, actions| feed.detach(now(), &ranges, actions));
            }
            ReaderCommand::Halted(partition) => self.on_halted_elsewhere(partition),
        }
    }

    fn discovered(&mut self, partition: PartitionId) {
        // A thread that began after the partition was found has it already.
        if self.feeds.contains_key(&partition) {
            return;
        }

        // The partition may belong to a new source.
        self.follow_plans();
        if !self.context.progress.contains(partition) {
            return;
        }
        let mut actions = Vec::new();
        let mut state = PartitionState::new(&self.context, &self.plans, partition);
        state.feed.attach(now(), &self.attached, self.context.progress.start_offset(partition), &mut actions);
        self.context.sinks.attach(partition, &self.attached);
        self.feeds.insert(partition, state);
        if !self.sequential_queue.is_empty() {
            // With an end of 0, the partition only waits for the initial ones, and is then read together with them.
            self.sequential_queue.push_back((partition, 0));
        }
        self.perform(partition, actions);
    }

    /// Stops reading a partition that another thread has halted, and discards its decoded chunks.
    fn on_halted_elsewhere(&mut self, partition: PartitionId) {
        // The source may have been resumed since the command was sent.
        let is_still_halted = self.context.progress.halted(partition).is_some();
        let Some(state) = self.feeds.get_mut(&partition).filter(|state| is_still_halted && !state.halted) else {
            return;
        };
        state.halted = true;
        state.decoded.clear();
        self.needs_assignment = true;
    }

    /// Halts a partition. Chunks that were already decoded are still released.
    fn halt(&mut self, partition: PartitionId, why: &str) {
        self.context.progress.halt(partition, why);
        self.needs_assignment = true;
        if let Some(state) = self.feeds.get_mut(&partition) {
            state.halted = true;
        }
    }

    /// Starts feeding ranges that were restored from their snapshots, each from its position.
    fn attach(&mut self, mut positions: RangePositions) {
        // Either set of ranges may predate a split, so both are brought to the finer division. The ranges of one set
        // all have the same number of hash `bits`, and more bits mean smaller ranges.
        let bits = self.attached.keys().take(1).chain(positions.keys().take(1)).map(|range| range.bits).max();
        for ranges in [&mut self.attached, &mut positions] {
            split_keys(ranges, bits.unwrap_or(0));
        }

        // Definitions may have changed during the restore.
        let first = self.context.plans.index_at_start();
        for shard in self.shards.iter().flatten() {
            send_activations(shard, self.plans.since(first));
        }

        // The shards have skipped what those definitions have given up.
        for of_range in positions.values_mut() {
            self.plans.latest().plan.skip_lost_records(of_range);
        }

        // A thread that has just begun has attached some ranges itself, and may have fed them since.
        let mut new = positions.clone();
        new.retain(|range, _| !self.attached.contains_key(range));
        for partition in self.feeds.keys() {
            self.context.sinks.attach(*partition, &new);
        }
        self.with_feeds(|feed, start, actions| feed.attach(now(), &positions, start, actions));
        self.attached.extend(positions);
    }

    /// Calls `act` with each feed and the start offset of its partition, and performs the actions.
    fn with_feeds(&mut self, act: impl Fn(&mut PartitionFeed, Offset, &mut Vec<FeedAction>)) {
        for partition in self.feeds.keys().copied().collect::<Vec<_>>() {
            let mut actions = Vec::new();
            if let Some(state) = self.feeds.get_mut(&partition) {
                act(&mut state.feed, self.context.progress.start_offset(partition), &mut actions);
            }
            self.perform(partition, actions);
        }
    }

    fn perform(&mut self, partition: PartitionId, actions: Vec<FeedAction>) {
        for action in actions {
            match action {
                // A frame goes through the queue for sinks if its source has any, or if earlier frames are still there.
                FeedAction::Apply(frame, ranges)
                    if let Some(state) = self.feeds.get_mut(&partition)
                        && (self.plans.latest().plan.triggers_sinks(partition.source()) || !state.paced.is_empty()) =>
                {
                    state.paced.push(frame, ranges);
                    self.release_paced(partition);
                }
                FeedAction::Apply(frame, ranges) => self.dispatch(&frame, &ranges),
                FeedAction::OpenReplay { id, from, until } => {
                    self.replays.open(&self.context, partition, id, from, until)
                }
                FeedAction::PullReplay(id) => self.replays.request_chunk(partition, id),
                FeedAction::CloseReplay(id) => self.replays.close(partition, id),
                FeedAction::Send(to, message) => self.outbox.push(to, message),
                // Reading restarts at the decoder's position, or ends. In both cases, the queued chunks are obsolete.
                FeedAction::Read | FeedAction::StopReading => {
                    self.needs_assignment = true;
                    if let Some(state) = self.feeds.get_mut(&partition) {
                        state.decoded.clear();
                        state.start_counting(&self.context, partition);
                        state.count_unverified(&self.context, partition);
                    }
                }
                FeedAction::Halt(why) => self.halt(partition, &why.to_string()),
                FeedAction::Warn(fault) => tracing::warn!(%partition, "{fault}"),
            }
        }
    }
}

impl PartitionState {
    fn new(context: &IngestContext, plans: &Arc<ActivationHistory>, partition: PartitionId) -> Self {
        context.metrics.follow(&plans.latest().plan);
        let history = Arc::clone(plans);
        let topic = context.log.topic(partition);
        Self {
            feed: PartitionFeed::new(context.me, topic, partition, history),
            counted: Offset::MAX,
            meter: None,
            rebuild_end: context.progress.rebuild.until(partition),
            tally: PollTally::default(),
            sampler: ProblemSampler::default(),
            has_warned_of_undated: false,
            decoded: VecDeque::new(),
            paced: HeldFrames::default(),
            waits: PartitionWaits::default(),
            halted: context.progress.halted(partition).is_some(),
        }
    }
}

fn warn_of_undated(partition: PartitionId, offset: Offset) {
    let advice = "make the producer set timestamps, or set `undated: reject` for the source";
    tracing::warn!(%partition, offset, advice, "`max_skew` cannot check a record without a timestamp");
}

/// Sends activations to a shard; idempotent. A stopped shard gets them after its restart.
fn send_activations<'a>(shard: &ShardHandle, activations: impl Iterator<Item = &'a PlanActivation>) {
    for PlanActivation { at, plan, .. } in activations {
        let _ = shard.switch(Arc::clone(plan), at.clone());
    }
}

/// The node's monotonic clock, as the timestamp type that the feed expects.
fn now() -> Timestamp {
    Timestamp(clock::monotonic().0)
}
