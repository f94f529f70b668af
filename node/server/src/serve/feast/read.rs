//! A read through Feast's HTTP API.
//!
//! One timeout covers receiving the body, waiting for admission and the read. A reply has a single evaluation time,
//! returned in the header `featuregrid-instant`; `featuregrid get --as-of` with that time returns the same values.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use featuregrid_access::CallerIdentity;
use featuregrid_actors::sinks::{CallKind, DecisionCall};
use featuregrid_actors::window::AsOf;
use featuregrid_admission::{ReadTicket, ReplyBody, ReplyProtocol, UnsentReplies};
use featuregrid_base::clock;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::limits::{FEAST_BODY_BYTES_MAX, FEAST_REQUEST_TIME_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use futures_util::FutureExt as _;
use tracing::Instrument as _;

use super::error::FeastError;
use super::flags::{FeastFlags, FlagDetail};
use super::http::JSON;
use super::names::FeastNames;
use super::reply;
use super::request::{FeastQuery, parse_query};
use crate::joins::{ReadConditions, RequestAnswers};
use crate::listening::ReadHandler;
use crate::node::Node;
use crate::node::clock_check::WrongClock;
use crate::routing::ReadError;
use crate::serve::decisions;
use crate::serve::name_cache::NameCache;
use crate::serve::receive::{ReceiveError, receive};
use crate::serve::resolved::AnswerColumns;
use crate::serve::service::caller;
use crate::telemetry::metrics::ReadApi;
use crate::telemetry::{ClientLibrary, RequestOutcome, traceparent, traces};

const EVALUATION_TIME_HEADER: HeaderName = HeaderName::from_static("featuregrid-instant");
const DEPRECATIONS_HEADER: HeaderName = HeaderName::from_static("featuregrid-deprecated");
const DECISION_ID_HEADER: HeaderName = HeaderName::from_static("featuregrid-decision-id");
const FLAGS_HEADER: HeaderName = HeaderName::from_static("featuregrid-flags");
const MISSING_VALUES_HEADER: HeaderName = HeaderName::from_static("featuregrid-missing-request-values");
const TIMEOUT: Duration = FEAST_REQUEST_TIME_MAX.to_duration();
/// The read times out this much earlier than the request, so that the client gets the specific error.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);

struct HandlerState {
    node: Arc<Node>,
    names: NameCache<FeastNames>,
}

struct FeastAnswer {
    evaluation_time: Timestamp,
    reply: String,
    deprecations: Option<HeaderValue>,
    flags: FeastFlags,
    missing_request_values: Vec<String>,
}

pub(super) fn handler(node: Arc<Node>) -> ReadHandler {
    let state = Arc::new(HandlerState { node, names: NameCache::new() });
    Arc::new(move |request, unsent| get_online_features(Arc::clone(&state), request, unsent).boxed())
}

async fn get_online_features(state: Arc<HandlerState>, request: Request, unsent: Arc<UnsentReplies>) -> Response {
    let begin = clock::monotonic();
    let trace_parent = caller(request.headers());
    let span = traceparent::read_span("feast", trace_parent);
    let _traced = traces::span("read", trace_parent);

    let response = respond(&state, request, unsent).instrument(span).await.into_response();

    let outcome = match response.status() {
        StatusCode::OK => RequestOutcome::Ok,
        StatusCode::SERVICE_UNAVAILABLE => RequestOutcome::Unavailable,
        status if status.is_client_error() => RequestOutcome::Invalid,
        _ => RequestOutcome::Error,
    };
    state.node.metrics.record_request(ClientLibrary::Feast);
    state.node.metrics.record_read(ReadApi::Feast, outcome, clock::monotonic() - begin);
    response
}

async fn respond(state: &HandlerState, request: Request, unsent: Arc<UnsentReplies>) -> Result<Response, FeastError> {
    // The ticket is the read's place in admission control, and accounts for its memory.
    let ticket = state.node.router.admission().ticket(unsent.class(), TIMEOUT);
    let (Parts { extensions, uri, headers, .. }, request_body) = request.into_parts();
    let caller = CallerIdentity::of(&extensions);
    let decision_id = headers.get(DECISION_ID_HEADER).map_or(Ok(""), |id| str::from_utf8(id.as_bytes()));
    let decision_id = decision_id.map_err(|_| FeastError::bad_request("the decision id is not UTF-8"))?;
    let request_body = receive(request_body, FEAST_BODY_BYTES_MAX, &ticket).await?;

    // The future is boxed, because each enclosing future would otherwise copy its state.
    let answered = tokio::time::timeout_at(
        ticket.expires().into(),
        ticket.run(|| answer(state, caller, &request_body, FlagDetail::of(&uri), decision_id, &ticket).boxed()),
    );
    let FeastAnswer { evaluation_time, reply, deprecations, flags, missing_request_values } =
        answered.await.map_err(|_| ReceiveError::Slow)??;

    let reply_body = Body::new(ReplyBody::new(reply.into_bytes(), ReplyProtocol::Http, &ticket, unsent));
    Ok((
        JSON,
        [(EVALUATION_TIME_HEADER, reply::format_timestamp(evaluation_time))],
        deprecations.map(|value| [(DEPRECATIONS_HEADER, value)]),
        names_header(FLAGS_HEADER, &flags.names().collect::<Vec<_>>()),
        names_header(MISSING_VALUES_HEADER, &missing_request_values),
        reply_body,
    )
        .into_response())
}

/// A header with a list of names; `None` if there are none.
fn names_header(header: HeaderName, names: &[impl Borrow<str>]) -> Option<[(HeaderName, String); 1]> {
    (!names.is_empty()).then(|| [(header, names.join(","))])
}

/// Parses the request, reads its features and encodes the reply. The memory of the reply is reserved in two steps: an
/// estimate before the read, and the size of its texts and lists afterwards, when their lengths are known.
async fn answer(
    HandlerState { node, names }: &HandlerState,
    caller: &CallerIdentity,
    body: &[u8],
    detail: FlagDetail,
    decision_id: &str,
    ticket: &Arc<ReadTicket>,
) -> Result<FeastAnswer, FeastError> {
    let wrong_clock = |error: WrongClock| FeastError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    node.clock.require_right().map_err(wrong_clock)?;

    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let plan = node.router.plan();
        let query = parse_query(&plan, caller, names, body)?;
        // The requested feature names, resolved to results of the plan's views.
        let resolved = &query.names.resolved;
        let service = &resolved.service;
        decisions::check_id(decision_id, service).map_err(FeastError::bad_request)?;
        tracing::Span::current().record("entities", query.rows);
        let estimated_size = resolved.size(reply::WIDTH);
        ticket.reserve(query.rows, estimated_size)?;

        let (evaluation_time, answers) = match read_at_common_time(node, &plan, &query, ticket).await {
            // The definitions changed during the read: resolve the names again.
            Err(ReadError::Redefined) if backoff.pause_before(ticket.expires() - DEADLINE_MARGIN).await => continue,
            Err(error @ (ReadError::TooManySteps | ReadError::TooLarge)) => {
                return Err(FeastError::bad_request(error.to_string()));
            }
            answered => answered?,
        };

        // A selection is one view with the results that are requested from it.
        let (selections, by_selection) = answers.columns();
        let columns = AnswerColumns { selections: &selections, answers: &by_selection };
        let variable_bytes = resolved.variable_bytes(columns);
        resolved.check_lists(columns, variable_bytes, reply::WIDTH).map_err(FeastError::bad_request)?;
        ticket.reserve_variable(variable_bytes)?;

        // Report the read to the sinks that log reads, to the sampler of feature health, and to the usage statistics.
        node.sinks.log_answers(&plan, &answers);
        if plan.logs_decisions(service) {
            let served = decisions::served_call(&plan, &query.groups, query.read.views(), &query.sent, columns);
            let call = DecisionCall { id: decision_id, service, kind: CallKind::Read { first_row: 0 } };
            node.sinks.log_decision(call, &served);
        }
        resolved.sample(node, &plan, columns);
        resolved.record_use(node, &plan, caller);
        let (reply, flags) =
            reply::encode(&query, columns, variable_bytes, detail, &node.metrics.feature_status(&plan));
        let deprecations = query.names.deprecations.clone();
        let missing_request_values = query.missing_request_values.clone();
        return Ok(FeastAnswer { evaluation_time, reply, deprecations, flags, missing_request_values });
    }
}

