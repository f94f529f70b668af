//! The sending side of a partition's feed: subscriptions and their cursors. Rows are filtered by the subscribed set
//! only, never by placement (trace A6).
//!
//! The ring buffer holds the rows of all ranges, so it can also serve new or changed sets.
//!
//! A subscription is *live* while its cursor is in the ring buffer, and *ahead* while it is past the head. Otherwise a
//! *replay* reads the log again from the subscriber's position, which reproduces lateness, maximum event time and
//! counters. A replay ends at a chunk boundary of the ring buffer, where the subscription becomes live without gap or
//! overlap.
//!
//! Nothing blocks: a subscriber without credit gets no rows, and needs a replay once its cursor has left the buffer.
//!
//! Parts: `subscription`, `messages`, `live`, `replay`, `switch` (activations and leader changes), `tick` and `effect`.

mod effect;
mod live;
mod messages;
mod replay;
mod subscription;
mod switch;
mod tick;

use std::collections::BTreeMap;

pub use effect::{ReplayId, SenderEffect};
use featuregrid_protocol::ids::{ControlIndex, Generation, Incarnation, LeaderEpoch, Offset, PartitionId, TopicId};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::position::PartitionPosition;
use subscription::FeedSubscription;

use super::halt::HaltReason;
use super::ring::ChunkRing;
use super::start::start_of;

/// Identifies the log that a sender reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedOrigin {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The leader the log is read from.
    pub leader: LeaderEpoch,
}

/// Monotonic counters of a sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SenderStatistics {
    /// Frames that cover at least one offset.
    pub frames: u64,
    /// Empty frames.
    pub idle_frames: u64,
    /// Replays opened.
    pub replays: u64,
    /// Live subscriptions that fell out of the ring buffer for lack of credit.
    pub fell_behind: u64,
    /// Nacks that moved a cursor.
    pub nacks: u64,
    /// Times the live decoder was rewound.
    pub rereads: u64,
    /// Subscriptions removed after a timeout.
    pub expired: u64,
    /// Subscriptions refused.
    pub refused: u64,
}

/// The feed of one source partition, on its reader's node.
#[derive(Clone, Debug)]
pub struct FeedSender {
    me: Incarnation,
    origin: FeedOrigin,
    ring: ChunkRing,
    subscriptions: BTreeMap<Generation, FeedSubscription>,
    replays: BTreeMap<ReplayId, Generation>,
    replay_last: u64,
    /// The latest known active entry and its activation offset in this partition.
    active: (ControlIndex, Offset),
    hold: Option<Offset>,
    /// Chunks were refused: the log must be read again from the head.
    refused_chunks: bool,
    halted: Option<HaltReason>,
    statistics: SenderStatistics,
    #[cfg(feature = "plants")]
    stale_map: BTreeMap<featuregrid_protocol::ids::NodeId, super::coverage::HashCoverage>,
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
            hold: None,
            refused_chunks: false,
            halted: None,
            statistics: SenderStatistics::default(),
            #[cfg(feature = "plants")]
            stale_map: BTreeMap::new(),
        }
    }

    /// Where the next chunk must begin; the host's decoder starts here.
    #[must_use]
    pub fn head(&self) -> &PartitionPosition {
        self.ring.head()
    }

    /// The offset to report during a hold: the next offset after all decoded, and hence all sent, records.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        let next = self.ring.head().next;
        if mutations::enabled(Mutation::B2ReportsLargest) { next.saturating_sub(1) } else { next }
    }

    #[must_use]
    pub fn halted(&self) -> Option<&HaltReason> {
        self.halted.as_ref()
    }

    #[must_use]
    pub fn origin(&self) -> &FeedOrigin {
        &self.origin
    }

    #[must_use]
    pub fn subscriptions(&self) -> usize {
        self.subscriptions.len()
    }

    #[must_use]
    pub fn ring_chunks(&self) -> usize {
        self.ring.len()
    }

    #[must_use]
    pub fn statistics(&self) -> &SenderStatistics {
        &self.statistics
    }

    /// Sets the outdated placement that the mutation of trace A6 filters by.
    #[cfg(feature = "plants")]
    pub fn set_stale_map(
        &mut self,
        owned: &BTreeMap<featuregrid_protocol::ids::NodeId, featuregrid_protocol::range::RangeSet>,
    ) {
        self.stale_map =
            owned.iter().map(|(node, set)| (*node, super::coverage::HashCoverage::of(set.iter()))).collect();
    }

    fn halt(&mut self, reason: HaltReason, out: &mut Vec<SenderEffect>) {
        for id in std::mem::take(&mut self.replays).into_keys() {
            out.push(SenderEffect::CloseReplay { id });
        }
        self.halted = Some(reason.clone());
        out.push(SenderEffect::Halt(reason));
    }
}

#[cfg(test)]
mod tests;
