//! A pending definitions change in a running cluster, and its result.

use std::time::{Duration, Instant};

use featuregrid_actors::ownership::ProposalOutcome;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use thiserror::Error;
use tokio::sync::oneshot;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedDefinitions {
    /// Their control log index.
    pub index: ControlIndex,
    /// The activation offsets; 0 for partitions without an entry.
    pub at: OffsetVector,
    /// How long this node's readers were paused.
    pub paused: Span,
}

/// Why definitions were not activated.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// The engine rejected the proposal.
    #[error(transparent)]
    Refused(#[from] ProposeError),
    /// Other definitions were activated first.
    #[error("other definitions were activated at the same time; check what they changed, then apply yours again")]
    Superseded,
    /// A node did not report its offsets, or the store was unavailable.
    #[error(
        "the definitions were not activated in time: {0}; check `featuregrid members` and the object store, then apply them again"
    )]
    Timeout(String),
    /// The lease is gone, and with it the right to propose.
    #[error("the lease of this node has ended; apply the definitions at another node")]
    Ended,
}

pub(super) struct PendingApply {
    pub(super) definitions: String,
    deadline: Instant,
    /// Why the last attempt failed.
    why: String,
    done: oneshot::Sender<Result<AppliedDefinitions, ApplyError>>,
}

impl PendingApply {
    pub(super) fn new(
        definitions: String,
        timeout: Duration,
        done: oneshot::Sender<Result<AppliedDefinitions, ApplyError>>,
    ) -> Self {
        let why = "not all nodes have reported their offsets".to_owned();
        Self { definitions, deadline: Instant::now() + timeout, why, done }
    }

    /// Whether the deadline has passed or the caller has gone.
    pub(super) fn is_expired(&self) -> bool {
        self.done.is_closed() || Instant::now() >= self.deadline
    }

    /// Records the outcome of an attempt; the engine may retry.
    pub(super) fn record_attempt(&mut self, conclusion: &ProposalOutcome) {
        match conclusion {
            ProposalOutcome::Decided(ControlDecision::Active(_)) | ProposalOutcome::Superseded => {}
            ProposalOutcome::Decided(ControlDecision::Aborted) => {
                "a node did not report its offsets in time, or a range had no owner".clone_into(&mut self.why);
            }
            ProposalOutcome::NotReady(range) => {
                self.why = format!("range {range} has not activated the previous definitions yet");
            }
        }
    }

    pub(super) fn end(self, result: Result<AppliedDefinitions, ApplyError>) {
        // The caller may have gone.
        let _ = self.done.send(result);
    }

    pub(super) fn time_out(self) {
        let why = ApplyError::Timeout(self.why.clone());
        self.end(Err(why));
    }
}
