//! The side of the log readers towards sinks: frames of a backlog wait here, and trigger rows are passed on.

use std::sync::Arc;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::sinks::{HeldFrames, SinkFeed, TriggerChunk};
use featuregrid_base::clock;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::RangePositions;
use featuregrid_protocol::range::RangeSet;
use parking_lot::Mutex;

#[derive(Clone, Debug, Default)]
pub struct SinkGate {
    pub(crate) feed: Arc<Mutex<SinkFeed>>,
    is_replay: bool,
}

impl SinkGate {
    /// For readers whose rows no sink takes, such as the one that brings a new replica up to the node's others.
    #[must_use]
    pub fn for_replay(&self) -> Self {
        Self { is_replay: true, ..self.clone() }
    }

    pub(super) fn attach(&self, partition: PartitionId, positions: &RangePositions) {
        self.feed.lock().attach(partition, positions);
    }

    pub(super) fn next(&self, held: &mut HeldFrames) -> Option<(Frame, Arc<RangeSet>)> {
        let mut feed = (!held.is_empty()).then(|| self.feed.lock())?;
        if self.is_replay { held.pop_following(&feed) } else { held.pop(&mut feed, clock::wall()) }
    }

    pub(super) fn on_dispatched(&self, history: &ActivationHistory, frame: &Frame, ranges: Arc<RangeSet>) {
        if !self.is_replay {
            let chunk = TriggerChunk::new(history, frame.partition, &frame.chunk, Some(ranges));
            self.feed.lock().push(chunk);
        }
    }
}
