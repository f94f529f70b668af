//! Reads whose join keys are columns by name. Their views may have different entity types.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, READ_ENTITIES_MAX};
use featuregrid_protocol::plan::{Plan, ServiceResult, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use futures_util::future::try_join_all;
use tonic::Status;

use super::groups::{ViewGroup, group_by_join_keys};
use super::requested::RequestedResults;
use super::response::response;
use super::service::{route, sent};
use crate::convert::encode;
use crate::node::Node;
use crate::routing::{EntityLookup, ReadAnswers, RoutedRead};

pub(super) async fn read(
    node: &Node,
    plan: &Plan,
    request: &v1::GetFeaturesRequest,
    requested: &RequestedResults,
    deadline: Instant,
) -> Result<v1::GetFeaturesResponse, Status> {
    let rows = count_rows(request)?;
    let selections = requested.selections();
    let sent = sent(plan, &selections, rows, &request.request)?;
    let views = selections.into_iter().enumerate().map(|(at, it)| (it, sent.get(at).cloned().unwrap_or_default()));
    let groups = group_by_join_keys(plan, views, |view, names| encode_keys(plan, view, names, &request.keys, rows))?;
    let selections: Vec<_> = groups.iter().flat_map(|group| group.selections.iter().cloned()).collect();

    let as_of = request.as_of_micros.map_or(AsOf::Now { clock: clock::wall() }, |micros| AsOf::At(Timestamp(micros)));
    let logged = if plan.logs_reads() { groups.clone() } else { Vec::new() };
    let reads = groups.into_iter().map(|ViewGroup { selections, sent, keys }| {
        let read = RoutedRead {
            index: plan.index,
            selections: selections.into(),
            sent: sent.into(),
            entities: keys.into_iter().map(|key| EntityLookup { key, as_of }).collect(),
            at_least: encode::offsets(request.at_least.clone()),
            deadline,
        };
        route(node, read, request.max_staleness_micros)
    });
    let groups = try_join_all(reads).await?;
    node.sinks.log_read(plan, super::groups::served(&logged, &groups));
    let answers: Vec<_> = groups.iter().flat_map(ReadAnswers::columns).collect();

    let mut reply = response(node, plan, requested, &selections, &answers);
    for (column, ServiceResult { view, result }) in reply.features.iter_mut().zip(&requested.results) {
        column.r#type = Some(plan.views[*view].result_type(*result).into());
    }
    reply.sources = plan.sources.iter().map(|source| source.name.clone()).collect();
    Ok(reply)
}

fn count_rows(request: &v1::GetFeaturesRequest) -> Result<usize, Status> {
    let rows = request.keys.first().map_or(0, |column| column.values.len());
    let problem = if !request.entities.is_empty() {
        "send `keys` or `entities`, not both".to_owned()
    } else if rows > READ_ENTITIES_MAX {
        format!("the request has {rows} entities; the limit is {READ_ENTITIES_MAX}: split it")
    } else if let Some(v1::KeyColumn { name, values }) = request.keys.iter().find(|it| it.values.len() != rows) {
        format!("keys: `{name}` has {} values and the first column {rows}; send the same number for each", values.len())
    } else {
        return Ok(rows);
    };
    Err(Status::invalid_argument(problem))
}

/// The canonical key bytes of each row.
fn encode_keys(
    plan: &Plan,
    view: &ViewPlan,
    names: &[&str],
    keys: &[v1::KeyColumn],
    rows: usize,
) -> Result<Vec<Arc<[u8]>>, Status> {
    let mut columns = Vec::new();
    for name in names {
        let refuse = |problem: String| Err(Status::invalid_argument(format!("keys: `{name}` {problem}")));
        let mut named = keys.iter().filter(|column| column.name == *name);
        let Some(column) = named.next() else {
            return refuse(format!("is missing; `{}` has the join keys {}", view.name, names.join(", ")));
        };
        if named.next().is_some() {
            return refuse("is the name of several columns; send one".to_owned());
        }
        if let Some(row) = column.values.iter().position(|value| value.len() > KEY_PART_BYTES_MAX) {
            return refuse(format!("of row {row} is longer than {KEY_PART_BYTES_MAX} bytes"));
        }
        columns.push(&column.values);
    }
    Ok(plan.encode_read_keys(view, &columns, rows))
}
