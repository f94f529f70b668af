//! The `GetActor` call: the location and the stored state of one entity, for inspection.
//!
//! A view stores its aggregates in *ladders* of *tiles* (time slices), whose levels run from fine and recent to coarse
//! and old. A *page* is the state of one entity in one ladder.

use std::sync::Arc;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::shard::{ActorFacts, PageFacts};
use featuregrid_base::convert::encode;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{ObjectKind, Plan, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::requested::find_view;
use super::rights::CallerRights;
use super::service::{event_micros, read_status};
use crate::node::Node;

pub(super) async fn show(
    node: &Node,
    caller: &CallerIdentity,
    request: &v1::GetActorRequest,
) -> Result<v1::GetActorResponse, Status> {
    let plan = node.router.plan();
    if let Some(long) = request.keys.values().find(|value| value.len() > KEY_PART_BYTES_MAX) {
        let length = long.len();
        return Err(Status::invalid_argument(format!("the key has {length} bytes; the limit is {KEY_PART_BYTES_MAX}")));
    }

    let mut reply = v1::GetActorResponse { node: node.me.node.0.into(), boot: node.me.boot, ..Default::default() };
    for view in views(&plan, &CallerRights::new(caller, &plan, &[AccessRole::Operate]), request)? {
        let view_plan = &plan.views[view];
        let bytes = plan.key_encoder().encode_read_key(
            view_plan,
            view_plan.keys.iter().filter_map(|(name, _)| request.keys.get(name)).map(String::as_str),
        );
        let facts = node.router.inspect(plan.index, view, Arc::from(bytes)).await.map_err(read_status)?;

        reply.views.push(of_view(&plan, view_plan, &facts));
        // Inspecting the first view loads the whole entity back into memory, so only that view can report the eviction.
        reply.passivated |= facts.is_evicted;
        reply.range = facts.range.to_string();
        reply.epoch = node.epochs(std::iter::once(facts.range)).first().copied().unwrap_or_default();
        reply.control_index = facts.index.0;
        reply.token = Some(encode::token(&facts.v));
    }
    Ok(reply)
}

/// The view that the request names, or else all permitted views that have exactly the request's join keys.
fn views(plan: &Plan, rights: &CallerRights<'_>, request: &v1::GetActorRequest) -> Result<Vec<usize>, Status> {
    let fits = |view: &ViewPlan| {
        view.keys.len() == request.keys.len() && view.keys.iter().all(|(name, _)| request.keys.contains_key(name))
    };
    let key_names = |view: &ViewPlan| view.keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");

    if !request.view.is_empty() {
        rights.require(ObjectKind::View, &request.view)?;
        let view = find_view(plan, &request.view)
            .map_err(|unknown| Status::not_found(rights.hidden_names().redact(&unknown.to_string())))?;
        if fits(&plan.views[view]) {
            return Ok(vec![view]);
        }
        let name = &request.view;
        let keys = key_names(&plan.views[view]);
        return Err(Status::invalid_argument(format!("the join keys of `{name}` are: {keys}")));
    }

    let permitted = || plan.views.iter().enumerate().filter(|(_, view)| rights.covers(ObjectKind::View, &view.name));
    let found: Vec<usize> = permitted().filter(|(_, view)| fits(view)).map(|(at, _)| at).collect();
    if found.is_empty() {
        let known = permitted().map(|(_, view)| format!("{} ({})", view.name, key_names(view)));
        let known = known.collect::<Vec<_>>().join(", ");
        return Err(Status::not_found(format!("no feature view has exactly these join keys; available: {known}")));
    }
    Ok(found)
}

fn of_view(plan: &Plan, view: &ViewPlan, facts: &ActorFacts) -> v1::ActorView {
    let pages = || facts.ladders.iter().flatten();
    let newest = pages().map(|page| page.newest).max().unwrap_or(Timestamp::MIN);
    v1::ActorView {
        view: view.name.clone(),
        entity: view.entity.clone(),
        resident: pages().next().is_some(),
        bytes: pages().map(|page| page.bytes as u64).sum(),
        newest_event_micros: event_micros(newest),
        ladders: pages().map(|page| of_page(plan, page)).collect(),
    }
}

fn of_page(plan: &Plan, page: &PageFacts) -> v1::ActorLadder {
    let levels = page.levels.iter().map(|level| v1::ActorLevel {
        hop_micros: level.hop.0,
        span_micros: level.span.0,
        tiles: level.tiles as u32,
    });
    let positions = page.positions.iter().map(|last| {
        let partition = last.position.partition;
        v1::ActorPosition {
            source: plan.source(partition.source()).map_or_else(String::new, |source| source.name.clone()),
            partition: partition.number(),
            offset: last.position.offset,
            newest_event_micros: last.newest.0,
        }
    });
    v1::ActorLadder {
        bytes: page.bytes as u64,
        raw_rows: page.raw_rows as u32,
        levels: levels.collect(),
        lifetime: page.lifetime,
        positions: positions.collect(),
    }
}
