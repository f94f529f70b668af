//! The `featuregrid.v1.FeatureGrid` service: request validation, deadlines and the mapping of errors to statuses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_access::CallerIdentity;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::convert::encode;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, READ_ENTITIES_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::request::{self, TypedRequestColumns};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::feature_grid_server::FeatureGrid;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};
use tracing::{Instrument as _, field};

use super::requested::RequestedResults;
use super::response::response;
use super::response::with_plain_vectors;
use super::response::with_types;
use super::{members, named_keys, push};
use crate::joins::route;
use crate::node::Node;
use crate::routing::{EntityLookup, ReadError, RoutedRead};
use crate::sinks::ServedViews;
use crate::telemetry::{ClientLibrary, RequestOutcome, traceparent, traces};

/// A call without a deadline ends after this long.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(5);
/// The upper bound of a client's deadline.
const DEADLINE_MAX: Duration = Duration::from_secs(600);
/// Bounds of the margin (5 % of the timeout) by which the server gives up before the client. With a long timeout the
/// error arrives in time even from a busy node; a short timeout loses little.
const DEADLINE_MARGIN: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

pub(super) struct FeatureGridService {
    node: Arc<Node>,
}

impl FeatureGridService {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

#[tonic::async_trait]
impl FeatureGrid for FeatureGridService {
    async fn get_features(
        &self,
        request: Request<v1::GetFeaturesRequest>,
    ) -> Result<Response<v1::GetFeaturesResponse>, Status> {
        let begin = clock::monotonic();
        let deadline = deadline(&request);
        let (metadata, _, request) = request.into_parts();
        self.node.metrics.record_request(client(&metadata));
        let entities = request.keys.first().map_or(request.entities.len(), |column| column.values.len());
        let span =
            tracing::debug_span!("read", api = "grpc", entities, trace_id = field::Empty, parent_id = field::Empty);
        traceparent::record_ids(&span, caller(&metadata));
        let _traced = traces::span("read", caller(&metadata));
        let answer = self.get(request, deadline).instrument(span).await;
        self.node.metrics.record_read("grpc", outcome(&answer), clock::monotonic() - begin);
        answer.map(Response::new)
    }

    async fn push_many(&self, request: Request<v1::PushManyRequest>) -> Result<Response<v1::PushManyResponse>, Status> {
        let deadline = deadline(&request);
        let (metadata, _, request) = request.into_parts();
        self.node.metrics.record_request(client(&metadata));
        let _traced = traces::span("push", caller(&metadata));
        push::push_many(&self.node, request, deadline).await.map(Response::new)
    }

    async fn push(&self, request: Request<v1::PushRequest>) -> Result<Response<v1::PushResponse>, Status> {
        let begin = clock::monotonic();
        let deadline = deadline(&request);
        let (metadata, _, request) = request.into_parts();
        self.node.metrics.record_request(client(&metadata));
        let source = &request.source;
        let bytes = request.payload.len();
        let span = tracing::debug_span!("push", source, bytes, trace_id = field::Empty, parent_id = field::Empty);
        traceparent::record_ids(&span, caller(&metadata));
        let _traced = traces::span("push", caller(&metadata));
        let answer = push::push(&self.node, request, deadline).instrument(span).await;
        self.node.metrics.record_push(outcome(&answer), clock::monotonic() - begin);
        answer.map(Response::new)
    }

    async fn describe(&self, _: Request<v1::DescribeRequest>) -> Result<Response<v1::DescribeResponse>, Status> {
        let plan = self.node.router.plan();
        Ok(Response::new(v1::DescribeResponse {
            description: Some(v1::Description::from(&*plan)),
            control_index: plan.index.0,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            addresses: members::addresses(&self.node),
        }))
    }

