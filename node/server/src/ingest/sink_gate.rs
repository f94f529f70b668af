//! Connects the log readers to the sinks: holds back *frames* (batches of decoded rows) during a backlog, and passes on
//! the rows that trigger sinks.
//!
//! A sink evaluates features at the time of each event, which is possible only while the state is not too far ahead of
//! that time. Frames therefore wait until the sinks have evaluated the earlier events (`docs/internals/protocols.md`,
//! section S, rule R4).
//!
//! If the events of a backlog are far apart in time, the reader and the sinks take turns for each event. Each side
//! therefore wakes the other, so that no turn waits for a timer.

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
    /// The state that readers and sinks share, which decides whether a frame may be applied.
    pub(crate) feed: Arc<Mutex<SinkFeed>>,
    /// Notified when frames were dispatched, and the next ones wait for their evaluation.
    pub(crate) backlog: Arc<Notify>,
    /// The readers whose frames wait.
    waiting: Arc<Mutex<Vec<Thread>>>,
    /// Whether this gate was created by `for_replay`.
    is_replay: bool,
}

impl SinkGate {
    /// Returns a gate for a reader whose rows trigger no sinks, such as the reader that catches up a new replica.
    #[must_use]
    pub fn for_replay(&self) -> Self {
        Self { is_replay: true, ..self.clone() }
    }

    pub(super) fn attach(&self, partition: PartitionId, positions: &RangePositions) {
        self.feed.lock().attach(partition, positions);
    }

    /// Registers the positions that the ranges have reached in `partition_feed`. Must be called when a source gets its
    /// first sink, because its frames have bypassed the gate until then.
    pub(super) fn catch_up(&self, partition: PartitionId, partition_feed: &PartitionFeed) {
        if !self.is_replay {
            self.attach(
                partition,
                &partition_feed.positions().map(|(range, at)| (range, [(partition, at.clone())].into())).collect(),
            );
        }
    }

    /// Takes the next held frame if it may be applied. If it must wait, registers the calling thread to be woken.
    pub(super) fn next(&self, held: &mut HeldFrames) -> Option<(Frame, Arc<RangeSet>)> {
        if held.is_empty() {
            return None;
        }

        let mut feed = self.feed.lock();
        // The frames of a replay trigger no sinks. `pop_following` waits for the sinks' progress without changing it.
        let next = if self.is_replay { held.pop_following(&feed) } else { held.pop(&mut feed, clock::wall()) };
        if next.is_none() {
            let reader = std::thread::current();
            let mut waiting = self.waiting.lock();
            waiting.retain(|other| other.id() != reader.id());
            waiting.push(reader);
        }
        next
    }

    /// Wakes the sinks if frames wait for them. Must be called after the last frame that could be dispatched.
    pub(super) fn wake_sinks(&self) {
        if self.feed.lock().is_holding() {
            self.backlog.notify_one();
        }
    }

    /// Wakes the readers whose frames wait. Must be called after each tick of the sinks.
    pub(crate) fn wake_readers(&self) {
        for reader in self.waiting.lock().drain(..) {
            reader.unpark();
        }
    }

    pub(super) fn on_dispatched(&self, history: &ActivationHistory, frame: &Frame, ranges: Arc<RangeSet>) {
        if !self.is_replay {
            let chunk = TriggerChunk::new(history, frame.partition, &frame.chunk, Some(ranges));
            self.feed.lock().push(chunk);
        }
    }
}
