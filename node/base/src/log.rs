//! The interface of the event log, which Kafka and the embedded log implement.
//!
//! Offsets are sparse (transaction markers, compaction), so the log reports the end of a partition explicitly. Offsets
//! are never reset: an offset that the log no longer holds is an error and halts the partition. Every other `error` is
//! retried ([`crate::retry`]).

pub mod outage;
mod error;
mod fault;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::RawRecord;
pub use featuregrid_actors::decode::RecordHeader;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::partitioner;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, RecordFingerprint};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{Span, Timestamp};

pub use self::error::{LogError, RecordRefusal};
pub use self::fault::{SourceFault, SourceFaultKind};

/// Maximum records per poll. The worker checks its stop flag and memory budget between polls.
pub const POLL_RECORDS_MAX: usize = 1024;

/// Which offsets a partition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionBounds {
    /// The first retained offset.
    pub earliest: Offset,
    /// The offset after the last readable record.
    pub end: Offset,
}

#[derive(Debug)]
pub enum LogEvent<'a> {
    /// The next record of a partition, borrowed from the client's memory.
    Record(PartitionId, RawRecord<'a>),
    /// All records before this offset were delivered.
    End(PartitionId, Offset),
}

/// A record to append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    pub source: SourceId,
    /// Decides the partition, as Kafka's own producers do (murmur2); without a key, the payload does.
    pub key: Option<Vec<u8>>,
    /// The record's `CreateTime` in Kafka.
    pub timestamp: Timestamp,
    /// Whether the record bypasses the lateness check, as a replayed dead letter does.
    pub admit: bool,
    /// `None` is a tombstone.
    pub payload: Option<Vec<u8>>,
    pub headers: Vec<RecordHeader>,
    /// Takes precedence over the key, if the topic has this partition.
    pub partition: Option<u32>,
}

impl NewRecord {
    /// Chooses the record's partition in a topic with this many `partitions`.
    #[must_use]
    pub fn partition(&self, partitions: u32) -> u32 {
        if let Some(number) = self.partition
            && number < partitions
        {
            return number;
        }
        let hashed_bytes = self.key.as_deref().or(self.payload.as_deref());
        partitioner::partition(hashed_bytes.unwrap_or_default(), partitions)
    }
}

/// The name, id and size of a source's topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicIdentity {
    pub source: SourceId,
    pub name: String,
    /// Changes when the topic is re-created.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: usize,
}

/// The topics of a project's sources, or an embedded substitute.
pub trait EventLog: Send + Sync {
    /// Whether the log is a file that only this node appends to.
    fn is_embedded(&self) -> bool {
        false
    }

    /// Direct access to the log file, if the log is embedded.
    fn local(&self) -> Option<&dyn LocalLog> {
        None
    }

    /// Takes over the sources of `plan` and their topics, unless the log already follows a later plan.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn follow(&self, _plan: &Plan) -> Result<(), LogError> {
        Ok(())
    }

    /// The name of a partition's topic or log file.
    fn name(&self, partition: PartitionId) -> String;

    /// The id of the first topic of a partition's source; the default id if it is unknown.
    fn topic(&self, partition: PartitionId) -> TopicId;

    /// The current ids of all topics, if the log supports ids.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        Ok(Vec::new())
    }

    /// Every partition of every source, ascending.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn partitions(&self) -> Result<Vec<PartitionId>, LogError>;

    /// The partitions of one source, ascending. A fault of another source does not affect this.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn partitions_of(&self, source: SourceId) -> Result<Vec<PartitionId>, LogError> {
        Ok(self.partitions()?.into_iter().filter(|partition| partition.source() == source).collect())
    }

    /// Why this source cannot be read now, if the cause lies with the source alone.
    ///
    /// # Errors
    /// [`LogError::Unavailable`] if the whole log does not answer.
    fn fault(&self, _source: SourceId) -> Result<Option<SourceFault>, LogError> {
        Ok(None)
    }

    /// A fault that the consumers of this process have met, and that [`Self::fault`] cannot see. Sends no request.
    fn reader_fault(&self, _source: SourceId) -> Option<SourceFault> {
        None
    }

    /// Sets the id of a source's first topic, which the brokers may not have any more.
    fn expect_topic(&self, _source: SourceId, _id: TopicId) {}

    /// Which offsets a partition holds.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError>;

    /// The error for a reader that needs `wanted`, although the partition begins at `earliest`.
    fn expired(&self, partition: PartitionId, wanted: Offset, earliest: Offset) -> LogError {
        LogError::Retention { topic: self.name(partition), partition, wanted, earliest }
    }

    /// Where these partitions end now.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        let end = |partition: &PartitionId| Ok((*partition, self.bounds(*partition)?.end));
        partitions.iter().map(end).collect::<Result<_, LogError>>().map(OffsetVector)
    }

    /// Like [`Self::ends`], including open transactions and the records after them. Empty if the log has no
    /// transactions.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn uncommitted_ends(&self, _partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        Ok(OffsetVector::default())
    }

    /// Publishes the snapshotted offsets for tools that monitor consumer lag. No state depends on them.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn commit_durable_offsets(&self, next: &OffsetVector) -> Result<(), LogError> {
        let _ = next;
        Ok(())
    }

    /// Reads these partitions from these offsets on, each in order of offset.
    ///
    /// # Errors
    /// Any [`LogError`].
    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError>;

    /// Appends records, waits until all are durable, and returns their positions in input order.
    ///
    /// # Errors
    /// [`LogError::Unavailable`], [`LogError::Unconfirmed`], [`LogError::Refused`].
    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError>;
}

