//! The I/O that a feed sender requests from its caller: messages to subscribers, and reads of the log. A *replay* is a
//! second read of the log, for a subscriber that is behind the sender's ring buffer.

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Incarnation, Offset};
use featuregrid_protocol::position::PartitionPosition;

use crate::feed::messages::{SubscriptionAccepted, SubscriptionRefused};

/// Identifies a replay within one sender. Never reused, so late chunks are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplayId(pub u64);

/// An action for the caller. Effects must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SenderEffect {
    /// Send `frame` to `to`. Frames to one subscriber should keep their order; nothing breaks if they do not.
    Send {
        to: Incarnation,
        frame: Frame,
    },
    /// Confirm a subscription.
    Included {
        to: Incarnation,
        answer: SubscriptionAccepted,
    },
    /// Refuse a subscription.
    Refused {
        to: Incarnation,
        answer: SubscriptionRefused,
    },
    /// Start a second [`RecordDecoder`](crate::decode::RecordDecoder) at `from`, switching plans at the known
    /// activations. Its last chunk must end exactly at `until`. Decode chunks only when they are pulled.
    OpenReplay {
        id: ReplayId,
        /// The subscriber's position.
        from: PartitionPosition,
        /// Where a chunk of the ring begins.
        until: Offset,
    },
    /// Decode one more chunk of a replay and hand it to
    /// [`FeedSender::on_replay_chunk`](super::FeedSender::on_replay_chunk).
    PullReplay {
        id: ReplayId,
    },
    CloseReplay {
        id: ReplayId,
    },
    /// Seek the live decoder to `from` and decode again under the definitions in force there. Discard chunks that were
    /// decoded but not yet passed to the sender.
    Reread {
        /// Equals [`FeedSender::head`](super::FeedSender::head).
        from: PartitionPosition,
    },
}
