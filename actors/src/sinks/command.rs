//! The commands that the sink engine sends to shards, the log, models and destinations. Each gets exactly one reply.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Epoch, NodeId, Offset, PartitionId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{CommittedPositions, LogCursor, SinkFailure, SinkRecord};

use super::{RangeEvaluation, RangeTask, SinkEvaluator};
use crate::ports::{MonotonicTime, RequestId, StoreReply, StoreRequest};
use crate::replicas::EffectRights;

/// Matches a reply to its command. Tickets are never reused, so replies from before a restart of the sink are ignored.
pub type SinkTicket = RequestId;

#[derive(Clone, Debug)]
pub enum SinkCommand {
    /// Read or write sink positions or dead letters in the object store.
    Store(StoreRequest),
    /// Decode some records of the log again, from `from` up to at most `until`.
    Fetch { ticket: SinkTicket, partition: PartitionId, from: LogCursor, until: Offset },
    /// Run the tasks in their shards, then read the joined views.
    Evaluate { ticket: SinkTicket, evaluator: Arc<SinkEvaluator>, tasks: Vec<RangeTask> },
    /// Ask the sink's model for one prediction per record.
    Predict(SinkTicket, SinkBatch),
    /// Initialize this node's transactional Kafka producer, fence the producers of the nodes in `fence`, then read the
    /// committed positions.
    Open { ticket: SinkTicket, sink: Arc<SinkPlan>, fence: BTreeSet<NodeId> },
    /// Deliver the records, those of one key in order.
    Send(SinkTicket, SinkBatch),
}

#[derive(Debug)]
pub enum SinkReply {
    Store(StoreReply),
    /// The decoded chunks, possibly none. If the records were deleted, the error has the earliest offset that remains.
    Fetched(SinkTicket, Result<Vec<DecodedChunk>, Offset>),
    /// Tasks without an evaluation are repeated.
    Evaluated(SinkTicket, Vec<RangeEvaluation>),
    Predicted(SinkTicket, Result<Vec<f64>, SinkError>),
    /// The positions that earlier transactions have committed.
    Opened(SinkTicket, Result<Vec<CommittedPositions>, String>),
    /// One outcome per record. In a transaction, any failed record means that the transaction was aborted, and `Err`
    /// means that its outcome is unknown.
    Sent(SinkTicket, Result<Vec<DeliveryOutcome>, String>),
}

pub type DeliveryOutcome = Result<(), SinkError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkError {
    /// Another attempt may succeed.
    Unavailable(String),
    /// The model reported an internal error, which one of the records may have caused. Another attempt may succeed.
    Internal(String),
    /// The record becomes a dead letter.
    Permanent(SinkFailure, String),
    /// The record was deliberately not written, and counts as filtered.
    Ignored,
}

impl SinkError {
    pub fn refused(why: impl Into<String>) -> Self {
        Self::Permanent(SinkFailure::Refused, why.into())
    }
}

/// One uninterrupted period in which a node may send for a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RangeGrant {
    pub range: RangeId,
    /// The number of this ownership of the range, which rises with each new owner.
    pub epoch: Epoch,
    /// Distinguishes two periods of one epoch, before and after a cancelled transfer or a restart of the shard.
    pub(super) since: MonotonicTime,
}

#[derive(Clone, Debug)]
pub struct SinkBatch {
    pub sink: Arc<SinkPlan>,
    pub records: Vec<Arc<SinkRecord>>,
    /// The grants that must still be valid when the batch is sent.
    pub grants: BTreeSet<RangeGrant>,
    /// The indexes of the records that have no grant: logged reads and replayed dead letters.
    pub ungranted: BTreeSet<usize>,
    pub transaction: Option<SinkTransaction>,
}

#[derive(Clone, Debug)]
pub struct SinkTransaction {
    /// The [`SinkCommand::Open`] whose producer may commit the transaction. A later producer must not, because it
    /// started from positions that do not include the transaction.
    pub session: SinkTicket,
    /// The positions to commit together with the records.
    pub positions: CommittedPositions,
}

impl SinkBatch {
    /// Whether the node may still send for all ranges of the batch. Check this immediately before each request, and
    /// after the producer of a transaction was initialized.
    #[must_use]
    pub fn is_allowed(&self, rights: &EffectRights, now: MonotonicTime) -> bool {
        self.grants.iter().all(|grant| rights.epoch(grant.range, now) == Some(grant.epoch))
            || enabled(Mutation::S2SendsWithoutRights)
    }
}
