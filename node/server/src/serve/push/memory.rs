//! Bounds the memory of the pushes in flight, by counting their requests as they arrive.
//!
//! A push that does not fit is refused instead of delayed. The unread data of waiting calls would fill the flow-control
//! window of their connection, and block all other calls on it.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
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

pub(in crate::serve) fn limit_memory(routes: Router) -> Router {
    // A push takes about three times its request until it is appended. The smallest share has room for two requests.
    let budget = Arc::new(Semaphore::new(memory::share(8, 1 << 30)));
    routes.layer(middleware::from_fn_with_state(budget, admit))
}

async fn admit(State(budget): State<Arc<Semaphore>>, request: Request, next: Next) -> Response {
    if !PATHS.contains(&request.uri().path()) {
        return next.run(request).await;
    }

    let (head, body) = request.into_parts();
    let received = tokio::time::timeout(DEADLINE_MAX, receive(body, &budget)).await;
    match received.unwrap_or_else(|_| Err(Status::deadline_exceeded("its request did not arrive in time"))) {
        Ok(ReceivedPush { chunks, permits }) => {
            let body = Body::from_stream(stream::iter(chunks).map(Ok::<_, Infallible>));
            let reply = next.run(Request::from_parts(head, body)).await;
            drop(permits);
            reply
        }
        Err(status) => refusal(&status).into_http(),
    }
}

#[derive(Default)]
struct ReceivedPush {
    chunks: Vec<Bytes>,
    permits: Vec<OwnedSemaphorePermit>,
}

async fn receive(body: Body, budget: &Arc<Semaphore>) -> Result<ReceivedPush, Status> {
    let mut body = body.into_data_stream();
    let mut push = ReceivedPush::default();
    let mut length = 0;
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|_| Status::cancelled("its request was cut off"))?;
        length += chunk.len();
        if length > FREE_BYTES {
            let Ok(permit) = Arc::clone(budget).try_acquire_many_owned(chunk.len() as u32) else {
                drop(push);
                // Read the rest, because a client that is still sending may take an early reply for a reset.
                while let Some(Ok(_)) = body.next().await {}
                return Err(Status::unavailable(
                    "other pushes take the node's memory for them; try again, or send fewer batches at a time",
                ));
            };
            push.permits.push(permit);
        }
        push.chunks.push(chunk);

        // The decoder refuses such a request by the length at its beginning.
        if length > GRPC_REQUEST_BYTES_MAX + FREE_BYTES {
            break;
        }
    }
    Ok(push)
}

/// Clients repeat a call that has `retry-after`, or send it to another node.
fn refusal(cause: &Status) -> Status {
    let mut status = PushOutcome::NotAppended.explain(cause);
    status.metadata_mut().insert("retry-after", MetadataValue::from_static("1"));
    status
}
