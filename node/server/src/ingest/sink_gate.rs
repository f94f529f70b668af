//! The side of the log readers towards sinks: frames of a backlog wait here, and trigger rows are passed on.
//!
//! A sparse backlog takes one round between reader and sinks for each event. So each side wakes the other, and a round
//! lasts as long as its work.

use std::sync::Arc;
use std::thread::Thread;

use featuregrid_actors::feed::PartitionFeed;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::sinks::{HeldFrames, SinkFeed, TriggerChunk};
use featuregrid_base::clock;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::RangePositions;
use featuregrid_protocol::range::RangeSet;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Clone, Debug, Default)]
pub struct SinkGate {
    pub(crate) feed: Arc<Mutex<SinkFeed>>,
    /// Notified when frames were dispatched, and the next ones wait for their evaluation.
    pub(crate) backlog: Arc<Notify>,
    /// The readers whose frames wait.
    waiting: Arc<Mutex<Vec<Thread>>>,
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

    /// Call it when a source gets its first sink, because its frames have not passed the gate until then.
    pub(super) fn catch_up(&self, partition: PartitionId, feed: &PartitionFeed) {
        if !self.is_replay {
            self.attach(
                partition,
                &feed.positions().map(|(range, at)| (range, [(partition, at.clone())].into())).collect(),
            );
        }
    }

    pub(super) fn next(&self, held: &mut HeldFrames) -> Option<(Frame, Arc<RangeSet>)> {
        let mut feed = (!held.is_empty()).then(|| self.feed.lock())?;
        let next = if self.is_replay { held.pop_following(&feed) } else { held.pop(&mut feed, clock::wall()) };
        if next.is_none() {
            let reader = std::thread::current();
            let mut waiting = self.waiting.lock();
            waiting.retain(|other| other.id() != reader.id());
            waiting.push(reader);
        }
        next
    }

    /// Call it after the last of the frames that could be dispatched.
    pub(super) fn wake_sinks(&self) {
        if self.feed.lock().is_holding() {
            self.backlog.notify_one();
        }
    }

    /// Call it after each tick of the sinks.
    pub(crate) fn wake_readers(&self) {
        self.waiting.lock().drain(..).for_each(|reader| reader.unpark());
    }

    pub(super) fn on_dispatched(&self, history: &ActivationHistory, frame: &Frame, ranges: Arc<RangeSet>) {
        if !self.is_replay {
            let chunk = TriggerChunk::new(history, frame.partition, &frame.chunk, Some(ranges));
            self.feed.lock().push(chunk);
        }
    }
}
