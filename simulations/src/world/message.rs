//! Messages between simulated nodes: the product's own, and substitutes for gossip and the read path.

use featuregrid_actors::feed::CrossCheck;
use featuregrid_actors::feed::messages::{ToReader, ToReceiver};
use featuregrid_actors::ownership;
use featuregrid_actors::shard::ViewReading;
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::{Epoch, Incarnation, NodeId, Offset, PartitionId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;

use crate::environment::net::MessageClass;

#[derive(Clone, Debug)]
pub enum SimMessage {
    /// Protocols B and C, addressed to one incarnation.
    Ownership { from: Incarnation, to: Incarnation, message: ownership::OwnershipMessage },
    /// Protocol A, to the node's reader of the partition.
    ToReader(ToReader),
    /// Protocol A, addressed to one incarnation.
    ToReceiver { to: Incarnation, message: ToReceiver },
    /// Liveness signal and ownership hint.
    Heartbeat { from: Incarnation, owned: Vec<(RangeId, Epoch)> },
    /// A forwarded read.
    Read { from: NodeId, read: SimRead },
    /// The reply to a forwarded read.
    Answer { answer: SimReadReply },
    /// Asks a second reader to cross-check a position.
    AskSecondReader {
        from: NodeId,
        partition: PartitionId,
        /// The requester's position.
        at: PartitionPosition,
        /// For the trace only.
        frame_to: Offset,
    },
    /// The result of a cross-check.
    SecondReader { partition: PartitionId, cross_check: CrossCheck },
}

impl SimMessage {
    /// The class that network rules match on.
    #[must_use]
    pub fn class(&self) -> MessageClass {
        match self {
            Self::Ownership { message, .. } => match message {
                ownership::OwnershipMessage::PollControlLog { .. }
                | ownership::OwnershipMessage::Report { .. }
                | ownership::OwnershipMessage::ReportAt { .. } => MessageClass::Report,
                _ => MessageClass::Move,
            },
            Self::ToReader(ToReader::Subscribe(_) | ToReader::Unsubscribe(_)) => MessageClass::Subscribe,
            Self::ToReader(ToReader::Nack(_) | ToReader::Ack(_)) => MessageClass::Receipt,
            Self::ToReceiver { message: ToReceiver::Frame(_), .. } => MessageClass::Frame,
            Self::ToReceiver { .. } | Self::SecondReader { .. } | Self::AskSecondReader { .. } => {
                MessageClass::Subscribed
            }
            Self::Heartbeat { .. } => MessageClass::Heartbeat,
            Self::Read { .. } | Self::Answer { .. } => MessageClass::Read,
        }
    }
}

#[derive(Clone, Debug)]
pub struct SimRead {
    pub id: u64,
    pub view: String,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    pub as_of: ReferenceAsOf,
    /// The token that the state must cover.
    pub at_least: OffsetVector,
}

#[derive(Clone, Debug)]
pub struct SimReadReply {
    pub read: SimRead,
    pub node: Incarnation,
    /// The token of the state that was read.
    pub v: OffsetVector,
    pub reading: ViewReading,
}
