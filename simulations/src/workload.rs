//! Seeded record generators for demos, tests and benchmarks, each of which counts the expected outcomes of its records.
//!
//! [`w1`], [`clicks`] and [`sensors`] are the workloads; `even`, `text` and [`zipf`] are their helpers.
//! [`transcode`] converts their JSON to binary formats.

pub mod clicks;
mod even;
pub mod sensors;
mod text;
pub mod transcode;
pub mod w1;
pub mod zipf;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::time::Timestamp;

pub use self::even::EvenParameters;

/// A record to append to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedRecord {
    /// The partition its key lands in.
    pub partition: PartitionId,
    pub key: Vec<u8>,
    /// CreateTime.
    pub log_timestamp: Timestamp,
    /// `None` is a tombstone.
    pub payload: Option<Vec<u8>>,
}

/// Expected outcomes of the records generated so far, known by construction and not by decoding them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpectedCounts {
    pub records: u64,
    /// Dated too far behind the partition's maximum event time.
    pub late: u64,
    /// Malformed in one way or another.
    pub dead_lettered: u64,
    /// Null payloads.
    pub tombstones: u64,
    /// Matched by no view.
    pub unmatched: u64,
    pub routed: u64,
    /// Malformed records that only a view detects; also counted as dead letters.
    pub rejected: u64,
}

/// Records in the order they are appended.
pub trait RecordGenerator: Iterator<Item = GeneratedRecord> + Send {
    /// Expected outcomes of the records generated so far.
    fn expected(&self) -> ExpectedCounts;
}
