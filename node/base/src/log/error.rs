//! Errors of the event log. Lost or replaced records halt a partition, a refusal fails one append, and all other errors
//! are retried.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use featuregrid_protocol::ids::{Offset, PartitionId, TopicId};
use thiserror::Error;

use crate::obstacles::ObstacleReporter;

const RESTORE_HELP: &str = "restore it from a copy of the object store";
const RESUME_HELP: &str = "continue with `featuregrid sources resume`; see docs/operate/sources.md";

#[derive(Debug, Error)]
pub enum LogError {
    /// Retention deleted the next record. The partition halts; its state is intact up to there.
    #[error(
        "{partition} of `{topic}`: offset {wanted} is needed, but retention has deleted the records before {earliest}; {RESUME_HELP}"
    )]
    Retention {
        topic: String,
        partition: PartitionId,
        /// Next offset to read.
        wanted: Offset,
        /// First offset that is still there.
        earliest: Offset,
    },
    /// A segment of a table log is gone. The partition halts; its state is intact up to there.
    #[error(
        "table `{table}` cannot be read at offset {wanted}, because {object} or an earlier segment is missing; restore it from a copy of the object store, or start a new cluster; see docs/operate/recovery.md"
    )]
    LostSegment {
        table: String,
        partition: PartitionId,
        /// The location of a segment that begins at `wanted`.
        object: String,
        wanted: Offset,
        /// Where the next segment begins.
        earliest: Offset,
    },
    /// A replica needs a record as it was before an erasure. The partition halts; its state is intact up to there.
    #[error(
        "{partition}: offset {offset} is needed, but an erasure has rewritten it; restart this node, which then restores newer snapshots"
    )]
    Rewritten { partition: PartitionId, offset: Offset },
    /// A segment of a table log does not decode. It is read again, because it may be restored.
    #[error("{object}: {why}; {RESTORE_HELP}")]
    DamagedSegment { object: String, why: String },
    /// The log ends before the position: it lost records, or is another topic of the same name. The partition halts.
    #[error(
        "{partition} of `{topic}` was truncated: offset {wanted} was already read, but the log was cut at {end}; the topic has lost records; {RESUME_HELP}"
    )]
    Truncated {
        topic: String,
        partition: PartitionId,
        /// Next offset to read.
        wanted: Offset,
        /// Where the log ends, or ended before it grew again.
        end: Offset,
    },
    /// The topic was deleted and created again: its offsets mean other records now. The partition halts.
    #[error(
        "{partition} of `{topic}`: the topic was deleted and created again (its id was {was} and is {is}), so its offsets belong to other records; {RESUME_HELP}"
    )]
    Recreated {
        topic: String,
        partition: PartitionId,
        /// The recorded topic id.
        was: String,
        /// The current topic id.
        is: String,
    },
    /// An offset that was read holds another record now. The partition halts.
    #[error(
        "{partition} of `{topic}` was truncated and refilled, or the topic was deleted and created again: offset \
         {offset} now holds another record instead of the one that was read; {RESUME_HELP}"
    )]
    Replaced { topic: String, partition: PartitionId, offset: Offset },
    /// The topic does not accept a record. Other records of the append may have been written.
    #[error("`{topic}` refuses a record: {refusal}")]
    Refused { topic: String, refusal: RecordRefusal },
    /// The log is unreachable or rejected the request. Nothing was changed; the caller may retry.
    #[error("{what}: {why}; {help}")]
    Unavailable {
        /// What was requested, worded to complete "waiting for ...".
        what: String,
        /// The client library's error message.
        why: String,
        /// What an operator can do.
        help: &'static str,
    },
    /// An append failed for this reason after its records were sent. A retry may duplicate them.
    #[error("the records may be in the log, but were not acknowledged: {0}")]
    Unconfirmed(Box<LogError>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordRefusal {
    #[error("it is too large; increase `max.message.bytes` of the topic")]
    Size,
    #[error("its timestamp is out of range; check the clocks and the topic's `message.timestamp.*` settings")]
    Timestamp,
}

impl LogError {
    /// Builds [`Self::Recreated`], with ids formatted as Kafka's tools print them.
    #[must_use]
    pub fn recreated(topic: &str, partition: PartitionId, was: TopicId, is: TopicId) -> Self {
        let show = |id: TopicId| BASE64_URL_SAFE_NO_PAD.encode(id.0);
        Self::Recreated { topic: topic.to_owned(), partition, was: show(was), is: show(is) }
    }

    /// The partition that this error halts, if any.
    #[must_use]
    pub fn halted(&self) -> Option<PartitionId> {
        match self {
            Self::Retention { partition, .. }
            | Self::LostSegment { partition, .. }
            | Self::Rewritten { partition, .. }
            | Self::Truncated { partition, .. }
            | Self::Replaced { partition, .. }
            | Self::Recreated { partition, .. } => Some(*partition),
            Self::DamagedSegment { .. } | Self::Refused { .. } | Self::Unavailable { .. } | Self::Unconfirmed(_) => {
                None
            }
        }
    }

    /// Converts an outage into `Unconfirmed`, for an append that may already have written records.
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        match self {
            Self::Unavailable { .. } => Self::Unconfirmed(Box::new(self)),
            other => other,
        }
    }

    /// Reports this error as an obstacle, which is shown in the node's status.
    pub fn report(&self, obstacle: &ObstacleReporter) {
        match self {
            Self::Unavailable { what, why, help } => obstacle.report(format!("{what}: {why}"), *help),
            Self::DamagedSegment { object, why } => obstacle.report(format!("{object}: {why}"), RESTORE_HELP),
            Self::Unconfirmed(cause) => cause.report(obstacle),
            other => obstacle.report("a change of the topic", other.to_string()),
        }
    }
}
