//! Reads whose join keys are columns by name. Their views may have different entity types, or be joined views.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::joins::JoinedRead;
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::convert::encode;
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, READ_ENTITIES_MAX};
use featuregrid_protocol::plan::{JoinedViewPlan, Plan, ViewPlan};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::requested::RequestedResults;
use super::response::{response, with_types};
use super::service::{read_status_with_halt, sent};
use crate::joins::ReadConditions;
use crate::joins::group_by_join_keys;
use crate::node::Node;

pub(super) async fn read(
    node: &Node,
    plan: &Plan,
    request: &v1::GetFeaturesRequest,
    requested: &RequestedResults,
    deadline: Instant,
) -> Result<v1::GetFeaturesResponse, Status> {
    let rows = count_rows(request)?;
    let keys = key_columns(plan, request, requested)?;
    let read = JoinedRead::new(plan, requested.selections());
    let sent = sent(plan, &read.views(), rows, &request.request)?;
    let views = read.direct.iter().cloned().zip(sent.iter().cloned());
    let groups = group_by_join_keys(plan, views, |view, names| encode_keys(plan, view, names, &keys, rows))?;
    let clock = clock::wall();
    let time = |row: usize| {
        let at = request.entities.get(row).and_then(|entity| entity.as_of_micros).or(request.as_of_micros);
        at.map_or(AsOf::Now { clock }, |micros| AsOf::At(Timestamp(micros)))
    };
    let conditions = ReadConditions {
        router: &node.router,
        metrics: Some(&node.metrics),
        plan,
        times: &(0..rows).map(time).collect::<Vec<_>>(),
        at_least: &encode::offsets(request.at_least.clone()),
        max_staleness: request.max_staleness_micros.map(Span),
        deadline,
    };
    let answers = conditions.read(&read, &groups, &sent).await.map_err(|error| read_status_with_halt(node, error))?;
    node.sinks.log_answers(plan, &answers);
    let (selections, answers) = answers.columns();
    Ok(with_types(plan, response(node, plan, requested, &selections, &answers)))
}

/// The join keys by name. The parts of `entities` are those of the first joined view.
fn key_columns<'r>(
    plan: &Plan,
    request: &'r v1::GetFeaturesRequest,
    requested: &RequestedResults,
) -> Result<Cow<'r, [v1::KeyColumn]>, Status> {
    let joined = requested.results.iter().find_map(|result| plan.joined_view(result.view));
    let Some(JoinedViewPlan { keys: names, .. }) = joined.filter(|_| request.keys.is_empty()) else {
        return Ok(request.keys.as_slice().into());
    };
    if request.entities.iter().any(|entity| entity.parts.len() != names.len()) {
        return Err(Status::invalid_argument(format!(
            "an entity needs a value for each join key ({})",
            names.join(", ")
        )));
    }
    let column = |(part, name): (usize, &String)| v1::KeyColumn {
        name: name.clone(),
        values: request.entities.iter().map(|entity| entity.parts[part].clone()).collect(),
        nulls: Vec::new(),
    };
    Ok(names.iter().enumerate().map(column).collect())
}

fn count_rows(request: &v1::GetFeaturesRequest) -> Result<usize, Status> {
    let rows = request.keys.first().map_or(request.entities.len(), |column| column.values.len());
    let problem = if !request.entities.is_empty() && !request.keys.is_empty() {
        "send `keys` or `entities`, not both".to_owned()
    } else if rows > READ_ENTITIES_MAX {
        format!("the request has {rows} entities; the limit is {READ_ENTITIES_MAX}: split it")
    } else if let Some(v1::KeyColumn { name, values, .. }) = request.keys.iter().find(|it| it.values.len() != rows) {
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
        let mut values: Vec<_> = column.values.iter().map(Some).collect();
        for row in &column.nulls {
            let Some(value) = values.get_mut(*row as usize) else {
                return refuse(format!("has row {row} in `nulls`, but only {rows} values"));
            };
            *value = None;
        }
        columns.push(values);
    }
    Ok(plan.encode_read_keys(view, &columns, rows))
}