/// A callback that receives the records of each partition in order. An error ends the iteration.
pub type VisitRecord<'a, T> = dyn FnMut(PartitionId, &RawRecord<'_>) -> anyhow::Result<T> + 'a;

/// A log in the node's data folder. Unlike in a topic, the content of a record can be erased.
pub trait LocalLog {
    /// Visits the records that the partitions of a source have now.
    fn for_each(&self, source: SourceId, visit: &mut VisitRecord<'_, ()>) -> anyhow::Result<()>;

    /// Replaces the content of each record for which `replace` returns one, and leaves no byte of the old content.
    /// Offsets and timestamps are preserved. Appends pause only briefly.
    fn rewrite(&self, replace: &mut VisitRecord<'_, Option<TableRecord>>) -> Result<(), LogError>;

    /// Deletes one batch of a partition's first records, as far as they precede both `needed_from` and `cutoff`.
    /// Returns their number.
    fn trim(&self, partition: PartitionId, needed_from: Offset, cutoff: Timestamp) -> Result<u64, LogError>;

    /// Deletes the records at `offsets`, except the last record of the partition, and returns their number. The caller
    /// has found them obsolete and older than `retention`.
    fn compact(&self, partition: PartitionId, offsets: &[Offset], retention: Span) -> Result<u64, LogError>;

    /// The shortest retention of any compaction so far. A reader that was away for longer may have missed a deletion.
    fn tombstone_retention(&self) -> Result<Option<Span>, LogError>;
}

/// Opens the log of a plan's sources.
pub type OpenLog = dyn Fn(&Plan) -> Result<Arc<dyn EventLog>, LogError> + Send + Sync;

/// The fingerprint of the last record that was read from each partition.
pub type LastRecords = BTreeMap<PartitionId, RecordFingerprint>;

/// A consumer of some partitions of a log.
pub trait LogConsumer: Send {
    /// Replaces the assignment. Partitions already at the given offset are not interrupted.
    ///
    /// # Errors
    /// Any [`LogError`]; the call must be retried.
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError>;

    /// Like [`Self::assign`]. A log that can be truncated first compares the record before each offset with its
    /// fingerprint in `_last`, and halts the partition if they differ.
    ///
    /// # Errors
    /// The same as for [`Self::assign`].
    fn assign_after(&mut self, from: &[(PartitionId, Offset)], _last: &LastRecords) -> Result<(), LogError> {
        self.assign(from)
    }

    /// How often, since the last call, `assign_after` could not compare a record because the log had removed it.
    fn take_unverified(&mut self) -> u64 {
        0
    }

    /// Delivers up to [`POLL_RECORDS_MAX`] available records; waits at most `wait` for the first. The call may return
    /// earlier without records: on Kafka, unparking the thread ends the wait.
    ///
    /// # Errors
    /// An error that names a partition halts it; the consumer continues with the other partitions.
    fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError>;

    /// Stops or resumes fetching, without losing what was fetched.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    fn pause(&mut self, paused: bool) -> Result<(), LogError>;

    /// Whether a partition has made no progress since its error. The consumer retries it while it is polled for the
    /// others.
    fn is_retrying(&self) -> bool {
        false
    }
}
