//! One log reader per partition, each like a thread of the server.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::feed::{BarrierSlot, FeedAction, HaltReason, PartitionDecoder, PartitionFeed, ReplayId};
use featuregrid_actors::replicas::{ReplicaCommand, RestoreId};
use featuregrid_actors::shard::Shard;
use featuregrid_actors::sinks::{HeldFrames, TriggerChunk};
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::IDLE_FRAME_EVERY;
use featuregrid_protocol::position::{ActivationPoint, RangePositions};
use featuregrid_protocol::range::RangeSet;

use super::{SimAction, SimGossip, SimNode, SimNodeContext, SimSchemas};
use crate::world::source_moves::limit;

pub(crate) struct SimReader {
    pub(crate) feed: PartitionFeed,
    pub(super) commands: Vec<ReplicaCommand>,
    slot: BarrierSlot,
    held: HeldFrames,
    /// The decoder and the end of each replay, and whether a chunk is requested.
    replays: BTreeMap<ReplayId, (PartitionDecoder, Offset, bool)>,
}

impl SimReader {
    /// Starts anew after the source has been resumed, and returns the positions of the attached ranges.
    fn restart(&mut self, context: &SimNodeContext<'_>, shard: &Shard, out: &mut Vec<FeedAction>) -> RangePositions {
        let attached = self.feed.attached().flat_map(RangeSet::iter);
        let positions = attached.filter_map(|range| Some((range, shard.positions(range)?.clone()))).collect();
        self.held = HeldFrames::default();
        self.feed.restart(context.feed, &positions, 0, out);
        positions
    }

    fn read(
        &mut self,
        context: &mut SimNodeContext<'_>,
        schemas: &SimSchemas,
        is_paced: bool,
        out: &mut Vec<FeedAction>,
    ) {
        let now = context.feed;
        let plan = Arc::clone(&self.feed.history.latest().plan);
        for command in self.commands.drain(..) {
            match command {
                ReplicaCommand::Attach { mut positions, .. } => {
                    positions.values_mut().for_each(|of_range| plan.skip_lost_records(of_range));
                    self.feed.attach(now, &positions, 0, out);
                }
                ReplicaCommand::Detach(ranges) => {
                    self.held.detach(&ranges);
                    self.feed.detach(now, &ranges, out);
                }
                _ => {}
            }
        }
        match self
            .feed
            .decoder()
            .filter(|_| !is_paced)
            .map_or(Ok(Vec::new()), |decoder| context.fetch(&plan, decoder, schemas, limit(&plan, decoder.partition())))
        {
            Ok(chunks) => chunks.into_iter().for_each(|chunk| self.feed.chunk(now, chunk, out)),
            Err(_) => context.actions.push(SimAction::Restart("retention_restarts")),
        }
        for (id, (decoder, until, is_pulled)) in self.replays.iter_mut().filter(|(_, replay)| replay.2) {
            match context.fetch(&plan, decoder, schemas, *until).inspect(|chunks| *is_pulled = chunks.is_empty()) {
                Ok(chunks) => chunks.iter().for_each(|chunk| self.feed.replayed(now, *id, chunk, out)),
                Err(earliest) => self.feed.replay_lost(now, *id, earliest, out),
            }
        }
    }
}

