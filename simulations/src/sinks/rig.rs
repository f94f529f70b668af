//! One node with a decoder, a shard and the sink engine, for a log of one partition. The caller moves its clock.

use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::replicas::ReplicaView;
use featuregrid_actors::shard::Shard;
use featuregrid_actors::sinks::{
    HeldFrames, RangeEvaluation, RangeTask, SinkCommand, SinkEngine, SinkEnvironment, SinkEvaluator, SinkFeed,
    SinkReply, SourcePartition, TriggerChunk,
};
use featuregrid_protocol::ids::{Epoch, NodeId, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;

const PARTITION: PartitionId = PartitionId(0);

#[derive(Debug)]
pub struct SinkRig {
    pub engine: SinkEngine,
    pub feed: SinkFeed,
    pub view: ReplicaView,
    pub held: HeldFrames,
    history: Arc<ActivationHistory>,
    ranges: Arc<RangeSet>,
    decoder: PartitionDecoder,
    shard: Shard,
}

/// What the shard actor does for [`SinkCommand::Evaluate`].
pub fn evaluate(shard: &mut Shard, evaluator: &SinkEvaluator, tasks: &[RangeTask]) -> Vec<RangeEvaluation> {
    tasks.iter().filter_map(|task| evaluator.evaluate(shard, task, &evaluator.entities(shard, task))).collect()
}

impl SinkRig {
    /// The node owns all ranges until [`Self::set_rights`] is called.
    #[must_use]
    pub fn new(plan: &Arc<Plan>, node: NodeId, ranges: u32, buffer_bytes: usize) -> Self {
        let ranges: RangeSet = RangeId::split_evenly(ranges).into_iter().collect();
        let history = Arc::new(ActivationHistory::new(Arc::clone(plan)));
        let mut shard = Shard::new(Arc::clone(plan));
        ranges.iter().for_each(|range| shard.add_range(range, [(PARTITION, PartitionPosition::start(0))].into()));
        Self {
            engine: SinkEngine::new(node, node.0.into(), buffer_bytes),
            feed: SinkFeed::default(),
            view: ReplicaView::of_all(&ranges, Some(Epoch(1)), MonotonicTime(i64::MAX)),
            held: HeldFrames::default(),
            decoder: PartitionDecoder::new(Arc::clone(&history), PARTITION, PartitionPosition::start(0)),
            history,
            ranges: Arc::new(ranges),
            shard,
        }
    }

    pub fn set_rights(&mut self, epoch: Option<Epoch>, until: MonotonicTime) {
        self.view = ReplicaView::of_all(&self.ranges, epoch, until);
    }

    pub fn append(&mut self, payload: &[u8]) {
        self.decoder.record(&RawRecord {
            offset: self.decoder.next(),
            log_timestamp: Timestamp::MAX,
            payload: Some(payload),
            ..RawRecord::default()
        });
    }

    /// Continues the log at a later offset.
    pub fn skip_to(&mut self, offset: Offset) {
        self.decoder.advance_to(offset);
    }

    /// Applies what was appended, ticks the engine, and returns the commands that are not for the shard.
    pub fn tick(&mut self, now: MonotonicTime, wall: Timestamp) -> Vec<SinkCommand> {
        self.feed.partitions.insert(
            PARTITION,
            SourcePartition { end: self.decoder.next(), sampled_at: wall, ..SourcePartition::default() },
        );
        self.decoder.cut();
        self.decoder
            .take()
            .into_iter()
            .for_each(|chunk| self.held.push(chunk.into_local_frame(PARTITION), Arc::clone(&self.ranges)));
        while let Some((frame, ranges)) = self.held.pop(&mut self.feed, wall) {
            self.shard.apply(&frame, &ranges);
            self.feed.push(TriggerChunk::new(&self.history, PARTITION, &frame.chunk, Some(ranges)));
        }
        let mut commands = self.engine.tick(SinkEnvironment {
            now,
            wall,
            history: &self.history,
            view: &self.view,
            feed: &mut self.feed,
        });
        commands.retain(|command| {
            let SinkCommand::Evaluate { ticket, evaluator, tasks } = command else { return true };
            self.engine.reply(now, SinkReply::Evaluated(*ticket, evaluate(&mut self.shard, evaluator, tasks)));
            false
        });
        commands
    }
}
