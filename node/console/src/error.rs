//! Why a page, or a part of it, cannot be shown.

use axum::http::StatusCode;
use featuregrid_protocol::diagnostics::suggest::closest;
use tonic::{Code, Status};

#[derive(Clone, Debug)]
pub(crate) struct PageError {
    pub(crate) status: StatusCode,
    /// The sentence that a command would print.
    pub(crate) message: String,
}

impl PageError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn bad_input(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn earlier_release() -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "the node runs an earlier release; restart it with this one")
    }

    /// Whether a role or a right is lacking.
    pub(crate) fn is_refusal(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// The error for an unknown name, which suggests the closest of the `known` names.
    pub(crate) fn unknown<'k>(kind: &str, name: &str, known: impl IntoIterator<Item = &'k str>) -> Self {
        let advice = closest(name, known).map(|nearest| format!("; did you mean `{nearest}`?")).unwrap_or_default();
        Self::new(StatusCode::NOT_FOUND, format!("there is no {kind} `{name}`{advice}"))
    }
}

impl From<Status> for PageError {
    fn from(status: Status) -> Self {
        let message = status.message();
        match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => Self::bad_input(message),
            Code::Unauthenticated => Self::new(
                StatusCode::UNAUTHORIZED,
                format!("{message}; run `featuregrid console` with your token, or use a proxy that adds it"),
            ),
            Code::PermissionDenied => Self::new(StatusCode::FORBIDDEN, message),
            Code::NotFound => Self::new(StatusCode::NOT_FOUND, message),
            Code::ResourceExhausted => Self::new(StatusCode::TOO_MANY_REQUESTS, message),
            Code::DataLoss => Self::new(StatusCode::INTERNAL_SERVER_ERROR, message),
            Code::Unimplemented => Self::earlier_release(),
            _ => Self::new(StatusCode::SERVICE_UNAVAILABLE, message),
        }
    }
}
