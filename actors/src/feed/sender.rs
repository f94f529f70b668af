//! The sending side of a partition's *feed*: one node decodes the partition, and sends the rows in batches (*frames*)
//! to the nodes that need them.
//!
//! A *subscription* asks for the rows of a set of key ranges, and is identified by its *generation*. Rows are filtered
//! by that set only, never by the sender's idea of which node holds a range (`docs/internals/protocols.md`, trace A6).
//!
//! The decoder delivers *chunks*, each with all rows of an interval of offsets. A ring buffer holds the most recent
//! chunks. A subscription's *cursor*, the position after its last frame, determines how it is served:
//!
//! - Inside the buffer, the subscription is *live*, and gets its frames from there.
//! - Past the newest chunk, the subscription is *ahead*, and waits for the decoder.
//! - Before the oldest chunk, a *replay* reads the log again from the cursor. The replay ends at a chunk boundary of
//!   the buffer, where the subscription becomes live without gap or overlap.
//!
//! The *credit* limits a subscription's unacknowledged frames. Nothing blocks: a subscriber without credit gets no
//! rows, and needs a replay once its cursor has left the buffer.
//!
//! Parts: `subscription`, `messages`, `live`, `replay`, `switch` (activations), `tick` and `effect`.

mod effect;
mod live;
mod messages;
mod replay;
mod subscription;
mod switch;
mod tick;

use std::collections::BTreeMap;

pub use effect::{ReplayId, SenderEffect};
use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::ids::{ControlIndex, Generation, Incarnation, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;
use subscription::FeedSubscription;

use super::coverage::HashCoverage;
use super::ring::ChunkRing;
use super::start::start_of;
use super::statistics::FeedStatistics;

/// Identifies the log that a sender reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedOrigin {
    pub topic: TopicId,
    pub partition: PartitionId,
}

impl FeedOrigin {
    fn frame(self, generation: Generation, chunk: DecodedChunk) -> Frame {
        Frame { topic: self.topic, partition: self.partition, generation, chunk }
    }
}

/// The feed of one source partition, on its reader's node.
#[derive(Clone, Debug)]
pub struct FeedSender {
    me: Incarnation,
    origin: FeedOrigin,
    ring: ChunkRing,
    subscriptions: BTreeMap<Generation, FeedSubscription>,
    replays: BTreeMap<ReplayId, Generation>,
    /// The id of the most recently opened replay.
    replay_last: u64,
    /// The latest known version of the definitions, and the offset from which it applies in this partition.
    active: (ControlIndex, Offset),
    statistics: FeedStatistics,
    /// Used only by a mutation (a deliberate bug for tests, trace A6).
    stale_map: BTreeMap<NodeId, HashCoverage>,
}

impl FeedSender {
    /// Creates a sender at position `start`, with `index` in force from `index_from` on.
    #[must_use]
    pub fn new(
        me: Incarnation,
        origin: FeedOrigin,
        start: &PartitionPosition,
        index: ControlIndex,
        index_from: Offset,
    ) -> Self {
        Self {
            me,
            origin,
            ring: ChunkRing::new(start_of(start)),
            subscriptions: BTreeMap::new(),
            replays: BTreeMap::new(),
            replay_last: 0,
            active: (index, index_from),
            statistics: FeedStatistics::default(),
            stale_map: BTreeMap::new(),
        }
    }

    /// Where the next chunk must begin; the host's decoder starts here.
    #[must_use]
    pub fn head(&self) -> &PartitionPosition {
        self.ring.head()
    }

    #[must_use]
    pub fn subscriptions(&self) -> usize {
        self.subscriptions.len()
    }

    /// Whether other nodes get their rows from here.
    #[must_use]
    pub fn feeds_others(&self) -> bool {
        self.subscriptions.values().any(|subscription| subscription.subscriber != self.me)
    }

    #[must_use]
    pub fn ring_chunks(&self) -> usize {
        self.ring.len()
    }

    /// Bounds the rows in the ring buffer from the next chunk on, and returns their present size.
    pub fn limit_ring(&mut self, bytes_max: usize) -> usize {
        self.ring.bytes_max = bytes_max;
        self.ring.bytes
    }

    /// The counts since the last call.
    pub fn take_statistics(&mut self) -> FeedStatistics {
        std::mem::take(&mut self.statistics)
    }

    /// Sets the outdated placement that the mutation of trace A6 filters by.
    pub fn set_stale_map(&mut self, owned: &BTreeMap<NodeId, RangeSet>) {
        self.stale_map = owned.iter().map(|(node, set)| (*node, HashCoverage::of(set.iter()))).collect();
    }
}

#[cfg(test)]
mod tests;
