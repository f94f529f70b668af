//! Definitions on their way into force while the grid runs, and who waits for them. Decides nothing: the steward does.

use std::time::{Duration, Instant};

use featuregrid_actors::ownership::Conclusion;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_protocol::control::Decision;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use thiserror::Error;
use tokio::sync::oneshot;

/// Definitions that came into force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Their number.
    pub index: ControlIndex,
    /// The first offsets that they hold for, by partition; 0 where none is named.
    pub at: OffsetVector,
    /// How long this node read nothing for it.
    pub stood: Span,
}

/// Why definitions are not in force.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// The node takes none now.
    #[error(transparent)]
    Refused(#[from] ProposeError),
    /// They were compiled for a grid that is another one now.
    #[error("other definitions were activated at the same time; check what they changed, then apply yours again")]
    Superseded,
    /// Some node did not say how far it is, or the store did not answer.
    #[error(
        "the definitions were not activated in time: {0}; check `featuregrid members` and the object store, then apply them again"
    )]
    Late(String),
    /// The lease is gone, and with it the right to propose.
    #[error("the lease of this node has ended; apply the definitions at another node")]
    Ended,
}

/// See the module.
pub(super) struct Applying {
    pub(super) definitions: String,
    until: Instant,
    /// What kept them from it when they were tried last.
    why: String,
    done: oneshot::Sender<Result<Applied, ApplyError>>,
}

impl Applying {
    pub(super) fn new(
        definitions: String,
        within: Duration,
        done: oneshot::Sender<Result<Applied, ApplyError>>,
    ) -> Self {
        let why = "not all nodes have reported their offsets".to_owned();
        Self { definitions, until: Instant::now() + within, why, done }
    }

    /// Whether they are to be given up.
    pub(super) fn is_late(&self) -> bool {
        self.done.is_closed() || Instant::now() >= self.until
    }

    /// The steward tried, and may try again.
    pub(super) fn tried(&mut self, conclusion: &Conclusion) {
        match conclusion {
            Conclusion::Decided(Decision::Active(_)) | Conclusion::Superseded => {}
            Conclusion::Decided(Decision::Aborted) => {
                "a node did not report its offsets in time, or a range had no owner".clone_into(&mut self.why);
            }
            Conclusion::NotReady(range) => {
                self.why = format!("range {range} has not activated the previous definitions yet");
            }
        }
    }

    pub(super) fn end(self, how: Result<Applied, ApplyError>) {
        // Who asked and went away does not want the answer.
        let _ = self.done.send(how);
    }

    /// They were not in force in time.
    pub(super) fn late(self) {
        let why = ApplyError::Late(self.why.clone());
        self.end(Err(why));
    }
}
