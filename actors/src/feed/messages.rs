//! Messages between a *log reader*, which decodes a partition, and the *receivers* that subscribe to its rows. Any
//! message may be lost, duplicated, delayed or reordered.
//!
//! 1. A receiver subscribes to a set of key ranges. The id of the subscription is called its *generation*.
//! 2. The reader accepts or refuses. If the receiver is far behind, the log is read again for it (a *replay*).
//! 3. The reader sends *frames*. A frame has all rows of the ranges in an interval of offsets.
//! 4. The receiver acknowledges the frames, or sends a *nack* to get missed ones again.
//!
//! Both sides are identified by their *incarnation*, which is one run of a node's process.

use featuregrid_protocol::codec::FingerprintList;
use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::ids::{Generation, Incarnation, Offset, PartitionId};
use featuregrid_protocol::position::{PartitionPosition, RecordFingerprint};
use featuregrid_protocol::range::RangeSet;
use serde::{Deserialize, Serialize};

/// Requests all rows of a set of ranges from a position on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribeRequest {
    pub partition: PartitionId,
    pub subscriber: Incarnation,
    /// Identifies `set`; never reused.
    pub generation: Generation,
    pub set: RangeSet,
    /// The common position of the ranges; a replay starts from it.
    pub position: PartitionPosition,
}

/// Ends a subscription. If it is lost, the log reader only sends some unneeded frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsubscribeRequest {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// Requests a resend from the receiver's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameNack {
    pub partition: PartitionId,
    pub generation: Generation,
    pub position: PartitionPosition,
    pub reason: NackReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NackReason {
    /// A frame began after the receiver's position, or spanned it.
    Gap,
    /// Frames were dropped while the receiver could not apply them; now it can.
    Resume,
}

/// Acknowledges frames, which lets the reader send more. Cumulative, so the next one replaces a lost one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameAck {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The receiver's next offset.
    pub next: Offset,
}

/// Confirms a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionAccepted {
    pub partition: PartitionId,
    pub reader: Incarnation,
    pub generation: Generation,
    /// The first offset in the log reader's ring buffer; earlier offsets need a replay.
    pub included_from: Offset,
}

/// The log reader cannot serve a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionRefused {
    pub partition: PartitionId,
    pub generation: Generation,
    pub reason: SubscriptionRefusalReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionRefusalReason {
    /// The log begins after the subscriber's position.
    RetentionPassed {
        /// First offset the log still has.
        earliest: Offset,
    },
    /// The subscription limit is reached; retry later.
    TooMany,
}

/// A message from a receiver to a log reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToReader {
    Subscribe(SubscribeRequest),
    Unsubscribe(UnsubscribeRequest),
    Nack(FrameNack),
    Ack(FrameAck),
}

impl ToReader {
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        match self {
            Self::Subscribe(message) => message.partition,
            Self::Unsubscribe(message) => message.partition,
            Self::Nack(message) => message.partition,
            Self::Ack(message) => message.partition,
        }
    }
}

/// A message from a log reader to a receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all messages are frames")]
pub enum ToReceiver {
    Frame(Frame),
    Included(SubscriptionAccepted),
    Refused(SubscriptionRefused),
}

impl ToReceiver {
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        match self {
            Self::Frame(frame) => frame.partition,
            Self::Included(message) => message.partition,
            Self::Refused(message) => message.partition,
        }
    }
}

/// A feed message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedMessage {
    ToReader(ToReader),
    ToReceiver { to: Incarnation, message: ToReceiver },
}

impl FeedMessage {
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        match self {
            Self::ToReader(message) => message.partition(),
            Self::ToReceiver { message, .. } => message.partition(),
        }
    }

    /// The decoded chunk, if this message is a frame.
    #[must_use]
    pub fn chunk(&self) -> Option<&DecodedChunk> {
        if let Self::ToReceiver { message: ToReceiver::Frame(frame), .. } = self { Some(&frame.chunk) } else { None }
    }

    /// The message's record fingerprints, which detect a log whose records were replaced. The message's own encoding
    /// omits them, so they are transmitted separately.
    #[must_use]
    pub fn fingerprints(&self) -> FingerprintList {
        match self {
            Self::ToReader(
                ToReader::Subscribe(SubscribeRequest { position, .. }) | ToReader::Nack(FrameNack { position, .. }),
            ) => vec![position.last],
            _ => self.chunk().map_or_else(Vec::new, |chunk| vec![chunk.last_before, chunk.last_after]),
        }
    }

    /// The fields into which received fingerprints are restored, in the order of `fingerprints`.
    pub fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        match self {
            Self::ToReader(
                ToReader::Subscribe(SubscribeRequest { position, .. }) | ToReader::Nack(FrameNack { position, .. }),
            ) => vec![&mut position.last],
            Self::ToReceiver { message: ToReceiver::Frame(Frame { chunk, .. }), .. } => {
                vec![&mut chunk.last_before, &mut chunk.last_after]
            }
            Self::ToReader(_) | Self::ToReceiver { .. } => Vec::new(),
        }
    }
}
