//! Events over HTTP: `POST /events/SOURCE` appends a batch through the code of `PushMany`.
//!
//! A request is acknowledged only when all its events are durable in the log. That includes invalid events, which
//! ingest then stores as dead letters.
//!
//! ```text
//! request -> adapt -> access control -> accept: sender -> body -> envelope -> push_batch -> reply
//! ```
//!
//! `sender` identifies the kind of request, and `suitability` checks its source. `body` receives and decompresses the
//! request, and `envelope` finds its events. `reply` has the node's own replies, and `firehose` translates them, and
//! the credential, for Amazon Data Firehose.

mod sender;
mod suitability;
mod body;
mod envelope;
mod reply;
mod firehose;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::BodyDataStream;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use featuregrid_access::{CallerIdentity, ClientApi, HTTP_EVENTS_PREFIX};
use featuregrid_protocol::wire::v1;
use parking_lot::Mutex;
use tonic::Status;

use self::body::BodyEncoding;
use self::envelope::EventEnvelope;
use self::reply::EventsFailure;
use self::sender::EventSender;
use self::suitability::RequestRepetition;
use super::PortSecurity;
use super::push::{InvalidEvents, PushedBatch, find_source, memory, push_batch, redact};
use super::service::{caller, client};
use crate::node::Node;
use crate::telemetry::traces;

/// The least time between two log lines. A sender with a wrong setting repeats every one of its requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The setting `serve.http_events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpEvents {
    /// The route only names the setting.
    Off,
    On,
}

struct EventsRoute {
    node: Arc<Node>,
    setting: HttpEvents,
    last_warning: Mutex<Option<Instant>>,
}

/// The route, with its access control.
pub(super) fn router(node: Arc<Node>, setting: HttpEvents, security: &PortSecurity) -> Router {
    let route = Arc::new(EventsRoute { node, setting, last_warning: Mutex::default() });
    let path = format!("{HTTP_EVENTS_PREFIX}{{source}}");
    let routes = Router::new().route(&path, post(answer)).with_state(Arc::clone(&route));
    let guarded = security.guard(ClientApi::Feast, routes, |refusal| EventsFailure::from(refusal).into_response());
    guarded.route_layer(middleware::from_fn_with_state(route, adapt))
}

/// Counts and logs the outcome of each request, and translates for Firehose. This layer surrounds access control,
/// because refused credentials need the same treatment.
async fn adapt(State(route): State<Arc<EventsRoute>>, mut request: Request, next: Next) -> Response {
    let sender = EventSender::of(request.uri(), request.headers()).unwrap_or(EventSender::Batch);
    let source = format!("{:.128}", source_name(request.uri()));
    if let EventSender::Firehose { .. } = sender {
        firehose::use_access_key(request.headers_mut());
    }

    let response = next.run(request).await;

    let meters = route.node.metrics.http_events.of(sender.name());
    let status = response.status();
    let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    match status {
        StatusCode::OK => meters.acknowledged.inc(),
        _ if is_temporary => meters.unavailable.inc(),
        _ => meters.refused.inc(),
    };

    // Only the sender of a batch shows replies to its user.
    if let Some(failure) = response.extensions().get::<EventsFailure>()
        && sender.redelivers()
        && route.take_warning_turn()
    {
        let error = failure.message();
        let request_id = sender.request_id();
        tracing::warn!(sender = sender.name(), source, request_id, error, "a delivery of events was not acknowledged");
    }

    match &sender {
        EventSender::Firehose { request_id } => firehose::translate(request_id, response),
        EventSender::Batch | EventSender::PubSub => response,
    }
}

async fn answer(State(route): State<Arc<EventsRoute>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let mut body = body.into_data_stream();
    route.node.metrics.record_request(client(&head.headers));
    let _traced = traces::span("push", caller(&head.headers));

    let admitted = match route.admit(&head) {
        Ok(admitted) => admitted,
        Err(failure) => {
            memory::discard(&mut body).await;
            return failure.into_response();
        }
    };
    let is_idempotent = admitted.repetition == RequestRepetition::Safe;
    match route.accept(&head, admitted, body).await {
        Ok(pushed) => reply::acknowledgement(&pushed, is_idempotent),
        Err(failure) => failure.into_response(),
    }
}

