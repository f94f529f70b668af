//! Routes and limits of Feast's HTTP API.
//!
//! One timeout covers waiting for a permit, receiving the body and the read. A reply has a single evaluation time,
//! returned in the header `featuregrid-instant`; `featuregrid get --as-of` with that time returns the same values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Router, http};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::limits::{FEAST_BODY_BYTES_MAX, FEAST_REQUEST_TIME_MAX, FEAST_REQUESTS_MAX};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::ValueStatus;
use tokio::sync::Semaphore;
use tracing::{Instrument as _, field};

use super::refusal::Refusal;
use super::reply;
use super::request::{Question, question};
use crate::clock;
use crate::node::Node;
use crate::routing::{EntityLookup, RETRY_INTERVAL, ReadError, RoutedRead, ViewAnswer};
use crate::telemetry::{Ended, Stage, answered, traceparent, traces};

const INSTANT: HeaderName = HeaderName::from_static("featuregrid-instant");
pub(super) const JSON: [(HeaderName, HeaderValue); 1] =
    [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
/// The read times out this much earlier than the request, so that the client gets the specific error.
const ON_THE_WAY: Duration = Duration::from_millis(100);

struct Shared {
    node: Arc<Node>,
    serving: Arc<AtomicBool>,
    turns: Semaphore,
}

pub(super) fn router(node: Arc<Node>, serving: Arc<AtomicBool>) -> Router {
    let shared = Arc::new(Shared { node, serving, turns: Semaphore::new(FEAST_REQUESTS_MAX) });
    let push = "features are computed from events; push the event itself (`featuregrid push`, or Push over gRPC), or produce it to the topic of the source";
    let live = "materialization is not needed; features are updated when an event is read";
    let vectors = "vector search is not supported";
    Router::new()
        .route("/get-online-features", post(get_online_features))
        .route("/health", get(health))
        .route("/push", post(async move || absent(push)))
        .route("/write-to-online-store", post(async move || absent(push)))
        .route("/materialize", post(async move || absent(live)))
        .route("/materialize-incremental", post(async move || absent(live)))
        .route("/search", post(async move || absent(vectors)))
        .route("/retrieve-online-documents", post(async move || absent(vectors)))
        .fallback(async |uri: http::Uri| {
            let known = "/get-online-features (POST) and /health (GET)";
            Refusal::new(StatusCode::NOT_FOUND, format!("there is no {}; available: {known}", uri.path()))
        })
        .method_not_allowed_fallback(async |uri: http::Uri, method: http::Method| {
            Refusal::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not support {method}", uri.path()))
        })
        .layer(DefaultBodyLimit::max(FEAST_BODY_BYTES_MAX))
        .with_state(shared)
}

fn absent(instead: &str) -> Refusal {
    Refusal::new(StatusCode::NOT_IMPLEMENTED, instead)
}

async fn health(State(shared): State<Arc<Shared>>) -> StatusCode {
    if shared.serving.load(Ordering::Relaxed) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn get_online_features(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let begin = clock::monotonic();
    let span = tracing::debug_span!(
        "read",
        api = "feast",
        entities = field::Empty,
        trace_id = field::Empty,
        parent_id = field::Empty
    );
    let caller = request.headers().get(traceparent::HEADER).map(HeaderValue::as_bytes);
    traceparent::note(&span, caller);
    let _traced = traces::span("read", caller);
    let response = within(&shared, request).instrument(span).await;
    let ended = match response.status() {
        StatusCode::OK => Ended::Ok,
        StatusCode::SERVICE_UNAVAILABLE => Ended::Unavailable,
        status if status.is_client_error() => Ended::Invalid,
        _ => Ended::Error,
    };
    shared.node.metrics.read("feast", ended, clock::monotonic() - begin);
    response
}

async fn within(shared: &Shared, request: Request) -> Response {
    let time = Duration::from_micros(FEAST_REQUEST_TIME_MAX.0.unsigned_abs());
    let deadline = Instant::now() + time;
    match tokio::time::timeout_at(deadline.into(), answer(shared, request, deadline)).await {
        Ok(Ok((instant, body))) => (JSON, [(INSTANT, reply::instant(instant))], body).into_response(),
        Ok(Err(refusal)) => refusal.into_response(),
        Err(_) => {
            let message = format!(
                "the request took longer than {FEAST_REQUEST_TIME_MAX}; the node is overloaded, or the body was sent slowly"
            );
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, message).into_response()
        }
    }
}

async fn answer(shared: &Shared, request: Request, deadline: Instant) -> Result<(Timestamp, String), Refusal> {
    // Acquired before the body is read, so that queued requests use no memory for it.
    let turn = shared.turns.acquire().await;
    let _turn = turn.map_err(|_| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the server is stopping"))?;
    let body = Bytes::from_request(request, &()).await;
    let body = body.map_err(|refused| match refused.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!("the request has more than {FEAST_BODY_BYTES_MAX} bytes; request fewer entities");
            Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, message)
        }
        status => Refusal::new(status, refused.body_text()),
    })?;
    let deadline = deadline - ON_THE_WAY;
    loop {
        let plan = shared.node.router.plan();
        let question = question(&plan, &body)?;
        let entities = question.groups.iter().map(|group| group.keys.len()).max().unwrap_or(0);
        tracing::Span::current().record("entities", entities);
        let (instant, answers) = match ask(&shared.node, plan.index, &question, deadline).await {
            // The definitions changed during the read: resolve the names again.
            Err(ReadError::Redefined) if Instant::now() + RETRY_INTERVAL < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            answered => answered?,
        };
        count(&shared.node.metrics.answered(&plan), &question, &answers);
        return Ok((instant, reply::encode(&question, &answers)));
    }
}

