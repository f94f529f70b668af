//! The reader of one partition on a simulated node: live decoder, sender and replays.

use std::collections::{BTreeMap, VecDeque};

use featuregrid_actors::feed::ReplayId;
use featuregrid_actors::feed::messages::{ToReader, ToReceiver};
use featuregrid_actors::feed::sender::{FeedOrigin, FeedSender, SenderEffect, SenderStatistics};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::ids::{Incarnation, Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::decoder::{RecordsDeleted, SimPartitionDecoder};
use super::schemas::SimSchemas;
use crate::world::log::SimLog;

#[derive(Debug)]
pub(super) struct SimPartitionReader {
    partition: PartitionId,
    pub(super) sender: FeedSender,
    live: SimPartitionDecoder,
    replays: BTreeMap<ReplayId, (SimPartitionDecoder, Offset)>,
    pulls: VecDeque<ReplayId>,
    /// When the last message from a receiver arrived.
    last_message: Timestamp,
    /// The sender's counters as last reported.
    reported: SenderStatistics,
}

pub(super) type ReaderOutbox = Vec<(Incarnation, ToReceiver)>;

/// The environment passed to a reader with every call.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimReaderContext<'a> {
    /// The node's monotonic clock.
    pub(super) now: Timestamp,
    pub(super) log: &'a SimLog,
    /// The activations the node knows.
    pub(super) history: &'a ActivationHistory,
    pub(super) schemas: &'a SimSchemas,
}

impl SimPartitionReader {
    /// Starts at a subscriber's position.
    pub(super) fn new(
        me: Incarnation,
        partition: PartitionId,
        start: &PartitionPosition,
        context: SimReaderContext<'_>,
    ) -> Self {
        let leader = match context.log.fetch(partition, Offset::MAX, 0) {
            crate::world::log::SimFetchResult::Records { leader_epoch, .. } => leader_epoch,
            _ => featuregrid_protocol::ids::LeaderEpoch(0),
        };
        let origin = FeedOrigin { topic: context.log.topic(), partition, leader };
        let latest = context.history.latest();
        let sender = FeedSender::new(me, origin, start, latest.index, latest.at.get(partition));
        let live = SimPartitionDecoder::new(context.history, partition, sender.head().clone());
        Self {
            partition,
            sender,
            live,
            replays: BTreeMap::new(),
            pulls: VecDeque::new(),
            last_message: context.now,
            reported: SenderStatistics::default(),
        }
    }

    pub(super) fn on_message(&mut self, context: SimReaderContext<'_>, message: ToReader, out: &mut ReaderOutbox) {
        self.last_message = context.now;
        let mut effects = Vec::new();
        self.sender.on_message(context.now, message, &mut effects);
        self.perform(context, effects, out);
    }

    /// Reads new records, ticks the sender and serves replays.
    pub(super) fn on_tick(&mut self, context: SimReaderContext<'_>, records: usize, out: &mut ReaderOutbox) {
        let mut effects = Vec::new();
        let mut chunks = Vec::new();
        if let Ok(leader) =
            self.live.step(context.log, context.history, context.schemas, records, Offset::MAX, &mut chunks)
        {
            if leader > self.sender.origin().leader {
                // The simulated log loses no records on a leader change, so the common prefix is the whole log.
                let end = context.log.partitions().get(&self.partition).map_or(0, |log| log.end());
                self.sender.on_leader_change(leader, end, &mut effects);
            }
            for chunk in chunks {
                self.sender.on_chunk(context.now, chunk, &mut effects);
            }
        }
        self.sender.on_tick(context.now, &mut effects);
        self.perform(context, effects, out);
        for _ in 0..self.pulls.len() {
            let Some(id) = self.pulls.pop_front() else { break };
            self.pull(context, id, records, out);
        }
    }

    /// Notifies the sender of a hold, a release or an activation, and performs its effects.
    pub(super) fn notify(
        &mut self,
        context: SimReaderContext<'_>,
        out: &mut ReaderOutbox,
        notify: impl FnOnce(&mut FeedSender, &mut Vec<SenderEffect>),
    ) {
        let mut effects = Vec::new();
        notify(&mut self.sender, &mut effects);
        self.perform(context, effects, out);
    }

    /// The increase of the sender's counters since the last call, by name.
    pub(super) fn take_counters(&mut self) -> [(&'static str, u64); 4] {
        let before = self.reported;
        let now = *self.sender.statistics();
        self.reported = now;
        [
            ("replays", now.replays - before.replays),
            ("fell_behind", now.fell_behind - before.fell_behind),
            ("rereads", now.rereads - before.rereads),
            ("subscriptions_expired", now.expired - before.expired),
        ]
    }

    /// Whether the reader has no subscriptions and no recent messages, so that it can stop.
    #[must_use]
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        self.sender.subscriptions() == 0 && now - self.last_message > featuregrid_protocol::time::Span::seconds(5)
    }

    /// Whether retention has deleted the next record. The reader can then only restart at a subscriber's later
    /// position.
    #[must_use]
    pub(super) fn is_lost(&self, log: &SimLog) -> bool {
        log.partitions().get(&self.partition).is_some_and(|log| log.earliest() > self.live.position().next)
    }

    fn pull(&mut self, context: SimReaderContext<'_>, id: ReplayId, records: usize, out: &mut ReaderOutbox) {
        let mut effects = Vec::new();
        let Some((decoder, until)) = self.replays.get_mut(&id) else { return };
        let mut chunks = Vec::new();
        match decoder.step(context.log, context.history, context.schemas, records, *until, &mut chunks) {
            Ok(_) if chunks.is_empty() => self.pulls.push_back(id),
            Ok(_) => {
                for chunk in &chunks {
                    self.sender.on_replay_chunk(context.now, id, chunk, &mut effects);
                }
            }
            Err(RecordsDeleted { earliest }) => self.sender.on_replay_lost(context.now, id, earliest, &mut effects),
        }
        self.perform(context, effects, out);
    }

    fn perform(&mut self, context: SimReaderContext<'_>, effects: Vec<SenderEffect>, out: &mut ReaderOutbox) {
        for effect in effects {
            match effect {
                SenderEffect::Send { to, frame } => out.push((to, ToReceiver::Frame(frame))),
                SenderEffect::Included { to, answer } => out.push((to, ToReceiver::Included(answer))),
                SenderEffect::Refused { to, answer } => out.push((to, ToReceiver::Refused(answer))),
                SenderEffect::OpenReplay { id, from, until } => {
                    let decoder = SimPartitionDecoder::new(context.history, self.partition, from);
                    self.replays.insert(id, (decoder, until));
                }
                SenderEffect::PullReplay { id } => self.pulls.push_back(id),
                SenderEffect::CloseReplay { id } => {
                    self.replays.remove(&id);
                }
                SenderEffect::Reread { from } => {
                    self.live = SimPartitionDecoder::new(context.history, self.partition, from)
                }
                SenderEffect::Halt(_) => {}
            }
        }
    }
}
