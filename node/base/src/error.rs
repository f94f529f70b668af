//! The four kinds of errors, and [`ClassifiedError`], which carries the kind to the caller of a request. The kind is
//! chosen where the error arises. Higher layers only add context, and never inspect the message.

use std::fmt::Display;
use std::time::Duration;

use featuregrid_protocol::definition::ChangeRefusal;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::format_level::LevelTooLow;
use thiserror::Error;
use tonic::{Code, Status};

use crate::log::LogError;

/// What the caller can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Something does not answer, or is not ready. The same request may succeed later.
    Unavailable,
    /// The request is invalid, or not possible in the current state. Retries fail until the request or the state
    /// changes.
    Refused,
    /// Stored data is damaged or gone. The request fails again until that is restored.
    Damaged,
    /// A bug, or an error that nothing has classified.
    Internal,
}

/// An error message with its kind. The kind is stored as a gRPC code, because clients distinguish several codes of one
/// kind.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct ClassifiedError {
    code: Code,
    message: String,
}

impl ClassifiedError {
    fn new(code: Code, message: impl Display) -> Self {
        Self { code, message: format!("{message:#}") }
    }

    pub fn unavailable(message: impl Display) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// Unavailable, and the request may still take effect.
    pub fn timed_out(message: impl Display) -> Self {
        Self::new(Code::DeadlineExceeded, message)
    }

    /// Unavailable, because another change came first.
    pub fn aborted(message: impl Display) -> Self {
        Self::new(Code::Aborted, message)
    }

    /// Refused in the present state.
    pub fn refused(message: impl Display) -> Self {
        Self::new(Code::FailedPrecondition, message)
    }

    /// Refused in any state.
    pub fn invalid(message: impl Display) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Refused, because the request names something that does not exist.
    pub fn not_found(message: impl Display) -> Self {
        Self::new(Code::NotFound, message)
    }

    pub fn damaged(message: impl Display) -> Self {
        Self::new(Code::DataLoss, message)
    }

    pub fn internal(message: impl Display) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Converts an error chain, using the kind of the outermost classified cause, or `Internal` if there is none. The
    /// error types of higher crates are recognized only if they were converted before they entered the chain.
    #[must_use]
    pub fn of(error: &anyhow::Error) -> Self {
        let code = error.chain().find_map(|cause| {
            if let Some(classified) = cause.downcast_ref::<Self>() {
                Some(classified.code)
            } else if cause.is::<StoreTimeoutError>() {
                Some(Code::Unavailable)
            } else {
                cause.downcast_ref::<LogError>().map(code_of_log)
            }
        });
        Self::new(code.unwrap_or(Code::Internal), error)
    }

    #[must_use]
    pub fn code(&self) -> Code {
        self.code
    }

    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self.code {
            Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled | Code::ResourceExhausted => {
                ErrorKind::Unavailable
            }
            Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::NotFound
            | Code::AlreadyExists
            | Code::OutOfRange
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::Unimplemented => ErrorKind::Refused,
            Code::DataLoss => ErrorKind::Damaged,
            Code::Internal | Code::Unknown | Code::Ok => ErrorKind::Internal,
        }
    }

    /// Whether it is known that the same request would fail again.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        matches!(self.kind(), ErrorKind::Refused | ErrorKind::Damaged)
    }

    /// Prefixes the message with `context` and a colon.
    #[must_use]
    pub fn context(self, context: impl Display) -> Self {
        self.map_message(|message| format!("{context}: {message}"))
    }

    /// Rewrites the message, and keeps the kind.
    #[must_use]
    pub fn map_message(self, build: impl FnOnce(&str) -> String) -> Self {
        Self { code: self.code, message: build(&self.message) }
    }
}

impl From<ClassifiedError> for Status {
    fn from(error: ClassifiedError) -> Self {
        Self::new(error.code, error.message)
    }
}

impl From<Status> for ClassifiedError {
    fn from(status: Status) -> Self {
        Self::new(status.code(), status.message())
    }
}

/// The object store has not answered, in spite of retries. A write may still land.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{place} has not answered a request for {what} within {} s; check the object store and the network, then try again",
    timeout.as_secs()
)]
pub struct StoreTimeoutError {
    pub place: String,
    pub what: String,
    pub timeout: Duration,
}

impl From<StoreTimeoutError> for ClassifiedError {
    fn from(error: StoreTimeoutError) -> Self {
        Self::unavailable(error)
    }
}

