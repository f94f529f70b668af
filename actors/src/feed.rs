//! Protocol A: the replication feed, with its subscriptions, generations and frames.
//!
//! ```text
//!   log reader's node                                 receiver's node
//!   log -> chunk -> [sender: ring, subscriptions] --- Frame, Included --> [receiver: groups] -> Apply -> shards
//!                            <-- Subscribe, Unsubscribe, Nack, Ack ---
//! ```
//!
//! Invariant: the state of a range at next offset `v` holds exactly the rows of `[start, v)` of the log. The receiver
//! enforces it: a range advances only by a frame that carries the generation of its set, begins at `v`, has the same
//! preceding maximum event time, and was decoded under the index in force. Loss, duplication, reordering, restarts and
//! zombie processes cause delay but never lose a row.
//!
//! `now` is the node's monotonic clock; only differences matter. Effects are pushed to `out` and must be executed in
//! order. The [`FeedSender`] does not depend on range ownership.
//!
//! Parts: [`messages`], [`halt`], [`receiver`], [`sender`], and [`reader_selection`], which selects the log reader.

pub mod reader_selection;
mod coverage;
mod generation;
pub mod halt;
pub mod messages;
pub mod receiver;
mod ring;
pub mod sender;
mod start;
mod throttle;

pub use coverage::HashCoverage;
pub use halt::HaltReason;
pub use messages::{
    FeedMessage, FrameAck, FrameNack, NackReason, SubscribeRequest, SubscriptionAccepted, SubscriptionRefusalReason,
    SubscriptionRefused, ToReader, ToReceiver, UnsubscribeRequest,
};
pub use reader_selection::ReaderSelection;
pub use receiver::{ControlIndexLookup, CrossCheck, DropReason, FeedReceiver, FrameVerdict};
pub use sender::{FeedSender, ReplayId};
pub use start::start_of;

#[cfg(test)]
mod tests;
