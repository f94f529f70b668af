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

use super::decoder::SimPartitionDecoder;
use super::partition_reader::{ReaderOutbox, SimPartitionReader, SimReaderContext};
use super::{SimAction, SimNode, SimNodeContext};
use crate::world::log::SimPartition;
use crate::world::message::SimMessage;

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

impl SimNode {
    /// Subscribes a replica from its current positions.
    pub(super) fn follow(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        self.discover(context);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            let current = self.shard.as_ref().and_then(|shard| shard.positions(range)?.get(&partition)).cloned();
            let position = current.unwrap_or_else(|| PartitionPosition::start(0));
            self.with_receiver(context, partition, |receiver, context, out| {
                receiver.add_range(context.feed, range, position, out);
            });
        }
    }

    /// Unsubscribes a range.
    pub(super) fn unfollow(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(context, partition, |receiver, context, out| {
                receiver.drop_range(context.feed, range, out)
            });
        }
    }

    /// Creates receivers for new partitions.
    fn discover(&mut self, context: &mut SimNodeContext<'_>) {
        let known: Vec<PartitionId> = context.log.partitions().keys().copied().collect();
        for partition in known {
            if self.receivers.contains_key(&partition) {
                continue;
            }
            let mut receiver = FeedReceiver::new(self.me, context.log.topic(), partition);
            if let Some(limit) = self.engine.limit(partition) {
                receiver.hold(limit);
            }
            self.receivers.insert(partition, receiver);
            let ranges: Vec<RangeId> = self.shard.as_ref().map(|shard| shard.ranges().collect()).unwrap_or_default();
            for range in ranges {
                let current = self.shard.as_ref().and_then(|shard| shard.positions(range)?.get(&partition)).cloned();
                let position = current.unwrap_or_else(|| PartitionPosition::start(0));
                self.with_receiver(context, partition, |receiver, context, out| {
                    receiver.add_range(context.feed, range, position, out);
                });
            }
        }
    }

    /// Ticks receivers and readers.
    pub(super) fn tick_feed(&mut self, context: &mut SimNodeContext<'_>) {
        if self.shard.is_some() {
            self.discover(context);
        }
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            if self.receivers.get(&partition).is_some_and(|receiver| receiver.reader().is_none()) {
                let reader = self.reader_of(context, partition);
                self.set_reader(context, partition, reader);
            }
            self.with_receiver(context, partition, |receiver, context, out| receiver.on_tick(context.feed, out));
        }
        if self.running {
            self.tick_readers(context);
        }
    }

    /// Sets the node from which a partition's frames are received.
    pub(super) fn set_reader(&mut self, context: &mut SimNodeContext<'_>, partition: PartitionId, reader: NodeId) {
        self.with_receiver(context, partition, |receiver, context, out| {
            if receiver.reader() != Some(reader) {
                receiver.on_reader(context.feed, reader, out);
            }
        });
    }

    /// Gives readers the possibly stale ownership map, for the mutation of trace A6.
    #[cfg(feature = "plants")]
    pub(super) fn set_stale_map(&mut self, context: &SimNodeContext<'_>) {
        if !featuregrid_protocol::mutations::enabled(featuregrid_protocol::mutations::Mutation::A6StaleMap) {
            return;
        }
        let map = self.map(context);
        self.readers.values_mut().for_each(|reader| reader.sender.set_stale_map(&map));
    }

    fn tick_readers(&mut self, context: &mut SimNodeContext<'_>) {
        let Some(history) = &self.history else { return };
        self.readers.retain(|_, reader| !reader.is_idle(context.feed) && !reader.is_lost(context.log));
        let records = context.cluster.fetch_records as usize;
        let mut out = ReaderOutbox::new();
        for (partition, reader) in &mut self.readers {
            let reader_context =
                SimReaderContext { now: context.feed, log: context.log, history, schemas: &self.schemas };
            let reachable = !context.stalled.contains(partition);
            reader.on_tick(reader_context, if reachable { records } else { 0 }, &mut out);
            context.actions.extend(reader.take_counters().map(|(name, times)| SimAction::Mark(name, times)));
            context.actions.push(SimAction::Queue("subscriptions", reader.sender.subscriptions(), SUBSCRIPTIONS_MAX));
            context.actions.push(SimAction::Queue("ring", reader.sender.ring_chunks(), RING_CHUNKS_MAX));
        }
        self.send_out(context, out);
    }

    fn send_out(&self, context: &mut SimNodeContext<'_>, out: ReaderOutbox) {
        for (to, message) in out {
            context.actions.push(SimAction::Send(to.node, SimMessage::ToReceiver { to, message }));
        }
    }

    /// Handles a receiver's message. A subscription starts the partition's reader if necessary.
    pub(super) fn on_to_reader(&mut self, context: &mut SimNodeContext<'_>, message: ToReader) {
        let (Some(history), true) = (&self.history, self.running) else { return };
        let partition = message.partition();
        let Some(earliest) = context.log.partitions().get(&partition).map(SimPartition::earliest) else { return };
        let reader_context = SimReaderContext { now: context.feed, log: context.log, history, schemas: &self.schemas };
        if let (ToReader::Subscribe(subscribe), false) = (&message, self.readers.contains_key(&partition)) {
            if subscribe.position.next < earliest {
                let to = subscribe.subscriber;
                let generation = subscribe.generation;
                let answer = SubscriptionRefused {
                    partition,
                    generation,
                    reason: SubscriptionRefusalReason::RetentionPassed { earliest },
                };
                return self.send_out(context, vec![(to, ToReceiver::Refused(answer))]);
            }
            let mut reader = SimPartitionReader::new(self.me, partition, &subscribe.position, reader_context);
            if let Some(limit) = self.engine.limit(partition) {
                reader.sender.hold(limit);
            }
            self.readers.insert(partition, reader);
        }
        let Some(reader) = self.readers.get_mut(&partition) else { return };
        let mut out = ReaderOutbox::new();
        reader.on_message(reader_context, message, &mut out);
        self.send_out(context, out);
    }

    /// Handles a reader's message to a local receiver.
    pub(super) fn on_to_receiver(&mut self, context: &mut SimNodeContext<'_>, to: Incarnation, message: &ToReceiver) {
        let Some(history) = &self.history else { return };
        let partition = message.partition();
        let Some(receiver) = self.receivers.get_mut(&partition).filter(|_| to.node == self.id) else { return };
        let before = *receiver.statistics();
        let mut effects = Vec::new();
        let verdict = receiver.on_message(context.feed, message, &Indexes(history), &mut effects);
        let after = *receiver.statistics();
        context.actions.push(SimAction::Mark("nacks", after.nacks - before.nacks));
        let stale = after.stale_generation_frames - before.stale_generation_frames;
        context.actions.push(SimAction::Mark("stale_generation_frames", stale));
        context
            .actions
            .push(SimAction::Mark("other_index_frames", after.other_index_frames - before.other_index_frames));
        context.actions.push(SimAction::Mark("joins", after.joins - before.joins));
        context.actions.push(SimAction::Mark("duplicates", after.duplicates - before.duplicates));
        if let (ToReceiver::Frame(frame), Some(FrameVerdict::Apply(ranges))) = (message, verdict)
            && let Some(shard) = &mut self.shard
        {
            shard.apply(frame, &ranges);
        }
        self.perform_feed(context, partition, effects);
    }

    fn with_receiver(
        &mut self,
        context: &mut SimNodeContext<'_>,
        partition: PartitionId,
        act: impl FnOnce(&mut FeedReceiver, &SimNodeContext<'_>, &mut Vec<ReceiverEffect>),
    ) {
        let Some(receiver) = self.receivers.get_mut(&partition) else { return };
        let mut effects = Vec::new();
        act(receiver, context, &mut effects);
        self.perform_feed(context, partition, effects);
    }

    fn perform_feed(&mut self, context: &mut SimNodeContext<'_>, partition: PartitionId, effects: Vec<ReceiverEffect>) {
        for effect in effects {
            match effect {
                ReceiverEffect::Send { to, message } => {
                    context.actions.push(SimAction::Send(to, SimMessage::ToReader(message)))
                }
                ReceiverEffect::FetchControl { index } => {
                    let effects = self.engine.on_unknown_index(context.mono, index);
                    self.perform(context, effects);
                }
                ReceiverEffect::CheckTruncation { leader, .. } => {
                    let end = context.log.partitions().get(&partition).map_or(0, |log| log.end());
                    self.with_receiver(context, partition, |receiver, context, out| {
                        receiver.on_leader_checked(context.feed, leader, end, out);
                    });
                }
                ReceiverEffect::RequestCrossCheck { at, first, frame_to } => {
                    context.actions.push(SimAction::Mark("second_readers", 1));
                    let living = self.living(context);
                    let others: Vec<NodeId> = living.into_iter().filter(|node| Some(*node) != first).collect();
                    if let Some(to) = self.random.pick(&others).copied() {
                        let message = SimMessage::AskSecondReader { from: self.id, partition, at, frame_to };
                        context.actions.push(SimAction::Send(to, message));
                    }
                }
                ReceiverEffect::Halt(HaltReason::RetentionPassed { .. }) => context.actions.push(SimAction::Restart),
                ReceiverEffect::Halt(reason) => context.actions.push(SimAction::Halted(reason.to_string())),
            }
        }
    }

    /// Handles a cross-check request by decoding the log up to the requested offset.
    pub(super) fn on_cross_check_request(
        &self,
        context: &mut SimNodeContext<'_>,
        from: NodeId,
        partition: PartitionId,
        at: &PartitionPosition,
    ) {
        let Some(history) = &self.history else { return };
        // Start at the nearest local position that is not after the offset, or at the start of the log.
        let here = self.receivers.get(&partition).into_iter().flat_map(|receiver| receiver.groups());
        let known = here.map(|(_, _, position)| position).filter(|position| position.next <= at.next);
        let earliest = context.log.partitions().get(&partition).map_or(0, |log| log.earliest());
        let start = match known.max_by_key(|position| position.next) {
            Some(position) => position.clone(),
            None if earliest == 0 => PartitionPosition::start(0),
            None => return,
        };
        let mut decoder = SimPartitionDecoder::new(history, partition, start_of(&start));
        let mut chunks = Vec::new();
        while decoder.position().next < at.next {
            let before = decoder.position().next;
            if decoder.step(context.log, history, &self.schemas, usize::MAX, at.next, &mut chunks).is_err()
                || decoder.position().next == before
            {
                return;
            }
        }
        let cross_check = CrossCheck { topic: context.log.topic(), position: decoder.position().clone() };
        context.actions.push(SimAction::Send(from, SimMessage::SecondReader { partition, cross_check }));
    }

    /// Handles the result of a cross-check.
    pub(super) fn on_cross_check(
        &mut self,
        context: &mut SimNodeContext<'_>,
        partition: PartitionId,
        cross_check: &CrossCheck,
    ) {
        self.with_receiver(context, partition, |receiver, _, out| receiver.on_cross_check(cross_check, out));
    }

    /// An entry is in force: readers switch at its offsets.
    pub(super) fn activate_feed(&mut self, context: &mut SimNodeContext<'_>, index: ControlIndex, at: &OffsetVector) {
        let Some(history) = &self.history else { return };
        let reader_context = SimReaderContext { now: context.feed, log: context.log, history, schemas: &self.schemas };
        let mut out = ReaderOutbox::new();
        for (partition, reader) in &mut self.readers {
            reader.notify(reader_context, &mut out, |sender, effects| {
                sender.activate(context.feed, index, at.get(*partition), effects);
            });
        }
        self.send_out(context, out);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(context, partition, |receiver, context, out| receiver.on_control(context.feed, out));
        }
    }

    /// Releases held readers and receivers.
    pub(super) fn end_hold(&mut self, context: &mut SimNodeContext<'_>) {
        let mut out = ReaderOutbox::new();
        if let Some(history) = &self.history {
            let reader_context =
                SimReaderContext { now: context.feed, log: context.log, history, schemas: &self.schemas };
            for reader in self.readers.values_mut() {
                reader.notify(reader_context, &mut out, |sender, effects| sender.release(context.feed, effects));
            }
        }
        self.send_out(context, out);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            self.with_receiver(context, partition, |receiver, context, out| receiver.release(context.feed, out));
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
