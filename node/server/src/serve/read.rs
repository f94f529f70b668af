//! The `GetFeatures` call. It works on the bytes of request and reply, because generated messages would cost more than
//! the read itself. `grpc` has its framing. `entities` and `named_keys` are the two ways to send keys.

mod entities;
mod grpc;
mod named_keys;

use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::window::AsOf;
use featuregrid_admission::ReadTicket;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::limits::READ_ENTITIES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::{self, BorrowedRequest, v1};
use prost::Message as _;
use tonic::{Code, Status};

pub(super) use self::grpc::handler;
use super::decisions;
use super::name_cache::NameCache;
use super::requested::RequestedResults;
use super::resolved::{AnswerColumns, ResolvedRead};
use super::response::{ReplyLayout, ReplyOptions, write_spine};
use super::rights::CallerRights;
use crate::node::Node;

struct ReadService {
    node: Arc<Node>,
    layouts: NameCache<ReplyLayout>,
}

/// A read under one version of the definitions.
struct ReadAttempt<'a> {
    node: &'a Node,
    caller: &'a CallerIdentity,
    plan: &'a Plan,
    /// The entities and the requested names are borrowed from the message. All other fields are in `request.options`.
    request: &'a BorrowedRequest<'a>,
    layout: &'a ReplyLayout,
    /// The read's place in admission control, which accounts for its memory.
    ticket: &'a Arc<ReadTicket>,
    deadline: Instant,
}

impl ReadService {
    /// Returns the framed reply to a `GetFeaturesRequest`.
    async fn answer(
        &self,
        caller: &CallerIdentity,
        message: &[u8],
        ticket: &Arc<ReadTicket>,
        deadline: Instant,
    ) -> Result<Vec<u8>, Status> {
        let request = &BorrowedRequest::decode(message)?;
        tracing::Span::current().record("entities", request.rows());
        let has_times =
            !request.entities.is_empty() && request.entities.iter().all(|entity| entity.as_of_micros.is_some());
        // A read without explicit times is evaluated at this node's clock, which must not be known to be wrong.
        if request.options.as_of_micros.is_none() && !has_times {
            self.node.clock.require_right()?;
        }

        let mut backoff = RetryPolicy::TRANSITION.backoff();
        loop {
            let plan = &*self.node.router.plan();
            let layout = &*self.layouts.get(plan, caller, &request.names, || resolve(plan, caller, &request.names))?;
            match (ReadAttempt { node: &self.node, caller, plan, request, layout, ticket, deadline }).run().await {
                // The definitions changed during the read: resolve the names again.
                Err(status) if status.code() == Code::Aborted && backoff.pause_before(deadline).await => {}
                answer => return answer,
            }
        }
    }
}

/// Resolves the requested names and checks the caller's rights. `names` is an encoded request that has only the fields
/// which name features.
fn resolve(plan: &Plan, caller: &CallerIdentity, names: &[u8]) -> Result<ReplyLayout, Status> {
    let request = v1::GetFeaturesRequest::decode(names).map_err(wire::malformed)?;
    let rights = CallerRights::new(caller, plan, &[AccessRole::Read]);
    rights.require_read(&request.views, &request.features, &request.service)?;
    let resolved = ResolvedRead::new(plan, RequestedResults::of_read(plan, &request)?);
    Ok(ReplyLayout::new(plan, caller, resolved.of_service(&request.service)))
}

impl ReadAttempt<'_> {
    async fn run(&self) -> Result<Vec<u8>, Status> {
        let resolved = &self.layout.resolved;
        let rows = self.rows();
        resolved.check_vectors(rows, self.options().width()).map_err(Status::invalid_argument)?;
        if rows > READ_ENTITIES_MAX {
            let message = format!("the request has {rows} entities; the limit is {READ_ENTITIES_MAX}: split it");
            return Err(Status::invalid_argument(message));
        }
        self.ticket.reserve(rows, resolved.size(self.options().width()))?;

        let options = &self.request.options;
        decisions::check_id(&options.decision_id, &resolved.service).map_err(Status::invalid_argument)?;
        let needs_spine = options.with_spine || self.plan.logs_decisions(&resolved.service);
        // The futures are boxed, because each enclosing future would otherwise copy their state.
        let needs_named_keys =
            !options.keys.is_empty() || resolved.has_joined_view || resolved.has_keyless_view || needs_spine;
        if needs_named_keys { Box::pin(named_keys::read(self)).await } else { Box::pin(entities::read(self)).await }
    }

    /// The number of rows in the reply. Views without join keys need no entity, and then have one row.
    fn rows(&self) -> usize {
        let is_keyless = !self.layout.resolved.has_join_keys && self.request.options.keys.is_empty();
        if is_keyless { self.request.rows().max(1) } else { self.request.rows() }
    }

    /// The form in which the client wants the reply.
    fn options(&self) -> ReplyOptions {
        let v1::GetFeaturesRequest { packed, known_layout, packed_vectors, keys, .. } = &self.request.options;
        ReplyOptions {
            packed: packed.then_some(*known_layout),
            packs_vectors: *packed_vectors,
            needs_types: !keys.is_empty(),
        }
    }

    /// The evaluation time of a row: that of its entity, or else that of the request, or else now.
    fn time(&self, row: usize, clock: Timestamp) -> AsOf {
        let of_entity = self.request.entities.get(row).and_then(|entity| entity.as_of_micros);
        of_entity
            .or(self.request.options.as_of_micros)
            .map_or(AsOf::Now { clock }, |micros| AsOf::At(Timestamp(micros)))
    }

    fn reply(
        &self,
        answers: AnswerColumns<'_>,
        spine: &[String],
        is_unsupplied: impl Fn(&str) -> bool,
    ) -> Result<Vec<u8>, Status> {
        let Self { node, plan, layout, .. } = *self;
        // The size of texts and lists is known only now, so their memory is reserved separately.
        let variable_bytes = layout.resolved.variable_bytes(answers);
        layout
            .resolved
            .check_lists(answers, variable_bytes, self.options().width())
            .map_err(Status::invalid_argument)?;
        let variable_bytes = variable_bytes + spine.iter().map(String::len).sum::<usize>();
        self.ticket.reserve_variable(variable_bytes)?;

        // Feed the statistics of feature health and of usage.
        layout.resolved.sample(node, plan, answers);
        if !self.request.options.is_probe {
            layout.resolved.record_use(node, plan, self.caller);
        }

        let capacity = layout.capacity(answers.rows(), self.options()) + variable_bytes;
        Ok(grpc::framed(capacity, |out| {
            layout.write(out, node, plan, answers, self.options(), is_unsupplied);
            write_spine(out, spine);
        }))
    }
}
