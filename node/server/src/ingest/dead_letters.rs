//! Dead letters: late or unusable records, with the reason. `file` and `topic` store them, and `writer` batches the
//! writes. `erasure` leaves out those of erased keys, and `replays` records which were replayed.

pub(crate) mod counted;
mod entry;
pub(crate) mod erasure;
pub mod file;
pub mod topic;
pub mod writer;

use std::borrow::Cow;

use featuregrid_actors::decode::{DeadReason, RawRecord, RecordHeaders};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LogError, NewRecord, RecordHeader};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

/// Dead letters cannot be written or read. The records are still in the log; their partitions must not advance past
/// them.
#[derive(Debug, Error)]
pub enum DeadLetterError {
    #[error("dead letters in {path}: {error}; check disk space and permissions")]
    File { path: String, error: redb::Error },
    #[error(
        "{path} is damaged ({error}); restore it from a backup, or delete it: that loses its dead letters and their replay status, but does not change any feature"
    )]
    Damaged { path: String, error: redb::Error },
    #[error("dead letters: {0}")]
    Topic(#[from] LogError),
    #[error("cannot tell whether a dead letter has been erased: {0}")]
    Schema(ClassifiedError),
    #[error("cannot tell or record which dead letters were replayed: {0}")]
    Marks(ClassifiedError),
}

impl From<DeadLetterError> for ClassifiedError {
    fn from(error: DeadLetterError) -> Self {
        match error {
            DeadLetterError::File { .. } => Self::unavailable(error),
            DeadLetterError::Damaged { .. } => Self::damaged(error),
            DeadLetterError::Schema(ref cause) | DeadLetterError::Marks(ref cause) => {
                cause.clone().map_message(|_| error.to_string())
            }
            DeadLetterError::Topic(error) => Self::from(error).context("dead letters"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub partition: PartitionId,
    pub offset: Offset,
    /// `late`, or the name of the rejection reason.
    pub reason: Cow<'static, str>,
    /// Names the offending field and its value. The explanation is written to a topic but never read back.
    pub explanation: Option<String>,
    /// The record's timestamp in the log; [`Timestamp::MAX`] if it has none.
    pub timestamp: Timestamp,
    pub key: Option<Vec<u8>>,
    pub headers: Vec<RecordHeader>,
    /// `None` if the payload was too large for the dead-letter store.
    pub payload: Option<Vec<u8>>,
}

impl DeadLetter {
    /// The record at its place in the log.
    pub(crate) fn as_record(&self) -> RawRecord<'_> {
        RawRecord {
            offset: self.offset,
            log_timestamp: self.timestamp,
            payload: self.payload.as_deref(),
            key: self.key.as_deref(),
            headers: RecordHeaders::new(&self.headers),
            ..RawRecord::default()
        }
    }

    /// The record that replays this one. It returns to its own partition, whichever partitioner its producer used,
    /// because the order of a key and the detection of duplicates hold only within a partition.
    #[must_use]
    pub fn into_replay(mut self, now: Timestamp, level: FormatLevel) -> NewRecord {
        // Without a timestamp, the record could be rejected again.
        let timestamp = if self.timestamp == Timestamp::MAX { now } else { self.timestamp };
        // At format level 1, the embedded log must stay readable for releases that do not support headers.
        if level >= FormatLevel::RECORD_HEADERS {
            self.add_replay_headers(timestamp);
        }
        if level >= FormatLevel::STORED_REPLAYS {
            let original = format!("{}:{}", self.partition.0, self.offset);
            self.headers.retain(|(name, _)| name != RecordHeaders::REPLAY_OF);
            self.headers.push((RecordHeaders::REPLAY_OF.to_owned(), Some(original.into_bytes())));
        }
        NewRecord {
            source: self.partition.source(),
            partition: Some(self.partition.number()),
            key: self.key,
            headers: self.headers,
            timestamp,
            // Bypasses the lateness check.
            admit: true,
            payload: self.payload,
        }
    }

    fn add_replay_headers(&mut self, timestamp: Timestamp) {
        let header = |name: &str, value: String| (name.to_owned(), Some(value.into_bytes()));
        // A topic may overwrite the record's timestamp, so a header preserves the original one.
        if self.headers.iter().all(|(name, _)| name != RecordHeaders::FIRST_TIMESTAMP) {
            self.headers.push(header(RecordHeaders::FIRST_TIMESTAMP, timestamp.to_string()));
        }
        // A record that the views have rejected is already in the event history. The header names that original, so
        // that the two are not both counted.
        if self.reason == DeadReason::Rejected.name() {
            self.headers.retain(|(name, _)| name != RecordHeaders::REJECTED_OFFSET);
            self.headers.push(header(RecordHeaders::REJECTED_OFFSET, self.offset.to_string()));
        }
    }
}

pub trait DeadLetterStore: Send + Sync {
    /// Stores dead letters durably. Writing one again either has no effect or adds a duplicate with the same partition
    /// and offset. Returns the number of entries written; one entry may hold several dead letters.
    ///
    /// # Errors
    /// The write failed. Some of the dead letters may have been stored.
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<usize, DeadLetterError>;

    /// Passes each dead letter to `take` once, until it returns `false`.
    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError>;
}
