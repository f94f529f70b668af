//! Answers a `GetFeatures` request whose keys are a list of entities of one type.

use std::sync::Arc;

use featuregrid_actors::shard::ResultSelection;
use featuregrid_base::clock;
use featuregrid_base::convert::encode;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::{BorrowedRequest, RequestedEntity};
use tonic::Status;

use super::ReadAttempt;
use crate::joins::route;
use crate::routing::{EntityLookup, RoutedRead};
use crate::serve::request_values::CallRequestValues;
use crate::serve::resolved::AnswerColumns;
use crate::serve::service::read_status_with_halt;
use crate::sinks::ServedViews;

pub(super) async fn read(attempt: &ReadAttempt<'_>) -> Result<Vec<u8>, Status> {
    let ReadAttempt { node, caller, plan, request, layout, ticket, deadline } = *attempt;
    let selections = &layout.resolved.direct;
    let clock = clock::wall();
    let keys = keys(plan, selections, request)?;
    let views = || selections.iter().map(|selection| selection.view).collect::<Vec<_>>();
    // No request value is filled from a key here: all views have the same join keys, whose names they cannot declare.
    let sent = match &request.options.request[..] {
        [] => Arc::default(),
        columns => CallRequestValues::sent(plan, views(), keys.len(), columns)?.columns.into(),
    };
    let logged_keys = plan.logs_reads().then(|| keys.clone());

    let read = RoutedRead {
        index: plan.index,
        selections: Arc::clone(selections),
        sent,
        entities: keys
            .into_iter()
            .enumerate()
            .map(|(row, key)| EntityLookup { key, as_of: attempt.time(row, clock) })
            .collect(),
        at_least: encode::offsets(request.options.at_least.clone()),
        deadline,
        ticket: Some(Arc::clone(ticket)),
    };
    let answers = route(&node.router, Some(&node.metrics), read, request.options.max_staleness_micros.map(Span)).await;
    let answers = &answers.map_err(|error| read_status_with_halt(node, caller, error))?;

    let is_unsupplied = |name: &str| request.options.request.iter().all(|column| column.name != name);
    let reply = attempt.reply(
        AnswerColumns { selections, answers: &answers.columns().collect::<Vec<_>>() },
        &[],
        is_unsupplied,
    )?;
    node.sinks.log_read(plan, logged_keys.as_ref().map(|keys| ServedViews { selections, keys, answers }), &[]);
    Ok(reply)
}

/// Canonical key bytes of the entities asked for.
fn keys(plan: &Plan, selections: &[ResultSelection], request: &BorrowedRequest<'_>) -> Result<Vec<Arc<[u8]>>, Status> {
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

    let first_view = selections.first().map(|selection| &plan.views[selection.view]);
    let names = || first_view.iter().flat_map(|view| &view.keys).map(|(name, _)| name.as_str());
    // The encoded key of the current entity. The buffer is reused.
    let mut bytes = Vec::new();
    let encode = |entity: &RequestedEntity| {
        let values = request.parts(entity);
        if values.len() != names().count() || values.iter().any(|part| part.len() > KEY_PART_BYTES_MAX) {
            let keys = names().collect::<Vec<_>>().join(", ");
            let message =
                format!("an entity needs a value for each join key ({keys}) of at most {KEY_PART_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(message));
        }

        let Some(view) = first_view else { return Ok(Arc::default()) };
        let parts = || values.iter().copied();
        let encode_for = |view| plan.key_encoder().encode_read_key(view, parts());
        plan.key_encoder().write_read_key(view, parts(), &mut bytes);

        // All views are read with the key of the first, so they must all encode it to the same bytes.
        // `spell_keys_alike` is a shortcut for views that encode every key in the same way.
        let mut others = selections[1..].iter().map(|selection| &plan.views[selection.view]);
        if let Some(other) =
            others.find(|other| !plan.key_encoder().spell_keys_alike(view, other) && encode_for(*other) != bytes)
        {
            return Err(Status::invalid_argument(format!(
                "`{}` and `{}` spell the key {} differently; write numbers with the fewest digits, or send `keys`",
                view.name,
                other.name,
                values.join(", ")
            )));
        }
        Ok(bytes.as_slice().into())
    };
    request.entities.iter().map(encode).collect()
}
