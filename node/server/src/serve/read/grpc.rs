//! Handles a read as a unary gRPC call: message framing, the admission ticket, tracing and metrics.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use featuregrid_access::CallerIdentity;
use featuregrid_admission::{ReplyBody, ReplyProtocol, UnsentReplies};
use featuregrid_base::clock;
use featuregrid_protocol::limits::GRPC_REQUEST_BYTES_MAX;
use featuregrid_protocol::wire::BorrowedRequest;
use futures_util::FutureExt as _;
use tonic::Status;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataValue};
use tracing::Instrument as _;

use super::ReadService;
use crate::listening::{ReadHandler, in_own_task};
use crate::node::Node;
use crate::serve::name_cache::NameCache;
use crate::serve::receive::{ReceiveError, receive};
use crate::serve::service::{call_timeout, caller, client, deadline_margin, outcome};
use crate::telemetry::metrics::ReadApi;
use crate::telemetry::{traceparent, traces};

/// The size of gRPC's message prefix: a compression flag and the length of the message.
const PREFIX_BYTES: usize = 5;
/// A read whose keys exceed this size has dozens of entities. Such a read gets its own task, so that one connection can
/// use all cores.
const FEW_KEYS_BYTES: usize = 192;

pub(in crate::serve) fn handler(node: Arc<Node>) -> ReadHandler {
    let service = Arc::new(ReadService { node, layouts: NameCache::new() });
    Arc::new(move |request, unsent| call(Arc::clone(&service), request, unsent).boxed())
}

/// `unsent` tracks the replies that the connection has yet to send. The call's ticket is its place in admission
/// control, which limits the number and the memory of running reads.
fn call(service: Arc<ReadService>, request: Request, unsent: Arc<UnsentReplies>) -> impl Future<Output = Response> {
    let begin = clock::monotonic();
    let (head, body) = request.into_parts();
    let mut headers = head.headers;
    let extensions = head.extensions;

    let timeout = call_timeout(&headers);
    let ticket = service.node.router.admission().ticket(unsent.class(), timeout);
    // Stop a little before the client's timeout, so that the reply can still arrive.
    let deadline = ticket.expires() - deadline_margin(timeout);

    service.node.metrics.record_request(client(&headers));
    let trace_parent = caller(&headers);
    let log_span = traceparent::read_span("grpc", trace_parent);
    let trace_span = traces::span("read", trace_parent);

    // The reply reuses the header map of the request.
    headers.clear();
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);

    async move {
        let received = receive(body, PREFIX_BYTES + GRPC_REQUEST_BYTES_MAX, &ticket).await;
        let message = received.as_ref().ok().and_then(|request| request.get(PREFIX_BYTES..));
        let has_many_keys = message.is_some_and(|message| BorrowedRequest::keys_exceed(message, FEW_KEYS_BYTES));

        let service_for_work = Arc::clone(&service);
        let work = async move {
            let request = received?;
            let message = unframed(&request)?;
            let reply = ticket
                .run(|| service_for_work.answer(CallerIdentity::of(&extensions), message, &ticket, deadline))
                .await?;
            Ok(ReplyBody::new(reply, ReplyProtocol::Grpc, &ticket, unsent))
        };
        let work = work.instrument(log_span).boxed();
        let on_panic = || Err(Status::internal("the read has failed; see the node's log"));
        let answer = if has_many_keys { in_own_task(work).await.unwrap_or_else(on_panic) } else { work.await };

        service.node.metrics.record_read(ReadApi::Grpc, outcome(&answer), clock::monotonic() - begin);
        drop(trace_span);
        answer.map_or_else(Status::into_http, |body| {
            let mut response = Response::new(Body::new(body));
            *response.headers_mut() = headers;
            response
        })
    }
}

/// Checks and removes the gRPC prefix, whose first byte is 1 for a compressed message and otherwise 0.
fn unframed(request: &[u8]) -> Result<&[u8], Status> {
    match request.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => Ok(message),
        Some(([1, ..], _)) => {
            let mut status = Status::unimplemented("the request is compressed; send it without compression");
            status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
            Err(status)
        }
        _ => Err(Status::internal("the request is not exactly one complete message")),
    }
}

pub(super) fn framed(capacity: usize, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(PREFIX_BYTES + capacity);
    out.resize(PREFIX_BYTES, 0);
    write(&mut out);
    let length = (out.len() - PREFIX_BYTES) as u32;
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    out
}

impl From<ReceiveError> for Status {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Refused(refusal) => refusal.into(),
            ReceiveError::TooLarge => Self::out_of_range(format!(
                "the request is too large; the limit is {GRPC_REQUEST_BYTES_MAX} bytes: split it"
            )),
            ReceiveError::Slow => Self::deadline_exceeded("the request did not arrive within its deadline"),
            ReceiveError::Broken(error) => Self::unavailable(format!("cannot receive the request: {error}")),
        }
    }
}
