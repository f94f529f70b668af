//! How far a push has come. Its errors say whether the event was appended, because only then does a retry count it twice.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::log::{EventLog, NewRecord};
use featuregrid_protocol::row::Position;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::serve::append::append;

/// The trailer by which a client knows that a failed push was appended.
pub const OUTCOME_TRAILER: &str = "featuregrid-outcome";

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
        append(log, records, deadline).await.inspect(|_| *self = Self::Appended)
    }

    /// Adds the outcome to an error of this stage.
    pub(super) fn explain(self, status: Status) -> Status {
        let why = status.message();
        match self {
            Self::Checking => Status::new(status.code(), format!("the event was not appended: {why}")),
            Self::Appending => status,
            Self::Appended => {
                let message = format!("the event was appended, but {why}; do not push it again, and read its features");
                let mut status = Status::new(status.code(), message);
                status.metadata_mut().insert(OUTCOME_TRAILER, MetadataValue::from_static("appended"));
                status
            }
        }
    }
}
