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
use featuregrid_actors::shard::{ResultSelection, ViewAnswer};
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::limits::{FEAST_BODY_BYTES_MAX, FEAST_REQUEST_TIME_MAX, FEAST_REQUESTS_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::ValueStatus;
use tokio::sync::Semaphore;
use tracing::{Instrument as _, field};

use super::error::FeastError;
use super::reply;
use super::request::{FeastQuery, parse_query};
use crate::joins::{ReadConditions, RequestAnswers};
use crate::node::Node;
use crate::node::clock_check::WrongClock;
use crate::routing::ReadError;
use crate::telemetry::{ClientLibrary, RequestOutcome, feature_status, traceparent, traces};

const EVALUATION_TIME_HEADER: HeaderName = HeaderName::from_static("featuregrid-instant");
pub(super) const JSON: [(HeaderName, HeaderValue); 1] =
    [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
/// The read times out this much earlier than the request, so that the client gets the specific error.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);

struct HandlerState {
    node: Arc<Node>,
    serving: Arc<AtomicBool>,
    permits: Semaphore,
}

pub(super) fn router(node: Arc<Node>, serving: Arc<AtomicBool>) -> Router {
    let state = Arc::new(HandlerState { node, serving, permits: Semaphore::new(FEAST_REQUESTS_MAX) });
    let push = "features are computed from events; push the event itself (`featuregrid push`, or Push over gRPC), or produce it to the topic of the source";
    let live = "materialization is not needed; features are updated when an event is read";
    let vectors = "vector search is not supported";
    // Each handler reads the body: otherwise the connection would end without notice.
    Router::new()
        .route("/get-online-features", post(get_online_features))
        .route("/health", get(health))
        .route("/push", post(async move |_: Bytes| not_implemented(push)))
        .route("/write-to-online-store", post(async move |_: Bytes| not_implemented(push)))
        .route("/materialize", post(async move |_: Bytes| not_implemented(live)))
        .route("/materialize-incremental", post(async move |_: Bytes| not_implemented(live)))
        .route("/search", post(async move |_: Bytes| not_implemented(vectors)))
        .route("/retrieve-online-documents", post(async move |_: Bytes| not_implemented(vectors)))
        .fallback(async |uri: http::Uri, _: Bytes| {
            let known = "/get-online-features (POST) and /health (GET)";
            FeastError::new(StatusCode::NOT_FOUND, format!("there is no {}; available: {known}", uri.path()))
        })
        .method_not_allowed_fallback(async |uri: http::Uri, method: http::Method, _: Bytes| {
            FeastError::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not support {method}", uri.path()))
        })
        .layer(DefaultBodyLimit::max(FEAST_BODY_BYTES_MAX))
        .with_state(state)
}

fn not_implemented(instead: &str) -> FeastError {
    FeastError::new(StatusCode::NOT_IMPLEMENTED, instead)
}

async fn health(State(state): State<Arc<HandlerState>>) -> StatusCode {
    if state.serving.load(Ordering::Relaxed) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn get_online_features(State(state): State<Arc<HandlerState>>, request: Request) -> Response {
    let begin = clock::monotonic();
    let span = tracing::debug_span!(
        "read",
        api = "feast",
        entities = field::Empty,
        trace_id = field::Empty,
        parent_id = field::Empty
    );
    let caller = request.headers().get(traceparent::HEADER).map(HeaderValue::as_bytes);
    traceparent::record_ids(&span, caller);
    let _traced = traces::span("read", caller);
    let response = answer_with_timeout(&state, request).instrument(span).await;
    let outcome = match response.status() {
        StatusCode::OK => RequestOutcome::Ok,
        StatusCode::SERVICE_UNAVAILABLE => RequestOutcome::Unavailable,
        status if status.is_client_error() => RequestOutcome::Invalid,
        _ => RequestOutcome::Error,
    };
    state.node.metrics.record_request(ClientLibrary::Feast);
    state.node.metrics.record_read("feast", outcome, clock::monotonic() - begin);
    response
}

async fn answer_with_timeout(state: &HandlerState, request: Request) -> Response {
    let time = Duration::from_micros(FEAST_REQUEST_TIME_MAX.0.unsigned_abs());
    let deadline = Instant::now() + time;
    match tokio::time::timeout_at(deadline.into(), answer(state, request, deadline)).await {
        Ok(Ok((evaluation_time, body))) => {
            (JSON, [(EVALUATION_TIME_HEADER, reply::format_timestamp(evaluation_time))], body).into_response()
        }
        Ok(Err(error)) => error.into_response(),
        Err(_) => {
            let message = format!(
                "the request took longer than {FEAST_REQUEST_TIME_MAX}; the node is overloaded, or the body was sent slowly"
            );
            FeastError::new(StatusCode::SERVICE_UNAVAILABLE, message).into_response()
        }
    }
}

async fn answer(state: &HandlerState, request: Request, deadline: Instant) -> Result<(Timestamp, String), FeastError> {
    // Acquired before the body is read, so that queued requests use no memory for it.
    let permit = state.permits.acquire().await;
    let _permit = permit.map_err(|_| FeastError::new(StatusCode::SERVICE_UNAVAILABLE, "the server is stopping"))?;
    let body = Bytes::from_request(request, &()).await;
    let body = body.map_err(|refused| match refused.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!("the request has more than {FEAST_BODY_BYTES_MAX} bytes; request fewer entities");
            FeastError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
        }
        status => FeastError::new(status, refused.body_text()),
    })?;
    let wrong_clock = |error: WrongClock| FeastError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    state.node.clock.require_right().map_err(wrong_clock)?;
    let deadline = deadline - DEADLINE_MARGIN;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let plan = state.node.router.plan();
        let query = parse_query(&plan, &body)?;
        let entities = query.groups.iter().map(|group| group.keys.len()).max().unwrap_or(0);
        tracing::Span::current().record("entities", entities);
        let (evaluation_time, answers) = match read_at_common_time(&state.node, &plan, &query, deadline).await {
            // The definitions changed during the read: resolve the names again.
            Err(ReadError::Redefined) if backoff.pause_before(deadline).await => continue,
            answered => answered?,
        };
        state.node.sinks.log_answers(&plan, &answers);
        let (selections, answers) = answers.columns();
        let sampler = &state.node.health.sampler;
        sampler.sample_read(&plan, &state.node.progress, &query.requested.results, &selections, &answers);
        count(&state.node.metrics.feature_status(&plan), &query, &selections, &answers);
        return Ok((evaluation_time, reply::encode(&query, &selections, &answers)));
    }
}

