//! Protocol A on a simulated node: connects receivers to readers, applies frames, and runs the local readers.

use std::sync::Arc;

use featuregrid_actors::feed::messages::{SubscriptionRefusalReason, SubscriptionRefused, ToReader, ToReceiver};
use featuregrid_actors::feed::receiver::{ControlIndexLookup, FeedReceiver, FrameVerdict, ReceiverEffect};
use featuregrid_actors::feed::{CrossCheck, HaltReason, start_of};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Offset, PartitionId};
use featuregrid_protocol::limits::{RING_CHUNKS_MAX, SUBSCRIPTIONS_MAX};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;

use super::reading::{Outgoing, Reading, Surroundings};
use super::walk::Walk;
use super::{Act, Around, Node};
use crate::world::log::Partition;
use crate::world::message::Message;

/// Gives receivers the control index in force at an offset.
struct Indexes<'a>(&'a ActivationHistory);

impl ControlIndexLookup for Indexes<'_> {
    fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex {
        self.0.index_at(partition, offset)
    }

    fn newest(&self) -> ControlIndex {
        self.0.latest().index
    }
}

impl Node {
    /// Subscribes a replica from its current positions.
    pub(super) fn follow(&mut self, around: &mut Around<'_>, range: RangeId) {
        self.discover(around);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            let stands = self.shard.as_ref().and_then(|shard| shard.positions(range)?.get(&partition)).cloned();
            let position = stands.unwrap_or_else(|| PartitionPosition::start(0));
            self.with_receiver(around, partition, |receiver, around, out| {
                receiver.add_range(around.feed, range, position, out);
            });
        }
    }

    /// Unsubscribes a range.
    pub(super) fn unfollow(&mut self, around: &mut Around<'_>, range: RangeId) {
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(around, partition, |receiver, around, out| receiver.drop_range(around.feed, range, out));
        }
    }

    /// Creates receivers for new partitions.
    fn discover(&mut self, around: &mut Around<'_>) {
        let known: Vec<PartitionId> = around.log.partitions().keys().copied().collect();
        for partition in known {
            if self.receivers.contains_key(&partition) {
                continue;
            }
            let mut receiver = FeedReceiver::new(self.me, around.log.topic(), partition);
            if let Some(limit) = self.steward.limit(partition) {
                receiver.hold(limit);
            }
            self.receivers.insert(partition, receiver);
            let ranges: Vec<RangeId> = self.shard.as_ref().map(|shard| shard.ranges().collect()).unwrap_or_default();
            for range in ranges {
                let stands = self.shard.as_ref().and_then(|shard| shard.positions(range)?.get(&partition)).cloned();
                let position = stands.unwrap_or_else(|| PartitionPosition::start(0));
                self.with_receiver(around, partition, |receiver, around, out| {
                    receiver.add_range(around.feed, range, position, out);
                });
            }
        }
    }

    /// Ticks receivers and readers.
    pub(super) fn turn_feed(&mut self, around: &mut Around<'_>) {
        if self.shard.is_some() {
            self.discover(around);
        }
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            if self.receivers.get(&partition).is_some_and(|receiver| receiver.reader().is_none()) {
                let reader = self.reader_of(around, partition);
                self.listen_to(around, partition, reader);
            }
            self.with_receiver(around, partition, |receiver, around, out| receiver.on_tick(around.feed, out));
        }
        if self.running {
            self.turn_readings(around);
        }
    }

    /// Sets the node from which a partition's frames are received.
    pub(super) fn listen_to(&mut self, around: &mut Around<'_>, partition: PartitionId, reader: NodeId) {
        self.with_receiver(around, partition, |receiver, around, out| {
            if receiver.reader() != Some(reader) {
                receiver.on_reader(around.feed, reader, out);
            }
        });
    }

    /// Gives readers the possibly stale ownership map, for the mutation of trace A6.
    #[cfg(feature = "plants")]
    pub(super) fn believe_map(&mut self, around: &Around<'_>) {
        if !featuregrid_protocol::mutations::enabled(featuregrid_protocol::mutations::Plant::A6StaleMap) {
            return;
        }
        let map = self.map(around);
        self.readings.values_mut().for_each(|reading| reading.sender.set_stale_map(&map));
    }

    fn turn_readings(&mut self, around: &mut Around<'_>) {
        let Some(history) = &self.history else { return };
        self.readings.retain(|_, reading| !reading.is_idle(around.feed) && !reading.is_lost(around.log));
        let records = around.cluster.fetch_records as usize;
        let mut out = Outgoing::new();
        for (partition, reading) in &mut self.readings {
            let surroundings = Surroundings { now: around.feed, log: around.log, history };
            let reachable = !around.stalled.contains(partition);
            reading.on_turn(surroundings, if reachable { records } else { 0 }, &mut out);
            around.acts.extend(reading.news().map(|(name, times)| Act::Mark(name, times)));
            around.acts.push(Act::Queue("subscriptions", reading.sender.subscriptions(), SUBSCRIPTIONS_MAX));
            around.acts.push(Act::Queue("ring", reading.sender.ring_chunks(), RING_CHUNKS_MAX));
        }
        self.send_out(around, out);
    }

    fn send_out(&self, around: &mut Around<'_>, out: Outgoing) {
        for (to, message) in out {
            around.acts.push(Act::Send(to.node, Message::ToReceiver { to, message }));
        }
    }

    /// Handles a receiver's message. A subscription starts the partition's reader if necessary.
    pub(super) fn on_to_reader(&mut self, around: &mut Around<'_>, message: ToReader) {
        let (Some(history), true) = (&self.history, self.running) else { return };
        let partition = message.partition();
        let Some(earliest) = around.log.partitions().get(&partition).map(Partition::earliest) else { return };
        let surroundings = Surroundings { now: around.feed, log: around.log, history };
        if let (ToReader::Subscribe(subscribe), false) = (&message, self.readings.contains_key(&partition)) {
            if subscribe.position.next < earliest {
                let to = subscribe.subscriber;
                let generation = subscribe.generation;
                let answer = SubscriptionRefused {
                    partition,
                    generation,
                    reason: SubscriptionRefusalReason::RetentionPassed { earliest },
                };
                return self.send_out(around, vec![(to, ToReceiver::Refused(answer))]);
            }
            let mut reading = Reading::new(self.me, partition, &subscribe.position, surroundings);
            if let Some(limit) = self.steward.limit(partition) {
                reading.sender.hold(limit);
            }
            self.readings.insert(partition, reading);
        }
        let Some(reading) = self.readings.get_mut(&partition) else { return };
        let mut out = Outgoing::new();
        reading.on_message(surroundings, message, &mut out);
        self.send_out(around, out);
    }

    /// Handles a reader's message to a local receiver.
    pub(super) fn on_to_receiver(&mut self, around: &mut Around<'_>, to: Incarnation, message: &ToReceiver) {
        let Some(history) = &self.history else { return };
        let partition = message.partition();
        let Some(receiver) = self.receivers.get_mut(&partition).filter(|_| to.node == self.id) else { return };
        let before = *receiver.statistics();
        let mut effects = Vec::new();
        let verdict = receiver.on_message(around.feed, message, &Indexes(history), &mut effects);
        let after = *receiver.statistics();
        around.acts.push(Act::Mark("nacks", after.nacks - before.nacks));
        let stale = after.stale_generation_frames - before.stale_generation_frames;
        around.acts.push(Act::Mark("stale_generation_frames", stale));
        around.acts.push(Act::Mark("other_index_frames", after.other_index_frames - before.other_index_frames));
        around.acts.push(Act::Mark("joins", after.joins - before.joins));
        around.acts.push(Act::Mark("duplicates", after.duplicates - before.duplicates));
        if let (ToReceiver::Frame(frame), Some(FrameVerdict::Apply(ranges))) = (message, verdict)
            && let Some(shard) = &mut self.shard
        {
            shard.apply(frame, &ranges);
        }
        self.perform_feed(around, partition, effects);
    }

    fn with_receiver(
        &mut self,
        around: &mut Around<'_>,
        partition: PartitionId,
        act: impl FnOnce(&mut FeedReceiver, &Around<'_>, &mut Vec<ReceiverEffect>),
    ) {
        let Some(receiver) = self.receivers.get_mut(&partition) else { return };
        let mut effects = Vec::new();
        act(receiver, around, &mut effects);
        self.perform_feed(around, partition, effects);
    }

    fn perform_feed(&mut self, around: &mut Around<'_>, partition: PartitionId, effects: Vec<ReceiverEffect>) {
        for effect in effects {
            match effect {
                ReceiverEffect::Send { to, message } => around.acts.push(Act::Send(to, Message::ToReader(message))),
                ReceiverEffect::FetchControl { index } => {
                    let effects = self.steward.on_unknown_index(around.mono, index);
                    self.perform(around, effects);
                }
                ReceiverEffect::CheckTruncation { leader, .. } => {
                    let end = around.log.partitions().get(&partition).map_or(0, |log| log.end());
                    self.with_receiver(around, partition, |receiver, around, out| {
                        receiver.on_leader_checked(around.feed, leader, end, out);
                    });
                }
                ReceiverEffect::RequestCrossCheck { at, first, frame_to } => {
                    around.acts.push(Act::Mark("second_readers", 1));
                    let living = self.living(around);
                    let others: Vec<NodeId> = living.into_iter().filter(|node| Some(*node) != first).collect();
                    if let Some(to) = self.random.pick(&others).copied() {
                        let message = Message::AskSecondReader { from: self.id, partition, at, frame_to };
                        around.acts.push(Act::Send(to, message));
                    }
                }
                ReceiverEffect::Halt(HaltReason::RetentionPassed { .. }) => around.acts.push(Act::Restart),
                ReceiverEffect::Halt(reason) => around.acts.push(Act::Halted(reason.to_string())),
            }
        }
    }

    /// Handles a cross-check request by decoding the log up to the requested offset.
    pub(super) fn on_ask_second(
        &self,
        around: &mut Around<'_>,
        from: NodeId,
        partition: PartitionId,
        at: &PartitionPosition,
    ) {
        let Some(history) = &self.history else { return };
        // Start at the nearest local position that is not after the offset, or at the start of the log.
        let here = self.receivers.get(&partition).into_iter().flat_map(|receiver| receiver.groups());
        let known = here.map(|(_, _, position)| position).filter(|position| position.next <= at.next);
        let earliest = around.log.partitions().get(&partition).map_or(0, |log| log.earliest());
        let start = match known.max_by_key(|position| position.next) {
            Some(position) => position.clone(),
            None if earliest == 0 => PartitionPosition::start(0),
            None => return,
        };
        let mut walk = Walk::new(history, partition, start_of(&start));
        let mut chunks = Vec::new();
        while walk.position().next < at.next {
            let before = walk.position().next;
            if walk.step(around.log, history, usize::MAX, at.next, &mut chunks).is_err()
                || walk.position().next == before
            {
                return;
            }
        }
        let opinion = CrossCheck { topic: around.log.topic(), position: walk.position().clone() };
        around.acts.push(Act::Send(from, Message::SecondReader { partition, opinion }));
    }

    /// Handles the result of a cross-check.
    pub(super) fn on_second(&mut self, around: &mut Around<'_>, partition: PartitionId, opinion: &CrossCheck) {
        self.with_receiver(around, partition, |receiver, _, out| receiver.on_cross_check(opinion, out));
    }

    /// An entry is in force: readers switch at its offsets.
    pub(super) fn activate_feed(&mut self, around: &mut Around<'_>, index: ControlIndex, at: &OffsetVector) {
        let Some(history) = &self.history else { return };
        let surroundings = Surroundings { now: around.feed, log: around.log, history };
        let mut out = Outgoing::new();
        for (partition, reading) in &mut self.readings {
            reading.tell(surroundings, &mut out, |sender, effects| {
                sender.activate(around.feed, index, at.get(*partition), effects);
            });
        }
        self.send_out(around, out);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(around, partition, |receiver, around, out| receiver.on_control(around.feed, out));
        }
    }

    /// Releases held readers and receivers.
    pub(super) fn end_hold(&mut self, around: &mut Around<'_>) {
        let mut out = Outgoing::new();
        if let Some(history) = &self.history {
            let surroundings = Surroundings { now: around.feed, log: around.log, history };
            for reading in self.readings.values_mut() {
                reading.tell(surroundings, &mut out, |sender, effects| sender.release(around.feed, effects));
            }
        }
        self.send_out(around, out);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(around, partition, |receiver, around, out| receiver.release(around.feed, out));
        }
    }

    /// How far this node has applied a partition, for the trace.
    #[must_use]
    pub fn frontiers(&self) -> OffsetVector {
        OffsetVector(self.receivers.iter().map(|(partition, receiver)| (*partition, receiver.next_offset())).collect())
    }

    /// The plan newest to this node.
    #[must_use]
    pub fn plan(&self) -> Option<&Arc<featuregrid_protocol::plan::Plan>> {
        self.history.as_ref().map(|history| &history.latest().plan)
    }
}
