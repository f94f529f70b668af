//! The event history: accepted events as Parquet files in the object store, because a topic forgets sooner than windows and
//! training sets do.
//!
//! ```text
//! log --again, behind the readers--> passage (actors) --> sheet (columns) --> chain (files, each from where one ended)
//! ```
//! It is written by the [`Historian`] of a node and read by whoever opens a [`Library`], or by any tool that reads Parquet:
//! a file is there as a whole or not at all, and each event is in exactly one.

mod chain;
mod draft;
mod historian;
mod library;
mod sheet;
#[cfg(test)]
mod tests;

pub use self::chain::Chain;
pub use self::draft::{Draft, Written};
pub use self::historian::{Facts, Historian, Keeping, Surroundings};
pub use self::library::Library;

use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::ids::{Offset, PartitionId};
use parquet::errors::ParquetError;
use thiserror::Error;

use crate::ingest::LogError;

/// Why a file of the history was not written or not read. What was written before is as it was.
#[derive(Debug, Error)]
pub enum HistoryError {
    /// The definitions do not have its source.
    #[error("{0} does not belong to a source of the active definitions")]
    NoSource(PartitionId),
    /// The log.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log goes on without handing on what it holds.
    #[error("{partition} of `{topic}`: no records for {seconds} s after offset {next}, although the log has more")]
    Silent {
        /// The log's name.
        topic: String,
        /// Which partition.
        partition: PartitionId,
        /// The next offset to read.
        next: Offset,
        /// How long it was waited.
        seconds: u64,
    },
    /// The log begins later than the history ends, and no snapshot says yet what was late there.
    #[error(
        "{partition}: the event history needs offset {wanted}, but the log begins at {earliest}; it continues from the next snapshot"
    )]
    Forgotten {
        /// Which partition.
        partition: PartitionId,
        /// Where the history goes on.
        wanted: Offset,
        /// First offset that is still there.
        earliest: Offset,
    },
    /// Nothing is known of a request; asking again finds out.
    #[error("{0} does not answer; trying again")]
    Undecided(String),
    /// An object that is none of the history, or not whole.
    #[error("{0} in {1} is damaged: {2}; restore it from a copy of the object store")]
    Damaged(String, String, String),
    /// What is to be remembered does not encode.
    #[error(transparent)]
    Bookmark(CodecError),
    /// What is to be written does not encode.
    #[error("events do not become Parquet: {0}")]
    Parquet(#[from] ParquetError),
}
