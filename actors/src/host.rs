//! Runs shards as ractor actors. This is the only module of the crate that uses an async runtime. The submodules are
//! the actor (`shard`), its `handle` and `mailbox`, its `message` types, the memory `meter` for replies and the
//! `supervisor`.
//!
//! ```text
//!   reader thread --(permit, batch)--> [shard actor] <--(permit, read)-- a request
//!                                           |  supervised
//!                                      [supervisor] --restarted--> the feed resubscribes from the shard's offsets
//! ```
//!
//! ractor mailboxes are unbounded, so senders first acquire a permit: at most [`SHARD_ROW_BATCHES_MAX`] row batches and
//! [`SHARD_READ_BATCHES_MAX`] read batches are in flight per shard.
//!
//! [`SHARD_ROW_BATCHES_MAX`]: featuregrid_protocol::limits::SHARD_ROW_BATCHES_MAX
//! [`SHARD_READ_BATCHES_MAX`]: featuregrid_protocol::limits::SHARD_READ_BATCHES_MAX

mod mailbox;
mod meter;
mod read;
pub mod message;
pub mod handle;
pub mod shard;
pub mod supervisor;

pub use handle::{ShardHandle, ShardStopped};
pub use message::{
    EntityLookup, OwnedPage, RangeActivity, RangePages, ShardRead, ShardReadItem, ShardReadOutcome, ShardReadReply,
    ShardStatus,
};
pub use meter::{AnswerCharge, AnswerMeter};
pub use shard::{ApplyHook, ShardActor, ShardArguments, SliceHook};
pub use supervisor::{ActorSupervisor, SupervisedChild};
