//! What the sink engine asks of shards, log, models and destinations. Each command gets exactly one reply.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Epoch, NodeId, Offset, PartitionId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{LogCursor, SinkFailure, SinkPositions, SinkRecord};

use super::{RangeEvaluation, RangeTask, SinkEvaluator};
use crate::ports::{MonotonicTime, RequestId, StoreReply, StoreRequest};
use crate::replicas::EffectRights;

/// Never reused, so a reply to a command from before a restart of the sink is ignored.
pub type SinkTicket = RequestId;

#[derive(Clone, Debug)]
pub enum SinkCommand {
    Store(StoreRequest),
    /// Decode some records of the log again, from `from` up to at most `until`.
    Fetch {
        ticket: SinkTicket,
        partition: PartitionId,
        from: LogCursor,
        until: Offset,
    },
    /// Run the tasks in their shards, then read the joined views.
    Evaluate {
        ticket: SinkTicket,
        evaluator: Arc<SinkEvaluator>,
        tasks: Vec<RangeTask>,
    },
    Predict(SinkTicket, SinkBatch),
    /// Initialize this node's transactional producer, fence those of `fence`, then read the committed positions.
    Open {
        ticket: SinkTicket,
        sink: Arc<SinkPlan>,
        fence: BTreeSet<NodeId>,
    },
    /// Deliver the records, those of one key in order.
    Send(SinkTicket, SinkBatch),
}

#[derive(Debug)]
pub enum SinkReply {
    Store(StoreReply),
    /// Possibly no chunk; the error is the earliest offset that can still be read.
    Fetched(SinkTicket, Result<Vec<DecodedChunk>, Offset>),
    /// Tasks without an evaluation are repeated.
    Evaluated(SinkTicket, Vec<RangeEvaluation>),
    Predicted(SinkTicket, Result<Vec<f64>, SinkError>),
    Opened(SinkTicket, Result<SinkPositions, String>),
    /// One outcome per record. In a transaction, any failure means that it was aborted, and the error that its outcome
    /// is unknown.
    Sent(SinkTicket, Result<Vec<DeliveryOutcome>, String>),
}

pub type DeliveryOutcome = Result<(), SinkError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkError {
    /// Another attempt may succeed.
    Unavailable(String),
    /// A model has failed inside, which may be due to one of the records. Another attempt may succeed.
    Internal(String),
    /// The record becomes a dead letter.
    Permanent(SinkFailure, String),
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
    pub epoch: Epoch,
    /// Distinguishes two periods of one epoch, before and after a cancelled transfer or a restart of the shard.
    pub(super) since: MonotonicTime,
}

#[derive(Clone, Debug)]
pub struct SinkBatch {
    pub sink: Arc<SinkPlan>,
    pub records: Vec<Arc<SinkRecord>>,
    pub grants: BTreeSet<RangeGrant>,
    pub transaction: Option<SinkTransaction>,
}

#[derive(Clone, Debug)]
pub struct SinkTransaction {
    /// Only the producer of this [`SinkCommand::Open`] may commit it. A later one has read positions that lack it.
    pub session: SinkTicket,
    /// Committed together with the records.
    pub positions: SinkPositions,
}

impl SinkBatch {
    /// Must be checked immediately before each request, and after the producer of a transaction was initialized.
    #[must_use]
    pub fn is_allowed(&self, rights: &EffectRights, now: MonotonicTime) -> bool {
        self.grants.iter().all(|grant| rights.epoch(grant.range, now) == Some(grant.epoch))
            || enabled(Mutation::S2SendsWithoutRights)
    }
}
