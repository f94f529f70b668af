//! Answers a `GetFeatures` request whose join keys are named columns. The requested views may have different entity
//! types, or be joined views.
//!
//! A read has up to three lists of views. The `direct` views are read with the join keys of the request. The `keyed`
//! views are read in a second round, with keys that joins compute. The `joined` views combine the results of both.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::sync::Arc;

use featuregrid_actors::joins::JoinedRead;
use featuregrid_actors::sinks::{CallKind, DecisionCall};
use featuregrid_base::clock;
use featuregrid_base::convert::encode;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::{BorrowedRequest, v1};
use tonic::Status;

use super::ReadAttempt;
use crate::joins::{ReadConditions, group_by_join_keys};
use crate::serve::decisions;
use crate::serve::request_values::CallRequestValues;
use crate::serve::resolved::AnswerColumns;
use crate::serve::service::read_status_with_halt;

pub(super) async fn read(attempt: &ReadAttempt<'_>) -> Result<Vec<u8>, Status> {
    let ReadAttempt { node, caller, plan, request, layout, ticket, deadline } = *attempt;
    check_columns(request)?;
    let rows = attempt.rows();
    // The lists of views are cached between requests. Binding attaches them to the plan.
    let read = layout.resolved.read.bind(plan);
    let keys = key_columns(plan, request, &read)?;
    let options = &request.options;
    if options.with_spine {
        decisions::require_spine(plan, caller, &read.views(), /* is_push */ false)?;
    }

    // There is one entry for each view. The direct views come first, so the `zip` pairs each of them with its own.
    let CallRequestValues { columns: request_values, unsupplied, .. } =
        CallRequestValues::sent(plan, read.views(), rows, &request.options.request)?.fill_from_keys(&keys);
    let direct_views = read.direct.iter().cloned().zip(request_values.iter().cloned());
    let groups = group_by_join_keys(plan, direct_views, |view, names| encode_keys(plan, view, names, &keys, rows))?;

    let clock = clock::wall();
    let conditions = ReadConditions {
        router: &node.router,
        metrics: Some(&node.metrics),
        plan,
        times: &(0..rows).map(|row| attempt.time(row, clock)).collect::<Vec<_>>(),
        at_least: &encode::offsets(request.options.at_least.clone()),
        max_staleness: request.options.max_staleness_micros.map(Span),
        deadline,
        ticket: Some(ticket),
    };
    let answers = conditions
        .read(&read, &groups, &request_values)
        .await
        .map_err(|error| read_status_with_halt(node, caller, error))?;

    let (selections, columns) = answers.columns();
    let columns = AnswerColumns { selections: &selections, answers: &columns };
    let service = &layout.resolved.service;
    let is_logged = !options.is_probe && plan.logs_decisions(service);
    // Most reads need neither, and are spared the allocations.
    let served = LazyCell::new(|| decisions::served_call(plan, &groups, read.views(), &request_values, columns));
    let spine =
        if options.with_spine { Vec::from_iter((0..rows).map(|row| served.spine_json(row))) } else { Vec::new() };

    let reply = attempt.reply(columns, &spine, |name| unsupplied.contains(name))?;
    if is_logged {
        let kind = CallKind::Read { first_row: options.first_row };
        node.sinks.log_decision(DecisionCall { id: &options.decision_id, service, kind }, &served);
    }
    node.sinks.log_answers(plan, &answers);
    Ok(reply)
}

/// Returns the join keys as named columns. If the request has `entities` instead, their parts are named after the join
/// keys of the first view that has any, trying joined views first.
fn key_columns<'r>(
    plan: &Plan,
    request: &'r BorrowedRequest<'_>,
    read: &JoinedRead<'_>,
) -> Result<Cow<'r, [v1::KeyColumn]>, Status> {
    let named_columns = request.options.keys.as_slice();
    if !named_columns.is_empty() {
        return Ok(named_columns.into());
    }

    let views = read.joined.iter().map(|(selection, _)| selection).chain(&read.direct);
    let mut join_keys = views.map(|selection| plan.reads().readable(selection.view).join_keys());
    let Some(names) = join_keys.find(|names| !names.is_empty()) else { return Ok(Cow::Borrowed(&[])) };
    if request.entities.iter().any(|entity| request.parts(entity).len() != names.len()) {
        return Err(Status::invalid_argument(format!(
            "an entity needs a value for each join key ({})",
            names.join(", ")
        )));
    }

    let column = |(part, name): (usize, &str)| v1::KeyColumn {
        name: name.to_owned(),
        values: request.entities.iter().map(|entity| request.parts(entity)[part].to_owned()).collect(),
        nulls: Vec::new(),
    };
    Ok(names.into_iter().enumerate().map(column).collect())
}

fn check_columns(request: &BorrowedRequest<'_>) -> Result<(), Status> {
    let rows = request.rows();
    let problem = if !request.entities.is_empty() && !request.options.keys.is_empty() {
        "send `keys` or `entities`, not both".to_owned()
    } else if let Some(v1::KeyColumn { name, values, .. }) =
        request.options.keys.iter().find(|column| column.values.len() != rows)
    {
        format!(
            "keys: `{name}` has {} values and the first column has {rows}; send the same number for each",
            values.len()
        )
    } else {
        return Ok(());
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
    Ok(plan.key_encoder().encode_read_keys(view, &columns, rows))
}
