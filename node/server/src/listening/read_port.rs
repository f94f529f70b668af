//! Dispatches each call on a port to its handler. Reads bypass the router and its middleware where possible.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, post};
use featuregrid_admission::{ReadAdmission, UnsentReplies};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tonic::Status;
use tower::ServiceExt as _;

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
static GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// A function that answers a read. The handler also receives the unsent replies of the connection, and must not block.
pub(crate) type ReadHandler = Arc<dyn Fn(Request, Arc<UnsentReplies>) -> BoxFuture<'static, Response> + Send + Sync>;

pub(crate) struct ReadPort {
    pub(crate) is_grpc: bool,
    /// The routes of all calls, including reads.
    pub(crate) routes: Router,
    pub(crate) read_path: &'static str,
    /// The handler that reads go to directly, or `None` if they must pass the layers of `routes`.
    pub(crate) shortcut: Option<ReadHandler>,
    pub(crate) admission: Arc<ReadAdmission>,
}

impl ReadPort {
    /// Starts a call, and applies its gRPC timeout. `caller` holds the request extensions that describe the connection.
    pub(super) fn call(
        &self,
        mut request: Request,
        caller: &Extensions,
        unsent: &Arc<UnsentReplies>,
    ) -> BoxFuture<'static, Response> {
        let timeout = grpc_timeout(request.headers()).filter(|_| self.is_grpc);
        let is_read = request.uri().path() == self.read_path && request.method() == Method::POST;

        let response = match &self.shortcut {
            Some(read) if is_read => read(request, Arc::clone(unsent)),
            _ => {
                // Short calls run in the connection's task. Any other call gets its own, so that it cannot delay them.
                let is_short = is_read || request.uri().path() == HEALTH_CHECK;
                request.extensions_mut().extend(caller.clone());
                let routed = self.routes.clone().oneshot(request).map(|Ok(response)| response);
                let failed = || StatusCode::INTERNAL_SERVER_ERROR.into_response();
                if is_short {
                    routed.boxed()
                } else {
                    in_own_task(routed).map(move |result| result.unwrap_or_else(failed)).boxed()
                }
            }
        };

        let Some(timeout) = timeout else { return response };
        let expired = |_| Status::cancelled("Timeout expired").into_http();
        tokio::time::timeout(timeout, response).map(move |result| result.unwrap_or_else(expired)).boxed()
    }
}

/// The route of reads for [`ReadPort::routes`]. An in-process call has no connection, so it gets an empty
/// `UnsentReplies`.
pub(crate) fn read_route(read: ReadHandler) -> MethodRouter {
    post(move |mut request: Request| {
        let unsent = request.extensions_mut().remove().unwrap_or_default();
        read(request, unsent)
    })
}

/// Runs work that would delay the other calls of its connection in a separate task. The task is cancelled with its
/// caller. Returns `None` if it panics.
pub(crate) async fn in_own_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    JoinSet::from_iter([work]).join_next().await?.ok()
}

pub(crate) fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    timeout(headers.get(&GRPC_TIMEOUT)?.to_str().ok()?)
}

/// Parses a timeout in gRPC's notation: at most eight digits and a unit, such as `250m` for 250 milliseconds.
fn timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_units() {
        assert_eq!(timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(timeout("99999999S"), Some(Duration::from_secs(99_999_999)));
        assert_eq!([timeout(""), timeout("m"), timeout("5x"), timeout("123456789S")], [None; 4]);
    }
}