/// What the URL and the headers say about a request.
struct AdmittedRequest {
    sender: EventSender,
    envelope: EventEnvelope,
    encoding: BodyEncoding,
    repetition: RequestRepetition,
}

impl EventsRoute {
    /// Makes all checks that do not need the body.
    fn admit(&self, head: &Parts) -> Result<AdmittedRequest, EventsFailure> {
        if self.setting == HttpEvents::Off {
            let why = "this node does not accept events over HTTP; set serve.http_events (--http-events)";
            return Err(Status::not_found(why).into());
        }
        // Browsers add this header to every POST, also after a foreign site has pointed its name at this address.
        if head.headers.contains_key(header::ORIGIN) {
            let why = "the request has the header Origin, and web pages may not push events; send them from a server";
            return Err(Status::permission_denied(why).into());
        }

        let sender = EventSender::of(&head.uri, &head.headers).map_err(Status::invalid_argument)?;
        let envelope = EventEnvelope::of(&sender, &head.headers)?;
        let encoding = BodyEncoding::of(&head.headers)?;

        let plan = self.node.router.plan();
        let caller = CallerIdentity::of(&head.extensions);
        let source = find_source(&self.node, &plan, caller, source_name(&head.uri))?;
        let mut suitability = suitability::check(&plan, source, &sender);
        if let Ok(RequestRepetition::Unsafe(why)) | Err(why) = &mut suitability {
            redact(&plan, caller, [why]);
        }
        let repetition = suitability.map_err(Status::invalid_argument)?;
        Ok(AdmittedRequest { sender, envelope, encoding, repetition })
    }

    async fn accept(
        &self,
        head: &Parts,
        admitted: AdmittedRequest,
        body: BodyDataStream,
    ) -> Result<PushedBatch, EventsFailure> {
        let AdmittedRequest { sender, envelope, encoding, repetition } = admitted;
        let bytes_max = sender.body_bytes_max();
        let received = body::receive(body, bytes_max).await?;
        let deadline = Instant::now() + sender.timeout();

        // A large body takes long enough to delay reads, which share the threads of the runtime.
        let unpacking = tokio::task::spawn_blocking(move || {
            let (text, memory) = encoding.decode(received, bytes_max)?;
            Ok::<_, EventsFailure>((envelope.events(&text)?, memory))
        });
        let (events, _memory) =
            unpacking.await.map_err(|_| Status::internal("decoding the request has panicked"))??;

        let source = source_name(&head.uri);
        let request = v1::PushManyRequest { source: source.to_owned(), events };
        let caller = CallerIdentity::of(&head.extensions);
        let pushed = push_batch(&self.node, caller, request, InvalidEvents::Appended, deadline).await;
        let pushed = pushed.map_err(|failed| {
            let repetition = match (repetition, failed.without_id) {
                (RequestRepetition::Safe, count @ 1..) => {
                    RequestRepetition::Unsafe(format!("{count} of its events lack their `event_id`"))
                }
                (repetition, _) => repetition,
            };
            EventsFailure::of_push(&failed.status, &repetition)
        })?;
        self.record_events(&sender, source, &pushed);
        Ok(pushed)
    }

    fn record_events(&self, sender: &EventSender, source: &str, pushed: &PushedBatch) {
        let invalid = pushed.reply.invalid.len() as u64;
        let without_id = u64::from(pushed.without_id);
        let meters = self.node.metrics.http_events.of(sender.name());
        meters.valid_events.inc_by(u64::from(pushed.reply.appended) - invalid - without_id);
        meters.invalid_events.inc_by(invalid);
        meters.events_without_id.inc_by(without_id);

        if without_id > 0 && sender.redelivers() && self.take_warning_turn() {
            let message = "delivered events lack their `event_id`, so a redelivery would count them again";
            tracing::warn!(sender = sender.name(), source, count = without_id, "{message}");
        }
    }

    /// Returns true at most once in [`WARNING_INTERVAL`].
    fn take_warning_turn(&self) -> bool {
        let mut last_warning = self.last_warning.lock();
        let is_due = last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *last_warning = Some(Instant::now());
        }
        is_due
    }
}

/// Names of sources have no characters that a URL must escape.
fn source_name(uri: &Uri) -> &str {
    uri.path().strip_prefix(HTTP_EVENTS_PREFIX).unwrap_or_default()
}
