//! A simulated node: connects the server's state machines to the simulated network, log, store and clock.
//!
//! `effects` performs for the [`RangeController`], `replicas` for its table, `feed` for the feeds and their barrier,
//! `backfill` for its reader, and `snapshots` for the scheduler.

mod backfill;
mod effects;
mod feed;
mod reads;
mod replicas;
pub(super) mod sinks;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::feed::{ActivationBarrier, FeedOutbox};
use featuregrid_actors::ownership::ProgressSource;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ports::{MonotonicTime, StoreReply};
use featuregrid_actors::replicas::RangeController;
use featuregrid_actors::shard::Shard;
use featuregrid_actors::sinks::SinkReply;
use featuregrid_actors::snapshot::scheduler::SnapshotScheduler;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, PartitionId};
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::{Span, Timestamp};

use super::gossip::SimGossip;
use super::message::{SimMessage, SimRead};
use super::ports::{SimAction, SimNodeContext};
use super::schemas::SimSchemas;
use crate::environment::event_queue::SimMicros;
use crate::plan::ClusterPlan;
use crate::random::RandomStream;

/// A node's process: everything in it is lost in a crash.
pub(super) struct SimNode {
    pub(super) me: Incarnation,
    pub(super) controller: RangeController,
    /// `None` before genesis was read, like the shard.
    pub(super) history: Option<Arc<ActivationHistory>>,
    pub(super) shard: Option<Shard>,
    pub(super) readers: BTreeMap<PartitionId, feed::SimReader>,
    pub(super) gossip: SimGossip,
    pub(super) sinks: Option<sinks::SimSinks>,
    pub(super) backfill: backfill::SimBackfill,
    outbox: FeedOutbox,
    /// When the feeds last ticked.
    ticked: Timestamp,
    barrier: ActivationBarrier,
    held: Option<(ControlIndex, SimMicros)>,
    tasks: replicas::ReplicaTasks,
    /// Offsets that a read of this process or an earlier one may have seen.
    visible: OffsetVector,
    scheduler: SnapshotScheduler,
    scans: Vec<RangeId>,
    schemas: SimSchemas,
    waiting_reads: Vec<(SimRead, MonotonicTime)>,
    random: RandomStream,
}

impl SimNode {
    pub(super) fn new(
        id: NodeId,
        engine: OwnershipEngine,
        plan: &ClusterPlan,
        log_ends: OffsetVector,
        random: RandomStream,
    ) -> Self {
        Self {
            me: Incarnation { node: id, boot: 0 },
            controller: RangeController::new(id, engine, 1 + plan.standbys as usize),
            history: None,
            shard: None,
            readers: BTreeMap::new(),
            gossip: SimGossip::default(),
            barrier: ActivationBarrier::default(),
            outbox: FeedOutbox::default(),
            ticked: Timestamp::MIN,
            sinks: None,
            backfill: backfill::SimBackfill::default(),
            held: None,
            tasks: replicas::ReplicaTasks::default(),
            visible: log_ends,
            scheduler: SnapshotScheduler::new(Span::millis(i64::from(plan.snapshot_ms)), u64::MAX),
            scans: Vec::new(),
            schemas: SimSchemas::new(),
            waiting_reads: Vec::new(),
            random,
        }
    }

    pub(super) fn on_store(&mut self, context: &mut SimNodeContext<'_>, reply: &StoreReply) {
        self.sinks.iter_mut().for_each(|sinks| sinks.engine.reply(context.mono, SinkReply::Store(reply.clone())));
        if !self.schemas.accept(context, reply) && !self.gossip.accept(self.me, reply) {
            self.controller.drive(context.mono, |engine, now| engine.reply(now, reply));
        }
    }

    pub(super) fn on_message(&mut self, context: &mut SimNodeContext<'_>, message: SimMessage) {
        match message {
            SimMessage::Ownership { from, to, message } => self.controller.receive(context.mono, from, to, &message),
            SimMessage::Feed(message) => self.with_reader(context, message.partition(), |reader, context, _, out| {
                reader.feed.on_message(context.feed, message, out)
            }),
            SimMessage::Alive { from, heartbeat } => _ = self.gossip.on_alive(context.mono, from, heartbeat),
            SimMessage::Read(read) => self.on_read(context, read, false),
        }
    }

    pub(super) fn on_tick(&mut self, context: &mut SimNodeContext<'_>) {
        self.gossip.list_leases(context);
        self.schemas.on_tick(context);
        self.continue_replica_tasks(context);
        self.read_log(context);
        self.read_past(context);
        self.retry_reads(context);
        self.take_snapshots(context);
        self.tick_sinks(context);
        let Self { controller, gossip, me, .. } = self;
        for progress in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            controller.engine.report_progress(progress);
        }
        if controller.engine.is_running() {
            gossip.on_tick(context, *me, controller);
        }
        if !gossip.members.is_empty() && controller.rebalancer().is_due(context.mono) {
            controller.rebalance(context.mono, &gossip.members, &gossip.claims, |range| gossip.holders(me.node, range));
        }
        if controller.may_start_replicas() {
            controller.start_replicas(context.mono);
        }
        if controller.rests_until().is_none_or(|until| until <= context.mono) {
            controller.tick(context.mono);
        }
    }

    /// The applied offsets of a local replica.
    pub(super) fn token(&self, range: RangeId) -> Option<OffsetVector> {
        self.shard.as_ref()?.positions(range).map(offsets)
    }
}