/// Counts the statuses that the reply has.
fn count(
    counters: &feature_status::FeatureStatusCounters,
    query: &FeastQuery<'_>,
    selections: &[ResultSelection],
    answers: &[Vec<ViewAnswer<'_>>],
) {
    for (selection, answers) in selections.iter().zip(answers) {
        let requested = query.requested.results.iter().filter(|wanted| wanted.view == selection.view);
        let mut counts = [0; ValueStatus::ALL.len()];
        for place in requested.filter_map(|wanted| selection.index_of(wanted.result)) {
            answers.iter().for_each(|answer| counts[answer.readings.at(place).status as usize] += 1);
        }
        feature_status::add(counters, selection.view, counts);
    }
}

/// Reads all groups at one evaluation time: the wall clock or, if a read at "now" counts events ahead of the clock, one
/// microsecond after the latest of them.
async fn read_at_common_time<'q>(
    node: &Node,
    plan: &Plan,
    query: &'q FeastQuery<'_>,
    deadline: Instant,
) -> Result<(Timestamp, RequestAnswers<'q>), ReadError> {
    let clock = clock::wall();
    let answers = read(node, plan, query, AsOf::Now { clock }, deadline).await?;
    let furthest = answers.columns().1.iter().flatten().map(|answer| answer.context.evaluation_time).max();
    match furthest.filter(|furthest| *furthest > clock) {
        None => Ok((clock, answers)),
        Some(furthest) => Ok((furthest, read(node, plan, query, AsOf::At(furthest), deadline).await?)),
    }
}

async fn read<'q>(
    node: &Node,
    plan: &Plan,
    query: &'q FeastQuery<'_>,
    as_of: AsOf,
    deadline: Instant,
) -> Result<RequestAnswers<'q>, ReadError> {
    let times = &vec![as_of; query.groups.first().map_or(0, |group| group.keys.len())];
    let conditions = ReadConditions {
        router: &node.router,
        metrics: Some(&node.metrics),
        plan,
        times,
        at_least: &OffsetVector::default(),
        max_staleness: None,
        deadline,
    };
    conditions.read(&query.read, &query.groups, &query.sent).await
}