    async fn get_identity(
        &self,
        request: Request<v1::GetIdentityRequest>,
    ) -> Result<Response<v1::GetIdentityResponse>, Status> {
        let caller = CallerIdentity::of(request.extensions());
        let roles = caller.roles.iter().map(|role| role.name().to_owned()).collect();
        Ok(Response::new(v1::GetIdentityResponse { identity: caller.name.to_string(), roles }))
    }
}

impl FeatureGridService {
    async fn get(&self, request: v1::GetFeaturesRequest, deadline: Instant) -> Result<v1::GetFeaturesResponse, Status> {
        let has_times = !request.entities.is_empty() && request.entities.iter().all(|it| it.as_of_micros.is_some());
        if request.as_of_micros.is_none() && !has_times {
            self.node.clock.require_right()?;
        }
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        loop {
            let plan = self.node.router.plan();
            match self.get_with_plan(&plan, &request, deadline).await {
                // The definitions changed during the read: resolve the names again.
                Err(status) if status.code() == Code::Aborted && backoff.pause_before(deadline).await => {}
                // Only tables have vectors.
                answer if request.packed_vectors || plan.tables().next().is_none() => return answer,
                answer => return answer.map(with_plain_vectors),
            }
        }
    }

    async fn get_with_plan(
        &self,
        plan: &Plan,
        request: &v1::GetFeaturesRequest,
        deadline: Instant,
    ) -> Result<v1::GetFeaturesResponse, Status> {
        let requested = RequestedResults::of_read(plan, request)?;
        let rows = request.keys.first().map_or(request.entities.len(), |column| column.values.len());
        requested.check_vectors(plan, rows).map_err(Status::invalid_argument)?;
        if !request.keys.is_empty() || requested.has_joined_view(plan) {
            return named_keys::read(&self.node, plan, request, &requested, deadline).await;
        }
        let selections: Arc<[ResultSelection]> = requested.selections().into();
        let clock = clock::wall();
        let keys = keys(plan, &selections, &request.entities)?;
        let views: Vec<usize> = selections.iter().map(|selection| selection.view).collect();
        let sent = sent(plan, &views, request.entities.len(), &request.request)?.into();
        let logged_keys = plan.logs_reads().then(|| keys.clone());
        let entities = keys.into_iter().zip(&request.entities).map(|(key, entity)| {
            let at = entity.as_of_micros.or(request.as_of_micros);
            EntityLookup { key, as_of: at.map_or(AsOf::Now { clock }, |micros| AsOf::At(Timestamp(micros))) }
        });
        let entities = entities.collect();
        let at_least = encode::offsets(request.at_least.clone());
        let selected = Arc::clone(&selections);
        let read = RoutedRead { index: plan.index, selections: selected, sent, entities, at_least, deadline };
        let answers =
            route(&self.node.router, Some(&self.node.metrics), read, request.max_staleness_micros.map(Span)).await;
        let answers = answers.map_err(|error| read_status_with_halt(&self.node, error))?;
        self.node.sinks.log_read(
            plan,
            logged_keys.as_ref().map(|keys| ServedViews { selections: &selections, keys, answers: &answers }),
            &[],
        );
        let reply = response(&self.node, plan, &requested, &selections, &answers.columns().collect::<Vec<_>>());
        Ok(if requested.has_table(plan) { with_types(plan, reply) } else { reply })
    }
}

fn client(metadata: &MetadataMap) -> ClientLibrary {
    metadata.get("user-agent").map_or(ClientLibrary::Other, |agent| ClientLibrary::of_user_agent(agent.as_bytes()))
}

fn caller(metadata: &MetadataMap) -> Option<&[u8]> {
    metadata.get(traceparent::HEADER).map(|value| value.as_bytes())
}

/// The outcome label of a call, for metrics.
fn outcome<T>(answer: &Result<T, Status>) -> RequestOutcome {
    match answer.as_ref().map_err(Status::code) {
        Ok(_) => RequestOutcome::Ok,
        Err(Code::InvalidArgument | Code::NotFound) => RequestOutcome::Invalid,
        Err(Code::DeadlineExceeded) => RequestOutcome::Deadline,
        Err(Code::Unavailable) => RequestOutcome::Unavailable,
        Err(_) => RequestOutcome::Error,
    }
}

/// Canonical key bytes of the entities asked for.
fn keys(plan: &Plan, selections: &[ResultSelection], entities: &[v1::EntityKey]) -> Result<Vec<Arc<[u8]>>, Status> {
    if entities.len() > READ_ENTITIES_MAX {
        let message =
            format!("the request has {} entities; the limit is {READ_ENTITIES_MAX}: split it", entities.len());
        return Err(Status::invalid_argument(message));
    }
    for pair in selections.windows(2) {
        let [one, other] = [&plan.views[pair[0].view], &plan.views[pair[1].view]];
        if one.entity != other.entity {
            let message = format!(
                "`{}` has the entity `{}` and `{}` has `{}`; request views of one entity only, or send `keys`",
                one.name, one.entity, other.name, other.entity
            );
            return Err(Status::invalid_argument(message));
        }
    }
    let view = selections.first().map(|selection| &plan.views[selection.view]);
    let names: Vec<&str> = view.map_or_else(Vec::new, |view| view.keys.iter().map(|(name, _)| name.as_str()).collect());
    let mut bytes = Vec::new();
    let encode = |entity: &v1::EntityKey| {
        if entity.parts.len() != names.len() || entity.parts.iter().any(|part| part.len() > KEY_PART_BYTES_MAX) {
            let keys = names.join(", ");
            let message =
                format!("an entity needs a value for each join key ({keys}) of at most {KEY_PART_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(message));
        }
        let Some(view) = view else { return Ok(Arc::default()) };
        let parts = || entity.parts.iter().map(String::as_str);
        let encode_for = |view| plan.encode_read_key(view, parts());
        plan.write_read_key(view, parts(), &mut bytes);
        let mut others = selections[1..].iter().map(|selection| &plan.views[selection.view]);
        if let Some(other) = others.find(|other| !plan.spell_keys_alike(view, other) && encode_for(*other) != bytes) {
            return Err(Status::invalid_argument(format!(
                "`{}` and `{}` spell the key {} differently; write numbers with the fewest digits, or send `keys`",
                view.name,
                other.name,
                entity.parts.join(", ")
            )));
        }
        Ok(bytes.as_slice().into())
    };
    entities.iter().map(encode).collect()
}

/// The request values of a call, for each of `views`.
pub(super) fn sent(
    plan: &Plan,
    views: &[usize],
    entities: usize,
    columns: &[v1::RequestColumn],
) -> Result<Vec<TypedRequestColumns>, Status> {
    if columns.is_empty() {
        return Ok(vec![TypedRequestColumns::default(); views.len()]);
    }
    let values = || {
        request::check_count(columns.len(), entities)?;
        let columns = columns.iter().map(|column| column.to_raw(entities)).collect::<Result<Vec<_>, _>>()?;
        request::values(plan, views, entities, &columns)
    };
    values().map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn read_status(error: ReadError) -> Status {
    match error {
        ReadError::Behind | ReadError::Stale => Status::deadline_exceeded(error.to_string()),
        ReadError::Rebuilding | ReadError::NoReplica | ReadError::Loading { .. } | ReadError::NoLog { .. } => {
            Status::unavailable(error.to_string())
        }
        ReadError::Redefined => Status::aborted(error.to_string()),
    }
}

/// Like [`read_status`], and adds the reason if a partition is halted.
pub(super) fn read_status_with_halt(node: &Node, error: ReadError) -> Status {
    let status = read_status(error);
    match node.progress.any_halted() {
        Some(why) => Status::new(status.code(), format!("{}: {why}", status.message())),
        None => status,
    }
}

pub(super) fn event_micros(ts: Timestamp) -> Option<i64> {
    (ts > Timestamp::MIN).then_some(ts.0)
}

/// The server-side deadline: the client's timeout minus a margin.
pub(super) fn deadline<T>(request: &Request<T>) -> Instant {
    let header = request.metadata().get("grpc-timeout").and_then(|value| value.to_str().ok());
    let requested = header.and_then(timeout).unwrap_or(DEFAULT_DEADLINE).min(DEADLINE_MAX);
    Instant::now() + requested.saturating_sub((requested / 20).clamp(DEADLINE_MARGIN.0, DEADLINE_MARGIN.1))
}

/// gRPC's own notation: at most eight digits and a unit.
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