/// Counts the statuses that the reply has.
fn count(counters: &answered::Counters, question: &Question<'_>, answers: &[Vec<Vec<ViewAnswer>>]) {
    for (group, rows) in question.groups.iter().zip(answers) {
        for (column, selection) in group.selections.iter().enumerate() {
            let mut counts = [0; ValueStatus::ALL.len()];
            for reading in rows.iter().flat_map(|views| &views[column].0.readings) {
                counts[reading.status as usize] += 1;
            }
            answered::add(counters, selection.view, counts);
        }
    }
}

/// Reads all groups at one evaluation time: the wall clock or, if a read at "now" counts events ahead of the clock, one
/// microsecond after the latest of them.
async fn ask(
    node: &Node,
    index: ControlIndex,
    question: &Question<'_>,
    deadline: Instant,
) -> Result<(Timestamp, Vec<Vec<Vec<ViewAnswer>>>), ReadError> {
    let clock = clock::wall();
    let answers = read(node, index, question, AsOf::Now { clock }, deadline).await?;
    let instants = answers.iter().flatten().flatten().map(|(reading, _)| reading.evaluation_time);
    match instants.max().filter(|furthest| *furthest > clock) {
        None => Ok((clock, answers)),
        Some(furthest) => Ok((furthest, read(node, index, question, AsOf::At(furthest), deadline).await?)),
    }
}

async fn read(
    node: &Node,
    index: ControlIndex,
    question: &Question<'_>,
    as_of: AsOf,
    deadline: Instant,
) -> Result<Vec<Vec<Vec<ViewAnswer>>>, ReadError> {
    let mut answers = Vec::with_capacity(question.groups.len());
    for group in &question.groups {
        let entities = group.keys.iter().map(|key| EntityLookup { key: Arc::clone(key), as_of }).collect();
        let selections = group.selections.as_slice().into();
        let sent = group.sent.as_slice().into();
        let asked = clock::monotonic();
        let at_least = OffsetVector::default();
        answers.push(node.router.read(RoutedRead { index, selections, sent, entities, at_least, deadline }).await?);
        node.metrics.spent(Stage::Read, clock::monotonic() - asked);
    }
    Ok(answers)
}