impl SimNode {
    pub(super) fn read_log(&mut self, context: &mut SimNodeContext<'_>) {
        let Some(history) = self.history.clone() else { return };
        // As in the server, readers begin when the whole control log is known.
        let has_begun = self.controller.engine.is_running() || !self.readers.is_empty();
        let is_tick = context.feed >= self.ticked + IDLE_FRAME_EVERY;
        let is_paced = self.outbox.pause(context.feed).is_some();
        for (&partition, log) in context.log.partitions().iter().filter(|_| has_begun) {
            self.readers.entry(partition).or_insert_with(|| SimReader {
                feed: PartitionFeed::new(self.me, context.log.topic(), partition, history.clone()).with_settle_ticks(3),
                commands: vec![ReplicaCommand::Attach { id: RestoreId(0), positions: self.tasks.attached.clone() }],
                slot: self.barrier.join(),
                held: HeldFrames::default(),
                replays: BTreeMap::new(),
            });
            let end = log.end().min(limit(&history.latest().plan, partition));
            self.with_reader(context, partition, |reader, context, (schemas, gossip), out| {
                reader.read(context, schemas, is_paced, out);
                if is_tick {
                    reader.feed.tick(context.feed, &gossip.readers(context, partition), end, out);
                }
            });
        }
        if is_tick {
            self.ticked = context.feed;
            context.actions.extend(self.outbox.take_all(context.feed).into_iter().map(SimAction::SendBundle));
        }
        if let (Some((index, _)), Some(reached)) = (self.held, self.barrier.reached()) {
            self.controller.drive(context.mono, |engine, now| engine.on_held(now, index, reached));
        }
    }

    /// One iteration of a reader's loop, unless the barrier stops it.
    pub(super) fn with_reader(
        &mut self,
        context: &mut SimNodeContext<'_>,
        partition: PartitionId,
        act: impl FnOnce(&mut SimReader, &mut SimNodeContext<'_>, (&SimSchemas, &SimGossip), &mut Vec<FeedAction>),
    ) {
        let (Some(reader), Some(history)) = (self.readers.get_mut(&partition), &self.history) else { return };
        let reached = || ActivationPoint::furthest(reader.feed.reached().into_iter().map(|at| (&partition, at)));
        if self.barrier.stops(reader.slot, reached) {
            return;
        }
        let mut actions = Vec::new();
        if !Arc::ptr_eq(history, &reader.feed.history) {
            let known = reader.feed.history.latest().index;
            reader.feed.activate(context.feed, history, &mut actions);
            if history.latest().plan.sources[partition.source()].resumed_at() > Some(known)
                && let Some(shard) = &self.shard
            {
                let positions = reader.restart(context, shard, &mut actions);
                self.sinks.iter_mut().for_each(|sinks| sinks.feed.attach(partition, &positions));
            }
        }
        act(reader, context, (&self.schemas, &self.gossip), &mut actions);
        let mut apply = |frame: &Frame, ranges: &RangeSet| {
            self.visible.0.insert(partition, self.visible.get(partition).max(frame.chunk.to));
            self.shard.as_mut().map(|shard| shard.apply(frame, ranges));
        };
        for action in actions {
            match action {
                FeedAction::Apply(frame, ranges) if self.sinks.is_some() => reader.held.push(frame, ranges),
                FeedAction::Apply(frame, ranges) => apply(&frame, &ranges),
                FeedAction::Send(to, message) => self.outbox.push(to, message),
                FeedAction::Read | FeedAction::StopReading => {}
                FeedAction::OpenReplay { id, from, until } => {
                    reader.replays.insert(id, (PartitionDecoder::new(history.clone(), partition, from), until, false));
                }
                FeedAction::PullReplay(id) => _ = reader.replays.entry(id).and_modify(|replay| replay.2 = true),
                FeedAction::CloseReplay(id) => _ = reader.replays.remove(&id),
                // An operator restarts the node, which then restores newer snapshots.
                FeedAction::Halt(HaltReason::RetentionPassed { .. }) => {
                    context.actions.push(SimAction::Restart("retention_restarts"))
                }
                FeedAction::Halt(reason) => context.halt(reason),
                FeedAction::Warn(fault) => context.halt(fault),
            }
        }
        while let Some(sinks) = &mut self.sinks
            && let Some((frame, ranges)) = reader.held.pop(&mut sinks.feed, context.wall)
        {
            apply(&frame, &ranges);
            sinks.feed.push(TriggerChunk::new(history, partition, &frame.chunk, Some(ranges)));
        }
    }
}
