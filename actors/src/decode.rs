//! Decodes log records into rows.
//!
//! ```text
//! record --parse--> fields --check time--> late? dead letter? --project--> rows of every view --cut--> chunk
//! ```
//!
//! An [`Interpreter`] processes one partition in offset order. Live reads and replays produce the same rows, because
//! they depend only on the plan and the starting [`PartitionPosition`](featuregrid_protocol::position). [`JsonDecoder`]
//! parses payloads, `typed` converts fields, `project` builds rows, a [`Chunk`] collects them, and [`Ends`] bounds
//! staleness.

mod chunk;
mod json;
mod ends;
mod interpreter;
mod project;
mod typed;

pub use chunk::Chunk;
pub use ends::{Ends, Look};
pub use interpreter::{DeadReason, Fields, Interpreter, Outcome, Record};
pub use json::{Field, JsonDecoder};
pub use typed::instant;