/// Reads all entities at one evaluation time, usually the wall clock.
///
/// An entity with events ahead of the clock is evaluated just after its newest event. If that happens, all entities are
/// read again at the latest such time.
async fn read_at_common_time<'q>(
    node: &Node,
    plan: &Plan,
    query: &'q FeastQuery<'_>,
    ticket: &Arc<ReadTicket>,
) -> Result<(Timestamp, RequestAnswers<'q>), ReadError> {
    let clock = clock::wall();
    let answers = read(node, plan, query, AsOf::Now { clock }, ticket).await?;
    let furthest = answers.iter().map(|answer| answer.context.evaluation_time).max();
    match furthest.filter(|furthest| *furthest > clock) {
        None => Ok((clock, answers)),
        Some(furthest) => {
            drop(answers);
            Ok((furthest, read(node, plan, query, AsOf::At(furthest), ticket).await?))
        }
    }
}

async fn read<'q>(
    node: &Node,
    plan: &Plan,
    query: &'q FeastQuery<'_>,
    as_of: AsOf,
    ticket: &Arc<ReadTicket>,
) -> Result<RequestAnswers<'q>, ReadError> {
    let times = &vec![as_of; query.rows];
    let conditions = ReadConditions {
        router: &node.router,
        metrics: Some(&node.metrics),
        plan,
        times,
        at_least: &OffsetVector::default(),
        max_staleness: None,
        deadline: ticket.expires() - DEADLINE_MARGIN,
        ticket: Some(ticket),
    };
    conditions.read(&query.read, &query.groups, &query.sent).await
}
