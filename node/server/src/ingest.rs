//! The code that consumes the event log, and the `embedded` log that replaces Kafka on a single node.
//!
//! `reader` supervises a `worker` thread, which runs one feed per partition and each `replay` that they request.
//! `barrier` stops the workers for a definitions change, `watch` monitors topics and their `transactions`, and
//! `dead_letters` stores rejected records. `start_offsets`, `topics` and `log_ends` keep facts about the log in the
//! object store. Sinks get rows through `sink_gate`. The `combined` log has the topics and the
//! `segment_logs`, whose records `segments` delivers.
//!
//! An error that does not halt its partition is retried (`retrying_consumer`). `waits` holds the reasons for which a
//! partition is not fetched.

pub mod barrier;
pub mod start_offsets;
pub mod combined;
mod segments;
pub mod segment_logs;
pub mod dead_letters;
pub mod embedded;
mod rejection;
pub mod log_ends;
pub mod log_start;
pub mod reader;
pub(crate) mod replay;
pub mod sink_gate;
pub(crate) mod retrying_consumer;
pub(crate) mod pause;
mod schema_wait;
pub mod context;
pub mod topics;
mod transactions;
mod waits;
pub mod watch;
pub mod worker;
