//! The replies to a request with events, and the status of each failure. Only 200 acknowledges a request.

use std::error::Error as _;

use axum::Extension;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use featuregrid_access::CallRefusal;
use featuregrid_protocol::wire::v1::EventProblem;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::suitability::RequestRepetition;
use crate::serve::append::RefusedRecord;
use crate::serve::push::PushedBatch;
use crate::serve::push_outcome::PushOutcome;

pub(super) fn acknowledgement(pushed: &PushedBatch, is_idempotent: bool) -> Response {
    let list = |problems: &[EventProblem]| -> Value {
        problems.iter().map(|problem| json!({ "index": problem.index, "message": problem.message })).collect()
    };
    let reply = &pushed.reply;
    let body = json!({
        "appended": reply.appended,
        "token": reply.token.clone().unwrap_or_default().offsets,
        "visible": pushed.is_visible,
        "invalid": list(&reply.invalid),
        "late": list(&reply.late),
        "maybe_late": list(&reply.maybe_late),
        "warnings": list(&reply.warnings),
        "without_id": pushed.without_id,
        "idempotent": is_idempotent && pushed.without_id == 0,
        "missing_fields": reply.missing_fields,
        "deprecations": reply.deprecations,
    });
    json_response(StatusCode::OK, &body)
}

fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// Why a request is not acknowledged. Its response has a copy as an extension.
#[derive(Clone, Debug)]
pub(super) struct EventsFailure {
    status: StatusCode,
    outcome: PushOutcome,
    message: String,
}

impl EventsFailure {
    /// A failure before the append.
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, outcome: PushOutcome::NotAppended, message: message.into() }
    }

    /// Many senders repeat a request after any 5xx, so that status is used only if a repetition is safe.
    pub(super) fn of_push(error: &Status, repetition: &RequestRepetition) -> Self {
        let is_idempotent = *repetition == RequestRepetition::Safe;
        let outcome = PushOutcome::of(error);
        let is_refused = error.source().is_some_and(|source| source.is::<RefusedRecord>());
        let is_repeatable = is_idempotent || outcome == PushOutcome::NotAppended;
        let status = match outcome {
            _ if is_refused && is_repeatable => StatusCode::UNPROCESSABLE_ENTITY,
            PushOutcome::NotAppended => http_status(error.code()),
            PushOutcome::Unknown if is_idempotent => StatusCode::SERVICE_UNAVAILABLE,
            PushOutcome::Unknown | PushOutcome::Appended => StatusCode::CONFLICT,
        };
        let message = match repetition {
            RequestRepetition::Unsafe(why) if outcome == PushOutcome::Unknown => {
                format!("{}. Do not repeat the request: {why}", error.message())
            }
            _ => error.message().to_owned(),
        };
        Self { status, outcome, message }
    }

    pub(super) fn message(&self) -> &str {
        &self.message
    }
}

/// The status for events that were not appended. A state that an operator can change, such as a stopped source, is a
/// temporary failure.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<Status> for EventsFailure {
    fn from(error: Status) -> Self {
        Self::new(http_status(error.code()), error.message())
    }
}

impl From<&CallRefusal> for EventsFailure {
    fn from(refusal: &CallRefusal) -> Self {
        Self::new(refusal.http_status(), &refusal.message)
    }
}

impl IntoResponse for EventsFailure {
    fn into_response(self) -> Response {
        let mut response =
            json_response(self.status, &json!({ "error": self.message, "outcome": self.outcome.name() }));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        // A denial is attached to the response for the audit log.
        let denial =
            (self.status == StatusCode::FORBIDDEN).then(|| Extension(Status::permission_denied(&self.message)));
        (denial, Extension(self), response).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_invites_a_retry_only_if_that_is_safe() {
        let statuses = |outcome: PushOutcome| {
            let error = outcome.explain(&Status::failed_precondition("why"));
            let repetitions = [RequestRepetition::Safe, RequestRepetition::Unsafe("why".to_owned())];
            repetitions.map(|repetition| EventsFailure::of_push(&error, &repetition).status.as_u16())
        };
        assert_eq!(statuses(PushOutcome::NotAppended), [503, 503]);
        assert_eq!(statuses(PushOutcome::Unknown), [503, 409]);
        assert_eq!(statuses(PushOutcome::Appended), [409, 409]);
    }
}
