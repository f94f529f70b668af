//! Messages on the streams between nodes. Any of them may be lost, duplicated or delayed.
//!
//! The lettered protocols are described in docs/internals/protocols.md. A message marked with a *format level* is sent
//! only after the cluster has been upgraded to that level.

use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::ownership::OwnershipMessage;
use featuregrid_actors::ownership::placement::{HeartbeatChange, MemberIntent};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::sinks::SinkStatus;
use featuregrid_base::error::ClassifiedError;
use featuregrid_erasure::ErasureFindings;
use featuregrid_object_store::causes::CauseUsage;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::codec::{FingerprintList, StoredRecord, known_fingerprints};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation};
use featuregrid_protocol::position::{OffsetVector, RecordFingerprint};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A node's description and ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    pub(super) from: Incarnation,
    pub(super) name: String,
    pub(super) zone: String,
    pub(super) weight: u32,
    pub(super) intent: MemberIntent,
    /// Whether the node serves reads.
    pub(super) serves: bool,
    /// The version of the node's active definitions.
    pub(super) index: ControlIndex,
    /// The address for clients.
    pub(super) address: String,
    /// The ranges that the node owns, each with its epoch, which rises with each new owner.
    pub(super) owned: Vec<(RangeId, Epoch)>,
    /// The offsets up to which all of the node's owned ranges are snapshotted.
    pub(super) durable: OffsetVector,
    /// The ranges for which the node serves reads.
    pub(super) held: RangeSet,
}

impl Heartbeat {
    /// Classifies the difference from an earlier heartbeat: none, only the durable offsets, or anything else.
    pub(super) fn change_since(&self, earlier: &Self) -> HeartbeatChange {
        if self == earlier {
            return HeartbeatChange::None;
        }
        let with_earlier_offsets = Self { durable: earlier.durable.clone(), ..self.clone() };
        if with_earlier_offsets == *earlier { HeartbeatChange::Offsets } else { HeartbeatChange::Role }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PeerMessage {
    Heartbeat(Heartbeat),
    /// A message about definitions activation or range ownership (protocols B and C), addressed to one incarnation.
    Ownership {
        to: Incarnation,
        message: OwnershipMessage,
    },
    /// An operator sets the node's intent: whether it stays in the cluster.
    SetIntent(MemberIntent),
    /// Requests an immediate snapshot of all owned ranges.
    SnapshotNow,
    /// An operator requests the transfer of a range.
    Transfer {
        range: RangeId,
        to: Incarnation,
    },
    /// A message of the replication feed, which carries decoded rows (protocol A).
    Feed(FeedMessage),
    /// The time of a node whose clock agrees with that of the object store. Format level 3.
    VerifiedTime(Timestamp),
    /// Several messages of protocol A. Format level 4.
    FeedBundle(Vec<FeedMessage>),
    /// The sender has written a segment. Format level 5.
    Segment(SegmentNotice),
    /// Format level 5.
    Costs(CostReport),
}

/// What a node contributes to the costs that `featuregrid status` shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CostReport {
    pub requests: CauseUsage,
    /// The estimated number of history files if the sender is the coordinator and recommends compaction, or else 0.
    pub history_files: u64,
}

/// A message with its sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) from: Incarnation,
    pub(super) message: PeerMessage,
}

impl StoredRecord for Envelope {
    const KIND: u16 = 32;
    const VERSION: u16 = 2;
    const NAME: &'static str = "peer message";

    /// Version 2 differs from version 1 by a trailing list of *fingerprints*, which identify log records. The codec
    /// writes `VERSION` if `fingerprints` returns a list. Otherwise it writes this version, which older releases can
    /// read.
    fn version(&self) -> u16 {
        1
    }

    fn fingerprints(&self) -> Option<FingerprintList> {
        match &self.message {
            PeerMessage::Feed(message) => known_fingerprints(message.fingerprints()),
            PeerMessage::FeedBundle(all) => known_fingerprints(all.iter().flat_map(FeedMessage::fingerprints)),
            _ => None,
        }
    }

    fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        match &mut self.message {
            PeerMessage::Feed(message) => message.fingerprint_slots(),
            PeerMessage::FeedBundle(all) => all.iter_mut().flat_map(FeedMessage::fingerprint_slots).collect(),
            _ => Vec::new(),
        }
    }
}

/// The reply to `Peer.Level`: the newest format level that a node supports. The reply names the process, because the
/// node may restart with another release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportedLevel {
    pub incarnation: Incarnation,
    pub newest: FormatLevel,
}

impl StoredRecord for SupportedLevel {
    const KIND: u16 = 35;
    const VERSION: u16 = 1;
    const NAME: &'static str = "format level of a node";
}

/// The reply to `Peer.Snapshots`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotSizes(pub(super) Vec<(RangeId, u64)>);

impl StoredRecord for SnapshotSizes {
    const KIND: u16 = 49;
    const VERSION: u16 = 1;
    const NAME: &'static str = "sizes of snapshots";
}

/// The request of `Peer.Lease`: the holder of the lease.
#[derive(Serialize, Deserialize)]
pub(super) struct LeaseQuery(pub(super) Incarnation);

impl StoredRecord for LeaseQuery {
    const KIND: u16 = 84;
    const VERSION: u16 = 1;
    const NAME: &'static str = "query for a lease";
}

/// The bytes of a lease object, or `None` if the store lacks it. The reply to `Peer.Lease`.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseBytes(Option<Vec<u8>>);

impl StoredRecord for LeaseBytes {
    const KIND: u16 = 85;
    const VERSION: u16 = 1;
    const NAME: &'static str = "bytes of a lease";
}

impl LeaseBytes {
    pub(crate) async fn read(store: &dyn ObjectStore, holder: Incarnation) -> Result<Self, ClassifiedError> {
        let lease = try_get(store, &ObjectKey::Lease(holder), None).await?;
        Ok(Self(lease.map(|object| object.bytes.to_vec())))
    }
}

/// The request of `Peer.Search`.
#[derive(Serialize, Deserialize)]
pub(super) struct SearchedKeys(pub(super) Vec<ErasureKey>);

impl StoredRecord for SearchedKeys {
    const KIND: u16 = 82;
    const VERSION: u16 = 1;
    const NAME: &'static str = "search for keys";
}

/// The reply to `Peer.Search`.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeFindings(pub(super) ErasureFindings);

impl StoredRecord for NodeFindings {
    const KIND: u16 = 83;
    const VERSION: u16 = 1;
    const NAME: &'static str = "result of a search for keys";
}

/// The request of `Peer.Sinks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkQuery {
    /// The name of a sink that is to send all its entities again.
    pub resend: Option<String>,
}

impl StoredRecord for SinkQuery {
    const KIND: u16 = 42;
    const VERSION: u16 = 1;
    const NAME: &'static str = "request for sinks";
}

/// The reply to `Peer.Sinks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SinkStatuses(pub(super) Vec<SinkStatus>);

impl StoredRecord for SinkStatuses {
    const KIND: u16 = 43;
    const VERSION: u16 = 1;
    const NAME: &'static str = "state of sinks";
}
