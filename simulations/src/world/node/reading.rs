//! The reader of one partition on a simulated node: live decoder, sender and replays.

use std::collections::{BTreeMap, VecDeque};

use featuregrid_actors::feed::ReplayId;
use featuregrid_actors::feed::messages::{ToReader, ToReceiver};
use featuregrid_actors::feed::sender::{FeedOrigin, FeedSender, SenderEffect, SenderStatistics};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::ids::{Incarnation, Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::walk::{Lost, Walk};
use crate::world::log::SimLog;

#[derive(Debug)]
pub(super) struct Reading {
    partition: PartitionId,
    pub(super) sender: FeedSender,
    live: Walk,
    replays: BTreeMap<ReplayId, (Walk, Offset)>,
    pulls: VecDeque<ReplayId>,
    /// When the last message from a receiver arrived.
    heard: Timestamp,
    /// The sender's counters as last reported.
    told: SenderStatistics,
}

pub(super) type Outgoing = Vec<(Incarnation, ToReceiver)>;

/// The environment passed to a reader with every call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Surroundings<'a> {
    /// The node's monotonic clock.
    pub(super) now: Timestamp,
    pub(super) log: &'a SimLog,
    /// The activations the node knows.
    pub(super) history: &'a ActivationHistory,
}

impl Reading {
    /// Starts at a subscriber's position.
    pub(super) fn new(
        me: Incarnation,
        partition: PartitionId,
        start: &PartitionPosition,
        around: Surroundings<'_>,
    ) -> Self {
        let leader = match around.log.fetch(partition, Offset::MAX, 0) {
            crate::world::log::Fetched::Records { leader_epoch, .. } => leader_epoch,
            _ => featuregrid_protocol::ids::LeaderEpoch(0),
        };
        let origin = FeedOrigin { topic: around.log.topic(), partition, leader };
        let latest = around.history.latest();
        let sender = FeedSender::new(me, origin, start, latest.index, latest.at.get(partition));
        let live = Walk::new(around.history, partition, sender.head().clone());
        Self {
            partition,
            sender,
            live,
            replays: BTreeMap::new(),
            pulls: VecDeque::new(),
            heard: around.now,
            told: SenderStatistics::default(),
        }
    }

    pub(super) fn on_message(&mut self, around: Surroundings<'_>, message: ToReader, out: &mut Outgoing) {
        self.heard = around.now;
        let mut effects = Vec::new();
        self.sender.on_message(around.now, message, &mut effects);
        self.perform(around, effects, out);
    }

    /// Reads new records, ticks the sender and serves replays.
    pub(super) fn on_turn(&mut self, around: Surroundings<'_>, records: usize, out: &mut Outgoing) {
        let mut effects = Vec::new();
        let mut chunks = Vec::new();
        if let Ok(leader) = self.live.step(around.log, around.history, records, Offset::MAX, &mut chunks) {
            if leader > self.sender.origin().leader {
                // The simulated log loses no records on a leader change, so the common prefix is the whole log.
                let end = around.log.partitions().get(&self.partition).map_or(0, |log| log.end());
                self.sender.on_leader_change(leader, end, &mut effects);
            }
            for chunk in chunks {
                self.sender.on_chunk(around.now, chunk, &mut effects);
            }
        }
        self.sender.on_tick(around.now, &mut effects);
        self.perform(around, effects, out);
        for _ in 0..self.pulls.len() {
            let Some(id) = self.pulls.pop_front() else { break };
            self.pull(around, id, records, out);
        }
    }

    /// Notifies the sender of a hold, a release or an activation, and performs its effects.
    pub(super) fn tell(
        &mut self,
        around: Surroundings<'_>,
        out: &mut Outgoing,
        tell: impl FnOnce(&mut FeedSender, &mut Vec<SenderEffect>),
    ) {
        let mut effects = Vec::new();
        tell(&mut self.sender, &mut effects);
        self.perform(around, effects, out);
    }

    /// The increase of the sender's counters since the last call, by name.
    pub(super) fn news(&mut self) -> [(&'static str, u64); 4] {
        let before = self.told;
        let now = *self.sender.statistics();
        self.told = now;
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
        self.sender.subscriptions() == 0 && now - self.heard > featuregrid_protocol::time::Span::seconds(5)
    }

    /// Whether retention has deleted the next record. The reader can then only restart at a subscriber's later
    /// position.
    #[must_use]
    pub(super) fn is_lost(&self, log: &SimLog) -> bool {
        log.partitions().get(&self.partition).is_some_and(|log| log.earliest() > self.live.position().next)
    }

    fn pull(&mut self, around: Surroundings<'_>, id: ReplayId, records: usize, out: &mut Outgoing) {
        let mut effects = Vec::new();
        let Some((walk, until)) = self.replays.get_mut(&id) else { return };
        let mut chunks = Vec::new();
        match walk.step(around.log, around.history, records, *until, &mut chunks) {
            Ok(_) if chunks.is_empty() => self.pulls.push_back(id),
            Ok(_) => {
                for chunk in &chunks {
                    self.sender.on_replay_chunk(around.now, id, chunk, &mut effects);
                }
            }
            Err(Lost { earliest }) => self.sender.on_replay_lost(around.now, id, earliest, &mut effects),
        }
        self.perform(around, effects, out);
    }

    fn perform(&mut self, around: Surroundings<'_>, effects: Vec<SenderEffect>, out: &mut Outgoing) {
        for effect in effects {
            match effect {
                SenderEffect::Send { to, frame } => out.push((to, ToReceiver::Frame(frame))),
                SenderEffect::Included { to, answer } => out.push((to, ToReceiver::Included(answer))),
                SenderEffect::Refused { to, answer } => out.push((to, ToReceiver::Refused(answer))),
                SenderEffect::OpenReplay { id, from, until } => {
                    let walk = Walk::new(around.history, self.partition, from);
                    self.replays.insert(id, (walk, until));
                }
                SenderEffect::PullReplay { id } => self.pulls.push_back(id),
                SenderEffect::CloseReplay { id } => {
                    self.replays.remove(&id);
                }
                SenderEffect::Reread { from } => self.live = Walk::new(around.history, self.partition, from),
                SenderEffect::Halt(_) => {}
            }
        }
    }
}
