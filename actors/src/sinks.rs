//! Sinks send records of features to external destinations. This module decides which records to send, and tracks how
//! far each range has sent them (docs/internals/protocols.md, S).
//!
//! ```text
//! frames --> feed --> cursors --> evaluator --> predictor --> outbox --> destination
//! log ------------------^                                       |-----> dead_letters
//!                       '------------------ position_store <----'
//! ```
//!
//! A *frame* is a batch of decoded rows, and a *trigger row* represents an event that a sink must evaluate. A record is
//! evaluated after its event was applied, like a read at the time of the event. The same code therefore handles new
//! trigger rows and those that are read from the log again, and shards never wait for a sink.
//!
//! The state can be read only a limited time into the past. So during a backlog, `pacing` delays the frames that would
//! advance the state too far beyond the pending events.
//!
//! [`SinkEngine`] has a `runner` per sink, and returns each `command` for the caller to perform.

mod command;
mod dead_letters;
pub mod encode;
mod engine;
mod evaluator;
mod feed;
mod outbox;
mod pacing;
mod position_store;
mod predictor;
mod retry;
mod runner;
mod served_call;
mod status;

pub use self::command::{
    DeliveryOutcome, RangeGrant, SinkBatch, SinkCommand, SinkError, SinkReply, SinkTicket, SinkTransaction,
};
pub use self::dead_letters::is_erased_dead_letter;
pub use self::engine::{SinkEngine, SinkEnvironment};
pub use self::evaluator::{
    CallKind, DecisionCall, RangeEvaluation, RangeTask, SinkEvaluator, TriggerOutcome, including_time,
};
pub use self::feed::{SinkFeed, SourcePartition, TriggerChunk};
pub use self::pacing::HeldFrames;
pub use self::served_call::ServedCall;
pub use self::status::{SinkCounts, SinkStatus};
