//! Errors in the format of Feast's clients: a JSON string that holds a JSON object with module, class and message, from
//! which they raise Feast's own exception.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use featuregrid_access::CallRefusal;
use featuregrid_admission::ReadRefusal;
use featuregrid_protocol::limits::{FEAST_BODY_BYTES_MAX, FEAST_REQUEST_TIME_MAX};
use featuregrid_protocol::plan::UnknownName;
use serde_json::json;
use tonic::{Code, Status};

use crate::routing::ReadError;
use crate::serve::receive::ReceiveError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FeastError {
    pub(super) status: StatusCode,
    /// An exception of `feast.errors`.
    pub(super) class: &'static str,
    pub(super) message: String,
}

impl FeastError {
    /// An error that has no specific exception class in Feast.
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, class: "FeastError", message: message.into() }
    }

    /// Status 400 instead of Feast's 500, which its clients would retry three times.
    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Converts the refusal of a name that a caller with limited rights has sent.
    pub(super) fn of_rights(refusal: Status) -> Self {
        match refusal.code() {
            Code::NotFound => {
                Self { class: "FeastObjectNotFoundException", ..Self::new(StatusCode::NOT_FOUND, refusal.message()) }
            }
            _ => Self { class: "FeastPermissionError", ..Self::new(StatusCode::FORBIDDEN, refusal.message()) },
        }
    }

    /// The body of the reply.
    pub(super) fn detail(&self) -> String {
        let detail = json!({ "module": "feast.errors", "class": self.class, "message": self.message });
        json!(detail.to_string()).to_string()
    }
}

impl From<UnknownName> for FeastError {
    fn from(unknown: UnknownName) -> Self {
        let class = match unknown {
            UnknownName::View { .. } => "FeatureViewNotFoundException",
            UnknownName::Service { .. } => "FeatureServiceNotFoundException",
            // Feast has no class for this; use the base class of its not-found exceptions.
            UnknownName::Feature { .. } => "FeastObjectNotFoundException",
        };
        Self { status: StatusCode::NOT_FOUND, class, message: unknown.to_string() }
    }
}

impl From<ReadError> for FeastError {
    /// Feast's clients retry after a 503. The caller handles the read errors that a retry cannot fix.
    fn from(error: ReadError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
    }
}

impl From<ReadRefusal> for FeastError {
    fn from(refusal: ReadRefusal) -> Self {
        match refusal {
            ReadRefusal::TooLarge { .. } => Self::bad_request(refusal.to_string()),
            _ => Self::new(StatusCode::SERVICE_UNAVAILABLE, refusal.to_string()),
        }
    }
}

impl From<ReceiveError> for FeastError {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Refused(refusal) => refusal.into(),
            ReceiveError::TooLarge => {
                let message = format!("the request has more than {FEAST_BODY_BYTES_MAX} bytes; request fewer entities");
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, message)
            }
            ReceiveError::Slow => {
                let causes = "the node is overloaded, or the body was sent slowly";
                Self::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("the request took longer than {FEAST_REQUEST_TIME_MAX}; {causes}"),
                )
            }
            ReceiveError::Broken(error) => Self::bad_request(format!("cannot receive the request: {error}")),
        }
    }
}

impl From<&CallRefusal> for FeastError {
    fn from(refusal: &CallRefusal) -> Self {
        let error = Self::new(refusal.http_status(), &refusal.message);
        match error.status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self { class: "FeastPermissionError", ..error },
            _ => error,
        }
    }
}

impl IntoResponse for FeastError {
    fn into_response(self) -> Response {
        // A denial is attached to the response for the audit log.
        let denial =
            (self.status == StatusCode::FORBIDDEN).then(|| Extension(Status::permission_denied(&self.message)));
        (self.status, super::http::JSON, denial, self.detail()).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detail_is_a_json_string_that_holds_an_object() {
        let unknown = UnknownName::View { name: "spent".to_owned(), known: "spend".to_owned() };
        let refusal = FeastError::from(unknown);
        assert_eq!(refusal.status, StatusCode::NOT_FOUND);
        let outer: String = serde_json::from_str(&refusal.detail()).unwrap();
        let inner: serde_json::Value = serde_json::from_str(&outer).unwrap();
        let want = "there is no feature view `spent`; available: spend";
        assert_eq!(
            inner,
            json!({ "module": "feast.errors", "class": "FeatureViewNotFoundException", "message": want })
        );
    }
}
