//! Tracks the stage of a push, so that an error can state whether the event was appended. Retrying an appended event
//! would count it twice.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::log::{EventLog, NewRecord};
use featuregrid_protocol::row::Position;
use tonic::Status;

use crate::serve::append::append;
use crate::serve::push_outcome::PushOutcome;

#[derive(Clone, Copy, Debug)]
pub(super) enum PushStage {
    Checking,
    /// The errors of an append state their own outcome.
    Appending,
    Appended,
}

impl PushStage {
    pub(super) async fn append(
        &mut self,
        log: Arc<dyn EventLog>,
        record: NewRecord,
        deadline: Instant,
    ) -> Result<Position, Status> {
        let positions = self.append_all(log, vec![record], deadline).await?;
        positions.first().copied().ok_or_else(|| Status::internal("the log returned no offset"))
    }

    pub(super) async fn append_all(
        &mut self,
        log: Arc<dyn EventLog>,
        records: Vec<NewRecord>,
        deadline: Instant,
    ) -> Result<Vec<Position>, Status> {
        *self = Self::Appending;
        let positions = append(log, records, deadline).await?;
        *self = Self::Appended;
        Ok(positions)
    }

    /// Adds the outcome to an error of this stage.
    pub(super) fn explain(self, status: Status) -> Status {
        match self {
            Self::Checking => PushOutcome::NotAppended.explain(&status),
            Self::Appending => status,
            Self::Appended => PushOutcome::Appended.explain(&status),
        }
    }
}
