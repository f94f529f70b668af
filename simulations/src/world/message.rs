//! Messages between simulated nodes: the product's own, and substitutes for gossip and the read path.

use std::sync::Arc;

use featuregrid_actors::feed::messages::{FeedMessage, ToReader, ToReceiver};
use featuregrid_actors::ownership;
use serde::Serialize;

use featuregrid_actors::shard::ViewReading;
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};

use crate::environment::net::MessageClass;

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most messages are of the feed")]
pub enum SimMessage {
    /// Protocols B and C, addressed to one incarnation.
    Ownership { from: Incarnation, to: Incarnation, message: ownership::OwnershipMessage },
    /// Protocol A.
    Feed(FeedMessage),
    /// The substitute for gossip, with a heartbeat if one is due.
    Alive { from: Incarnation, heartbeat: Option<Arc<SimHeartbeat>> },
    /// A forwarded read.
    Read(SimRead),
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
            Self::Feed(message) => match message {
                FeedMessage::ToReader(ToReader::Subscribe(_) | ToReader::Unsubscribe(_)) => MessageClass::Subscribe,
                FeedMessage::ToReader(ToReader::Nack(_) | ToReader::Ack(_)) => MessageClass::Receipt,
                FeedMessage::ToReceiver { message: ToReceiver::Frame(_), .. } => MessageClass::Frame,
                FeedMessage::ToReceiver { .. } => MessageClass::Subscribed,
            },
            Self::Alive { .. } => MessageClass::Heartbeat,
            Self::Read(_) => MessageClass::Read,
        }
    }
}

/// What a node tells others about its ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SimHeartbeat {
    pub owned: Vec<(RangeId, Epoch)>,
    pub held: RangeSet,
    pub serves: bool,
}

#[derive(Clone, Debug)]
pub struct SimRead {
    pub id: u64,
    pub view: String,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    pub range: RangeId,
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
