//! A pending change of definitions or format level in a running cluster, and its result.
//!
//! A change is proposed as an entry of the control log. All nodes then pause their readers and report their offsets,
//! and the entry is either *activated* (put in force at those offsets) or aborted. The *format level* is the version of
//! what the nodes may write.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::ProposalOutcome;
use featuregrid_actors::ownership::control::LevelUpgrade;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::control::{ControlChange, ControlDecision};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use thiserror::Error;
use tokio::sync::oneshot;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedDefinitions {
    /// The control log index of the definitions.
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
    /// Another control entry was activated first.
    #[error(
        "another change was activated at the same time, such as other definitions, a repair, or the flags for records that a topic has lost; check `featuregrid plan` and `featuregrid tables`, then apply your definitions again"
    )]
    Superseded,
    /// A node did not report its offsets, or the store was unavailable.
    #[error(
        "the definitions were not activated in time: {0}; check `featuregrid members` and the object store, then apply them again"
    )]
    Timeout(String),
    /// The lease is gone, and with it the right to propose.
    #[error("the lease of this node has ended; apply the definitions through another node")]
    Ended,
}

impl From<ApplyError> for ClassifiedError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Refused(_) | ApplyError::Ended => Self::unavailable(error),
            ApplyError::Superseded => Self::aborted(error),
            ApplyError::Timeout(_) => Self::timed_out(error),
        }
    }
}

#[derive(Clone, Debug)]
pub enum RequestedChange {
    /// A change that was checked against the definitions of the control entry `after`.
    Entry {
        change: ControlChange,
        after: ControlIndex,
        /// The processes that are known to run release 0.4.0 or later. Needed only below format level 5.
        upgraded_nodes: BTreeSet<Incarnation>,
    },
    /// An upgrade of the format level.
    Level(LevelUpgrade),
}

impl RequestedChange {
    /// Whether the latest entry, which another node may have proposed, already makes this change.
    pub(super) fn is_in_force(&self, latest: &ControlChange, level: FormatLevel) -> bool {
        let change = match self {
            Self::Level(upgrade) => return level >= upgrade.to,
            Self::Entry { change, .. } => change,
        };

        // Two backfills are the same change if they have the same goal, even if their other details differ.
        if let Some(requested) = change.backfill_request()
            && let Some(running) = latest.backfill_request()
        {
            let import_id =
                |request: &BackfillRequest| request.import.as_ref().map(|import| (import.source, import.id));
            return requested.definitions == running.definitions
                && requested.rebuild == running.rebuild
                && requested.fill == running.fill
                && import_id(&requested) == import_id(&running);
        }
        change == latest
    }
}

/// The limits after which a change that is not yet active is abandoned.
#[derive(Clone, Copy, Debug)]
pub struct ActivationDeadline {
    /// The deadline of the caller.
    pub end: Option<Instant>,
    /// The longest time without progress.
    pub stall: Duration,
}

impl ActivationDeadline {
    #[must_use]
    pub const fn after_stall(stall: Duration) -> Self {
        Self { end: None, stall }
    }

    /// The time that is left if nothing progresses from now on.
    #[must_use]
    pub fn remaining(self) -> Duration {
        self.end.map_or(self.stall, |end| end.saturating_duration_since(Instant::now()).min(self.stall))
    }
}

impl From<Instant> for ActivationDeadline {
    fn from(end: Instant) -> Self {
        Self { end: Some(end), stall: Duration::MAX }
    }
}

pub(super) struct PendingApply {
    pub(super) change: RequestedChange,
    deadline: ActivationDeadline,
    /// When the last attempt ended, or else when the request arrived.
    attempted: Instant,
    /// Why the last attempt failed.
    why: String,
    done: oneshot::Sender<Result<AppliedDefinitions, ApplyError>>,
}

impl PendingApply {
    pub(super) fn new(
        change: RequestedChange,
        deadline: ActivationDeadline,
        done: oneshot::Sender<Result<AppliedDefinitions, ApplyError>>,
    ) -> Self {
        let why = "not all nodes have reported their offsets".to_owned();
        Self { change, deadline, attempted: Instant::now(), why, done }
    }

    /// Whether the deadline has passed or the caller has gone. `stalled` is how long the proposal has made no progress,
    /// or `None` if the proposal has ended and this node has yet to read the decision.
    pub(super) fn is_expired(&self, stalled: Option<Span>) -> bool {
        let stalled = stalled.map_or(self.attempted.elapsed(), |span| span.to_duration());
        self.done.is_closed() || stalled >= self.deadline.stall || self.deadline.remaining().is_zero()
    }

    /// Records the outcome of an attempt. Returns `None` if the request has failed for good.
    pub(super) fn after_attempt(mut self, conclusion: &ProposalOutcome) -> Option<Self> {
        self.attempted = Instant::now();
        match conclusion {
            // After a success, the caller gets its reply when this node has applied the entry.
            ProposalOutcome::Decided(ControlDecision::Active(_) | ControlDecision::ActiveAt { .. })
            | ProposalOutcome::Amended => {}
            ProposalOutcome::Superseded => {
                self.end(Err(ApplyError::Superseded));
                return None;
            }
            ProposalOutcome::Decided(ControlDecision::Aborted) => {
                "a node did not report its offsets in time, or a range had no owner".clone_into(&mut self.why);
                let is_retried_by_engine =
                    matches!(&self.change, RequestedChange::Entry { change, .. } if !change.is_single_attempt());
                if !is_retried_by_engine {
                    self.time_out();
                    return None;
                }
            }
            ProposalOutcome::NotReady(range) => {
                self.why = format!("range {range} has no owner, or has not activated the previous definitions yet");
            }
        }
        Some(self)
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

#[cfg(test)]
mod tests {
    use featuregrid_protocol::backfill::FillRequest;

    use super::*;

    #[test]
    fn running_repair_does_not_stand_in_for_a_refill() {
        let entry = |fill| {
            let request = BackfillRequest { fill, ..BackfillRequest::default() };
            ControlChange::backfill(FormatLevel::NEWEST, String::new(), OffsetVector::default(), request)
        };
        let sources = BTreeSet::from(["enriched".to_owned()]);
        let repair = entry(FillRequest { repair: sources.clone(), ..FillRequest::default() });
        let refill = entry(FillRequest { refill: sources, ..FillRequest::default() });

        let requested =
            RequestedChange::Entry { change: refill.clone(), after: ControlIndex(1), upgraded_nodes: BTreeSet::new() };
        assert!(requested.is_in_force(&refill, FormatLevel::NEWEST));
        assert!(!requested.is_in_force(&repair, FormatLevel::NEWEST));
    }
}
