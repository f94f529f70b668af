//! The event history: accepted events as Parquet files in the object store, because windows and training sets need
//! events for longer than a topic retains them.
//!
//! [`HistoryWriter`] reads the log a second time, behind ingest, and writes the files; [`featuregrid_archive`] or
//! any Parquet tool reads them. Files are written atomically, and each event is in exactly one.
//!
//! Parts: [`HistoryFileBuilder`] builds one file, and `EventEncoder` encodes its columns.
//! [`HistoryChain`] keeps the files of a partition contiguous. `coverage` records how far they are complete.
//! `backlog` records what the topics had before the first start.
//! `handover` decides what is written early because a node has started.

mod backlog;
mod chain;
mod coverage;
mod file_builder;
mod handover;
mod writer;
mod encoder;
mod raw_columns;
#[cfg(test)]
mod tests;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::LogError;
use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::ids::{Offset, PartitionId};
use parquet::errors::ParquetError;
use thiserror::Error;

pub(crate) use self::backlog::record_backlog;
pub use self::chain::HistoryChain;
pub use self::file_builder::{EncodedHistoryFile, HistoryFileBuilder};
pub use self::writer::{HistoryContext, HistorySettings, HistoryStats, HistoryWriter};

/// A failure to read or write a history file. Existing files are unchanged.
#[derive(Debug, Error)]
pub enum EventHistoryError {
    /// A schema that a record refers to cannot be loaded.
    #[error("{0}")]
    Schema(String),
    #[error("{0} does not belong to a source of the active definitions")]
    NoSource(PartitionId),
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log has more records but delivers none.
    #[error("partition {} of `{topic}`: no records for {seconds} s after offset {next}, although the log has more", partition.number())]
    LogStalled {
        topic: String,
        partition: PartitionId,
        /// The next offset to read.
        next: Offset,
        seconds: u64,
    },
    /// The log starts after the end of the history, and no snapshot has the maximum event time there yet, which the
    /// lateness check needs.
    #[error(
        "partition {} of `{topic}`: the event history needs offset {wanted}, but the log begins at {earliest}; it continues from the next snapshot",
        partition.number()
    )]
    LogTruncated {
        topic: String,
        partition: PartitionId,
        /// The offset at which the history has to continue.
        wanted: Offset,
        /// The first offset that the log retains.
        earliest: Offset,
    },
    /// The outcome of a store request is unknown; a retry resolves it.
    #[error("{0} is not responding; trying again")]
    UnknownOutcome(String),
    /// An object is truncated or is not a history file.
    #[error("{0} in {1} is damaged: {2}; restore it from a copy of the object store")]
    Damaged(String, String, String),
    /// The bookmark, which points at the end of a partition's files, cannot be encoded.
    #[error(transparent)]
    Bookmark(CodecError),
    /// The start of a partition cannot be recorded, or a merged file cannot be read.
    #[error(transparent)]
    Store(#[from] ClassifiedError),
    #[error("cannot encode events as Parquet: {0}")]
    Parquet(#[from] ParquetError),
}
