//! The replication feed, which distributes decoded rows among nodes (`docs/internals/protocols.md`, section A).
//!
//! One node, the *log reader*, decodes a partition and sends the rows to the nodes with replicas, the *receivers*. A
//! receiver subscribes for a set of key ranges, under a unique id called a *generation*. A *frame* holds all rows of an
//! interval of offsets for that set.
//!
//! ```text
//!   log reader's node                                  receiver's node
//!   log -> decoder -> sender  ------- frames ------->  receiver -> shards
//!                             <- subscriptions, acks -
//! ```
//!
//! Invariant: a range whose next offset is `v` holds exactly the rows of the log from its start up to `v`. To enforce
//! this, the receiver applies a frame to a range only if the frame:
//!
//! - carries the generation under which the range is subscribed,
//! - begins at `v`,
//! - agrees with the range on the maximum event time before `v`, and
//! - was decoded under the definitions in force.
//!
//! Message loss, duplication, reordering, restarts and zombie processes therefore cause delay, but never lose a row.
//!
//! `now` is the node's monotonic clock; only differences matter. Effects are pushed to `out` and must be executed in
//! order. The [`FeedSender`] does not depend on range ownership.
//!
//! The server and the simulator drive one [`PartitionFeed`] per partition. A feed consists of a [`PartitionDecoder`], a
//! [`sender`], a [`receiver`] and the [`reader_selection`]. The feeds of a thread share a [`FeedOutbox`]. The
//! [`ActivationBarrier`] pauses all feeds while the cluster agrees on the offsets at which new definitions take effect.

pub mod reader_selection;
mod barrier;
mod outbox;
mod partition;
mod partition_decoder;
mod statistics;
mod coverage;
mod cursor;
mod generation;
pub mod halt;
pub mod messages;
pub mod receiver;
mod ring;
pub mod sender;
mod start;
mod throttle;

pub use barrier::{ActivationBarrier, BarrierSlot};
pub use coverage::HashCoverage;
pub use cursor::{LogChange, PartitionCursor};
pub use halt::HaltReason;
pub use messages::{
    FeedMessage, FrameAck, FrameNack, NackReason, SubscribeRequest, SubscriptionAccepted, SubscriptionRefusalReason,
    SubscriptionRefused, ToReader, ToReceiver, UnsubscribeRequest,
};
pub use outbox::{FeedBundle, FeedOutbox};
pub use partition::{FeedAction, PartitionFeed};
pub use partition_decoder::PartitionDecoder;
pub use reader_selection::ReaderSelection;
pub use receiver::{ControlIndexLookup, DropReason, FeedReceiver, FrameVerdict};
pub use sender::{FeedSender, ReplayId};
pub use statistics::FeedStatistics;

#[cfg(test)]
mod tests;
