//! The code that consumes the event log, and the `embedded` log that replaces Kafka on a single node.
//!
//! - `worker`: a thread that reads partitions and passes their rows to the shards. `reader` supervises it.
//! - `replay`: reads earlier records again, for key ranges that are behind.
//! - `barrier`: stops the workers while the definitions change.
//! - `watch` and `transactions`: monitor the topics and their open transactions.
//! - `dead_letters`: stores rejected records.
//! - `start_offsets`, `topics` and `log_ends`: record facts about the log in the object store.
//! - `sink_gate`: passes rows to the sinks.
//! - `segment_logs`: the logs of tables and derived sources, which are in the object store. `segments` reads them.
//! - `combined`: presents those logs and the topics as one log.
//! - `retrying_consumer`: retries the errors that do not halt a partition.
//! - `waits`: the reasons for which a partition is not fetched.

pub mod barrier;
pub mod start_offsets;
pub mod combined;
mod segments;
pub mod segment_logs;
pub mod dead_letters;
pub mod embedded;
pub mod faults;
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
