//! The errors that callers receive for refused calls, in gRPC and HTTP form.

use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use hyper::header::{CONNECTION, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{StatusCode, Version};
use tonic::{Code, Status};

use crate::limits::ExceededLimit;
use crate::roles::AccessRole;

#[derive(Debug)]
pub struct CallRefusal {
    code: Code,
    pub message: String,
    retry_after: Option<Duration>,
}

impl CallRefusal {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: None }
    }

    /// The message omits the reason, which would help to forge a credential.
    pub(crate) fn unauthenticated() -> Self {
        let advice = "send an API token or a JWT (FEATUREGRID_TOKEN), or a client certificate";
        Self::new(
            Code::Unauthenticated,
            format!("the call needs a valid credential: {advice}; the node logs why it refuses one"),
        )
    }

    pub(crate) fn undecided() -> Self {
        let why = "this node cannot check the JWT, because it lacks the current keys of its issuer; try again, or call another node";
        Self::new(Code::Unavailable, why)
    }

    pub(crate) fn denied(identity: &str, call: &str, roles: &[AccessRole]) -> Self {
        let why = match roles.iter().map(|role| role.name()).collect::<Vec<_>>().join(" or ") {
            roles if roles.is_empty() => "this node has no such call".to_owned(),
            roles => format!("it needs the role {roles}"),
        };
        Self::new(Code::PermissionDenied, format!("{identity} may not call {call:.100}; {why}"))
    }

    pub(crate) fn limited(identity: &str, limit: &ExceededLimit) -> Self {
        let wait = Duration::from_secs(limit.retry_after.as_secs() + 1);
        let message = format!("{identity} has reached its limit `{}` on this node; retry in {wait:?}", limit.name);
        Self { code: Code::ResourceExhausted, message, retry_after: Some(wait) }
    }

    #[must_use]
    pub fn http_status(&self) -> StatusCode {
        match self.code {
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(crate) fn status(&self) -> Status {
        Status::new(self.code, &self.message)
    }

    #[must_use]
    pub fn as_grpc(&self) -> Response {
        self.status().into_http()
    }

    #[must_use]
    pub fn as_text(&self) -> Response {
        (self.http_status(), format!("{}\n", self.message)).into_response()
    }

    /// Adds the HTTP headers of the refusal. Without `Retry-After`, Feast's client would repeat a limited call three
    /// times without a pause.
    pub(crate) fn add_headers(&self, version: Version, mut response: Response) -> Response {
        let headers = response.headers_mut();
        headers.extend(self.retry_after.map(|wait| (RETRY_AFTER, wait.as_secs().into())));
        // The body of the request is not read, so HTTP/1 cannot use the connection again.
        if version < Version::HTTP_2 {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if self.code == Code::Unauthenticated {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
