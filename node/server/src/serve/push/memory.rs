//! Bounds the memory of the pushes in flight, by counting their requests as they arrive.
//!
//! A push that does not fit is refused instead of delayed. The unread data of waiting calls would fill the flow-control
//! window of their connection, and block all other calls on it.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use featuregrid_base::memory;
use featuregrid_protocol::limits::GRPC_REQUEST_BYTES_MAX;
use futures_util::{StreamExt as _, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::serve::push_outcome::PushOutcome;
use crate::serve::service::DEADLINE_MAX;

const PATHS: [&str; 2] = ["/featuregrid.v1.FeatureGrid/Push", "/featuregrid.v1.FeatureGrid/PushMany"];
/// Requests up to this size are not counted, so that large batches never keep out single events.
const FREE_BYTES: usize = 64 << 10;

/// One permit for each byte. Pushes over gRPC and over HTTP share it.
static BUDGET: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(budget_bytes())));

/// The bytes of all requests in flight. A push takes about three times its request until it is appended. The smallest
/// share has room for two gRPC requests.
pub(in crate::serve) fn budget_bytes() -> usize {
    memory::share(8, 1 << 30)
}

pub(in crate::serve) fn limit_memory(routes: Router) -> Router {
    routes.layer(middleware::from_fn(admit))
}

async fn admit(request: Request, next: Next) -> Response {
    if !PATHS.contains(&request.uri().path()) {
        return next.run(request).await;
    }

    let (head, body) = request.into_parts();
    // The decoder refuses a longer request by the length at its beginning.
    match receive(&mut body.into_data_stream(), GRPC_REQUEST_BYTES_MAX + FREE_BYTES).await {
        Ok(ReceivedPush { chunks, memory }) => {
            let body = Body::from_stream(stream::iter(chunks).map(Ok::<_, Infallible>));
            let reply = next.run(Request::from_parts(head, body)).await;
            drop(memory);
            reply
        }
        Err(status) => refusal(&status).into_http(),
    }
}

/// The part of the budget that one push holds until this is dropped.
#[derive(Default)]
pub(in crate::serve) struct PushMemory {
    bytes: usize,
    permits: Vec<OwnedSemaphorePermit>,
}

impl PushMemory {
    pub(in crate::serve) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts a further chunk of the request. Fails if the budget is exhausted.
    pub(in crate::serve) fn charge(&mut self, bytes: usize) -> Result<(), Status> {
        self.bytes += bytes;
        if self.bytes > FREE_BYTES {
            let permit = Arc::clone(&BUDGET).try_acquire_many_owned(bytes as u32).map_err(|_| {
                Status::unavailable(
                    "other pushes are using all the memory that the node reserves for pushes; try again, or send fewer batches at a time",
                )
            })?;
            self.permits.push(permit);
        }
        Ok(())
    }
}

#[derive(Default)]
pub(in crate::serve) struct ReceivedPush {
    pub(in crate::serve) chunks: Vec<Bytes>,
    pub(in crate::serve) memory: PushMemory,
}

/// Receives a body until it ends, or has exceeded `bytes_max`.
pub(in crate::serve) async fn receive(body: &mut BodyDataStream, bytes_max: usize) -> Result<ReceivedPush, Status> {
    let receiving = async {
        let mut push = ReceivedPush::default();
        while push.memory.bytes <= bytes_max
            && let Some(chunk) = body.next().await
        {
            let chunk = chunk.map_err(|_| Status::cancelled("its request was cut off"))?;
            if let Err(exhausted) = push.memory.charge(chunk.len()) {
                drop(push);
                discard(body).await;
                return Err(exhausted);
            }
            push.chunks.push(chunk);
        }
        Ok(push)
    };
    let received = tokio::time::timeout(DEADLINE_MAX, receiving).await;
    received.unwrap_or_else(|_| Err(Status::deadline_exceeded("its request did not arrive in time")))
}

/// Reads the rest of a refused request, because a client that is still sending may take an early reply for a reset.
pub(in crate::serve) async fn discard(body: &mut BodyDataStream) {
    let reading = async { while let Some(Ok(_)) = body.next().await {} };
    // After the timeout, the reply is sent anyway.
    let _ = tokio::time::timeout(DEADLINE_MAX, reading).await;
}

/// Clients repeat a call that has `retry-after`, or send it to another node.
fn refusal(cause: &Status) -> Status {
    let mut status = PushOutcome::NotAppended.explain(cause);
    status.metadata_mut().insert("retry-after", MetadataValue::from_static("1"));
    status
}