fn code_of_log(error: &LogError) -> Code {
    match error {
        LogError::Unavailable { .. } => Code::Unavailable,
        LogError::Unconfirmed(_) => Code::DeadlineExceeded,
        LogError::Refused { .. } => Code::FailedPrecondition,
        LogError::Retention { .. }
        | LogError::LostSegment { .. }
        | LogError::Rewritten { .. }
        | LogError::DamagedSegment { .. }
        | LogError::Truncated { .. }
        | LogError::Recreated { .. }
        | LogError::Replaced { .. } => Code::DataLoss,
    }
}

impl From<LogError> for ClassifiedError {
    fn from(error: LogError) -> Self {
        Self::new(code_of_log(&error), error)
    }
}

impl From<DefinitionErrors> for ClassifiedError {
    fn from(errors: DefinitionErrors) -> Self {
        Self::invalid(errors.to_string())
    }
}

impl From<ChangeRefusal> for ClassifiedError {
    fn from(refusal: ChangeRefusal) -> Self {
        match refusal {
            ChangeRefusal::Invalid(errors) => errors.into(),
            ChangeRefusal::NewSource(errors) => Self::refused(errors.to_string()),
        }
    }
}

impl From<LevelTooLow> for ClassifiedError {
    fn from(too_low: LevelTooLow) -> Self {
        Self::refused(too_low)
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use featuregrid_protocol::ids::PartitionId;

    use super::*;
    use crate::log::RecordRefusal;

    fn outage() -> LogError {
        LogError::Unavailable { what: "topic `t`".to_owned(), why: "timed out".to_owned(), help: "check the brokers" }
    }

    #[test]
    fn kind_and_message_survive_grpc() {
        for (error, code, kind) in [
            (ClassifiedError::unavailable("why"), Code::Unavailable, ErrorKind::Unavailable),
            (ClassifiedError::timed_out("why"), Code::DeadlineExceeded, ErrorKind::Unavailable),
            (ClassifiedError::aborted("why"), Code::Aborted, ErrorKind::Unavailable),
            (ClassifiedError::refused("why"), Code::FailedPrecondition, ErrorKind::Refused),
            (ClassifiedError::invalid("why"), Code::InvalidArgument, ErrorKind::Refused),
            (ClassifiedError::not_found("why"), Code::NotFound, ErrorKind::Refused),
            (ClassifiedError::damaged("why"), Code::DataLoss, ErrorKind::Damaged),
            (ClassifiedError::internal("why"), Code::Internal, ErrorKind::Internal),
        ] {
            let status = Status::from(error.clone());
            assert_eq!((status.code(), status.message(), error.kind()), (code, "why", kind));
            assert_eq!(ClassifiedError::from(status), error);
        }
    }

    #[test]
    fn kind_survives_added_context() {
        let damaged = anyhow::Error::new(ClassifiedError::damaged("it is gone").context("file 1")).context("row 3");
        assert_eq!(ClassifiedError::of(&damaged), ClassifiedError::damaged("row 3: file 1: it is gone"));
        let silent = StoreTimeoutError { place: "s3://b".to_owned(), what: "x".to_owned(), timeout: Duration::ZERO };
        for error in [anyhow::Error::new(outage()), silent.into()] {
            assert_eq!(ClassifiedError::of(&error.context("row 3")).kind(), ErrorKind::Unavailable);
        }
    }

    #[test]
    fn unknown_error_is_internal_whatever_it_says() {
        for error in [ClassifiedError::of(&anyhow!("refused: it is damaged")), Status::unknown("refused").into()] {
            assert_eq!((error.kind(), error.is_permanent()), (ErrorKind::Internal, false));
        }
    }

    #[test]
    fn errors_of_the_log_have_their_kinds() {
        let topic = || "t".to_owned();
        for (error, code) in [
            (outage(), Code::Unavailable),
            (outage().unconfirmed(), Code::DeadlineExceeded),
            (LogError::Refused { topic: topic(), refusal: RecordRefusal::Size }, Code::FailedPrecondition),
            (
                LogError::DamagedSegment { object: "table/1/0".to_owned(), why: "it is cut off".to_owned() },
                Code::DataLoss,
            ),
            (LogError::Replaced { topic: topic(), partition: PartitionId(0), offset: 1 }, Code::DataLoss),
        ] {
            assert_eq!(ClassifiedError::from(error).code(), code);
        }
    }
}
