//! Follows the reply of an admitted call: counts its bytes, ends a stream whose caller has lost the role, and records
//! the outcome.
//!
//! A call has a `permit` while it is counted against the caller's rate limits, and `audited` holds its audit line until
//! the outcome is written.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::{HeaderMap, StatusCode};
use tonic::{Code, Status};

use super::GuardedCall;
use crate::audit::AuditLine;
use crate::authenticator::CallerCredential;
use crate::counts::AccessOutcome;
use crate::limits::CallPermit;
use crate::refusal::CallRefusal;

pub(super) async fn follow(mut call: GuardedCall, handler: impl Future<Output = Response>) -> Response {
    let response = handler.await;
    // An RPC that fails before its first message has its status in the headers.
    let code = grpc_code(response.headers());
    if code == Some(Code::PermissionDenied) || response.status() == StatusCode::FORBIDDEN {
        call.record_denial(response.extensions().get());
    } else if let Some(code) = code {
        call.finish(code);
    }

    // Without limits or an audit, nothing is left to do. A stream never returns here, because all streams are audited.
    if call.permit.is_none() && call.audited.is_none() {
        return response;
    }
    response.map(|body| Body::new(FollowedBody { body, call }))
}

fn grpc_code(headers: &HeaderMap) -> Option<Code> {
    Some(Code::from_bytes(headers.get(Status::GRPC_STATUS)?.as_bytes()))
}

/// The name of a code, such as `not_found`.
fn snake_case_name(code: Code) -> String {
    let mut name = String::new();
    for character in format!("{code:?}").chars() {
        if character.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.extend(character.to_lowercase());
    }
    name
}

impl GuardedCall {
    /// Records that the handler refused the call, because it concerns an object outside the caller's grants.
    fn record_denial(&mut self, status: Option<&Status>) {
        self.permit = None;
        let why = status.map(|status| format!("{:.400}", status.message())).unwrap_or_default();
        self.object = if self.object.is_empty() { why } else { format!("{}: {why}", self.object) };

        let Some(line) = self.audited.take() else { return self.record_refusal(AccessOutcome::Denied, None) };
        self.count(AccessOutcome::Denied);
        let outcome = AccessOutcome::Denied.name().to_owned();
        self.control.audit.write(AuditLine { outcome, object: self.object.clone(), ..line });
    }

    /// Releases the permit and audits the outcome. Called before the last frame is sent, so that the caller's next call
    /// finds this one ended.
    fn finish(&mut self, code: Code) {
        self.permit = None;
        let Some(line) = self.audited.take() else { return };
        self.control.audit.write(AuditLine { outcome: snake_case_name(code), ..line });
    }

    /// Authorizes a running stream again, under the current rules.
    fn check_again(&mut self) -> Result<(), CallRefusal> {
        let rules = self.control.rules.get();
        if rules.open.contains(&self.api) {
            return Ok(());
        }
        // The port needed no credential when the call began, but needs one now.
        if matches!(self.credential, CallerCredential::Needless) {
            self.credential = CallerCredential::Missing;
        }

        // A scope is the set of objects that the caller may access, and `None` means all objects. The stream continues
        // only if the scope is unrestricted or unchanged.
        let roles = self.audience.roles();
        let before = self.identity.as_ref().and_then(|identity| identity.scope(roles));
        let identified = self.control.authenticator.identify_now(&rules, &self.credential);
        match self.authorize(identified)?.scope(roles) {
            current if current.is_none() || current == before => Ok(()),
            _ => Err(CallRefusal::new(Code::PermissionDenied, "the grants of the caller have changed; call again")),
        }
    }
}

impl Drop for GuardedCall {
    /// Ends an unfinished call as cancelled: the caller has left, or its deadline has passed.
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}

struct FollowedBody {
    body: Body,
    call: GuardedCall,
}

impl HttpBody for FollowedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Self { body, call } = self.get_mut();
        let mut frame = match ready!(Pin::new(&mut *body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            ended => return Poll::Ready(ended),
        };

        if call.is_stream
            && frame.is_data()
            && let Err(refusal) = call.check_again()
        {
            let mut trailers = HeaderMap::new();
            refusal.status().add_header(&mut trailers).map_err(axum::Error::new)?;
            frame = Frame::trailers(trailers);
            *body = Body::empty();
        }

        if let Some(CallPermit(meter)) = &call.permit
            && let Some(bytes) = frame.data_ref()
        {
            meter.charge(bytes.len(), Instant::now());
        }
        if let Some(code) = frame.trailers_ref().and_then(grpc_code) {
            call.finish(code);
        } else if body.is_end_stream() {
            call.finish(Code::Ok);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
