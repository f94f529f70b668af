//! Serves the connections of a port that answers reads.
//!
//! All calls of a connection run in the connection's task, because spawning a task would cost more than a short read
//! does. Each poll of that task is a *turn*: it advances the calls, drives the connection, and flushes the socket.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use featuregrid_admission::{StallWatch, UnsentReplies};
use featuregrid_base::retry::RetryPolicy;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use hyper::body::Incoming;
use hyper::http::{Extensions, Request};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::server::Connected;

use super::corked::{ClientStream, CorkedSocket};
use super::{CONNECTION_WINDOW_BYTES, PENDING_RESETS_MAX, ReadPort, STREAMS_MAX, ShutdownSignal};

/// Accepts connections until the shutdown signal, and returns when all of them have ended.
pub(super) async fn accept<S: ClientStream + Connected>(
    incoming: impl Stream<Item = io::Result<S>>,
    port: Arc<ReadPort>,
    shutdown: ShutdownSignal,
) -> Result<(), Infallible> {
    let stopping = watch::Sender::new(());
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    let mut incoming = Box::pin(incoming.take_until(shutdown.wait()));
    while let Some(accepted) = incoming.next().await {
        let Ok(stream) = accepted else {
            // For example, there is no free file descriptor.
            backoff.pause().await;
            continue;
        };
        backoff.reset();

        let mut caller = Extensions::new();
        caller.insert(stream.connect_info());
        #[expect(clippy::disallowed_methods, reason = "the calls of one connection")]
        tokio::spawn(serve(CorkedSocket::new(stream), caller, Arc::clone(&port), stopping.subscribe()));
    }

    drop(incoming);
    // Signal every connection, and wait until each has ended and dropped its receiver.
    stopping.send_replace(());
    stopping.closed().await;
    Ok(())
}

/// Runs one connection until it ends, breaks, or stalls with unsent replies. `caller` holds the request extensions that
/// describe the connection.
async fn serve(socket: CorkedSocket, mut caller: Extensions, port: Arc<ReadPort>, mut stopping: watch::Receiver<()>) {
    let unsent = Arc::<UnsentReplies>::default();
    caller.insert(Arc::clone(&unsent));
    let mut stall_watch = StallWatch::new(Arc::clone(&port.admission), Arc::clone(&unsent));

    let new_calls = NewCalls::default();
    let mut builder = Builder::new(new_calls.clone());
    builder.http1().timer(TokioTimer::new());
    builder
        .http2()
        .max_concurrent_streams(STREAMS_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .auto_date_header(!port.is_grpc);
    let builder = if port.is_grpc { builder.http2_only() } else { builder };

    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        port.call(request.map(Body::new), &caller, &unsent).map(Ok::<_, Infallible>)
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket.clone()), service));
    let mut stop = pin!(stopping.changed().fuse());
    let mut calls = FuturesUnordered::new();

    let turn = |context: &mut Context<'_>| {
        if stop.as_mut().poll(context).is_ready() {
            connection.as_mut().graceful_shutdown();
        }

        run_ready(&mut calls, context);
        let ended = connection.as_mut().poll(context);
        if let Poll::Ready(Err(error)) = &ended {
            tracing::debug!(%error, "a connection has failed");
        }
        // The socket buffers all writes until `poll_uncork` flushes them.
        let is_broken = matches!(socket.poll_uncork(context), Poll::Ready(Err(_)));

        // Start the calls that arrived while the connection was polled.
        let running = calls.len();
        calls.extend(new_calls.0.lock().drain(..));
        if calls.len() > running {
            run_ready(&mut calls, context);
        }

        if is_broken || ended.is_ready() { Poll::Ready(()) } else { stall_watch.poll_stalled(context) }
    };
    poll_fn(turn).await;
}

/// Polls the calls that are ready. This bypasses tokio's cooperative budget, because each further call would be polled
/// in vain after the budget is exhausted.
fn run_ready(calls: &mut FuturesUnordered<BoxFuture<'static, ()>>, context: &mut Context<'_>) {
    while tokio::task::unconstrained(calls.next()).poll_unpin(context) == Poll::Ready(Some(())) {}
}

/// The executor for hyper. Instead of spawning the calls that arrive in a turn, it collects them.
#[derive(Clone, Default)]
struct NewCalls(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for NewCalls {
    fn execute(&self, call: F) {
        self.0.lock().push(call.boxed());
    }
}
