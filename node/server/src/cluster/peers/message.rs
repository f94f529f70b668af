//! What nodes say to each other over their streams, in the one codec. Any of it may be lost, doubled or late.

use featuregrid_actors::feed::Between;
use featuregrid_actors::ownership::Message;
use featuregrid_actors::ownership::placement::Intent;
use featuregrid_protocol::codec::Stored;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use serde::{Deserialize, Serialize};

/// What a node is and has, repeated all the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notice {
    pub(super) from: Incarnation,
    pub(super) name: String,
    pub(super) zone: String,
    pub(super) weight: u32,
    pub(super) intent: Intent,
    /// Whether it answers reads, and under which definitions and address.
    pub(super) serves: bool,
    pub(super) index: ControlIndex,
    pub(super) address: String,
    pub(super) owned: Vec<(RangeId, Epoch)>,
    /// Up to where all that it owns is durable.
    pub(super) durable: OffsetVector,
    /// Ranges that it answers for.
    pub(super) held: RangeSet,
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Word {
    /// See [`Notice`].
    Notice(Notice),
    /// Protocols B and C, for one life.
    Steward { to: Incarnation, message: Message },
    /// An operator wants this of the node.
    Intend(Intent),
    /// Somebody waits until everything is durable.
    Hurry,
    /// An operator wants a range of the node to be there.
    Give { range: RangeId, to: Incarnation },
    /// Protocol A.
    Feed(Between),
}

/// And who says it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Said {
    pub(super) from: Incarnation,
    pub(super) word: Word,
}

impl Stored for Said {
    const KIND: u16 = 32;
    const VERSION: u16 = 1;
    const NAME: &'static str = "peer message";
}
