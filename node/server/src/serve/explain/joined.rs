//! Explains a feature of a joined view: reads the view's joins for one entity, and computes the feature as a read
//! would.
//!
//! A joined view has no state; its features are formulas over the features of other views, its *joins*. A *direct* join
//! takes its key from the request. A *keyed* join computes its key from request values and direct joins, so it is read
//! afterwards. For example:
//!
//! ```text
//! direct join `user`       key u1, from the request            mean = 30, last_merchant = m7
//! keyed join `merchant`    key m7, from user.last_merchant     mean = 20
//! feature `ratio`          user.mean / merchant.mean           1.5
//! ```
//!
//! The explanation of `ratio` lists both means as its inputs, each with its view and key.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::joins::{JoinedRead, JoinedRow};
use featuregrid_actors::shard::{ResultSelection, ViewReading};
use featuregrid_protocol::plan::{FormulaInput, JoinInput, JoinedViewPlan, Plan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::{Explainer, reply};

/// The entity that one join has read.
struct JoinedEntity {
    key: Vec<u8>,
    view_reading: ViewReading,
}

/// The entities read so far, by *read index*, the number that identifies a view or a join in a read. A join whose key
/// is null has no entry.
type JoinedEntities = BTreeMap<usize, JoinedEntity>;

/// Explains the joined view with the read index `view`.
pub(super) async fn explain(explainer: &mut Explainer<'_>, view: usize) -> Result<v1::ExplainResponse, Status> {
    let plan = Arc::clone(&explainer.plan);
    let request = explainer.request;
    // Prepare a read of this view alone, to get the evaluator of its formulas.
    let joined_read = JoinedRead::new(&plan, vec![ResultSelection { view, results: Arc::default() }]);
    let (_, evaluator) = &joined_read.joined[0];
    let joined = evaluator.view;

    // The joined view and each view that it joins have their own request values, for a single row.
    let views = joined_read.views();
    let request_columns = explainer.request_values(views.clone())?;
    let request_values: BTreeMap<_, _> = views.into_iter().zip(request_columns).collect();
    let request_row = request_values[&view].row(0);

    // The evaluation time is that of the earlier reply being explained, or else the requested time, or else now.
    let served_micros = explainer.served(view)?.map(|served| served.as_of_micros);
    let as_of = served_micros.or(request.as_of_micros).map_or(explainer.clock, Timestamp);

    // Read the direct joins first, because the keys of the keyed joins may depend on them.
    let mut entities = JoinedEntities::new();
    let direct_joins = joined.joins.iter().enumerate().filter(|(_, join)| join.key.is_none());
    for (join_index, join) in direct_joins.chain(joined.keyed_joins()) {
        let key = match join.key {
            None => Some(explainer.key_of(join.view)),
            Some(_) => evaluator.key(
                join_index,
                JoinedRow {
                    as_of,
                    sent: request_row,
                    tally: &EvaluationTally::default(),
                    reading: &|read, result| feature_reading(&entities, read, result),
                },
            ),
        };
        let Some(key) = key else { continue };
        // Several joins may share one read.
        if entities.contains_key(&join.read) {
            continue;
        }

        let query = explainer.query(join.view, key, request_values[&join.view].clone());
        let explanation = explainer.entity(join.read, &query).await?;
        entities.insert(join.read, JoinedEntity { key: query.key, view_reading: explanation.reading });
    }

    let results = evaluator.results(JoinedRow {
        as_of,
        sent: request_row,
        tally: &EvaluationTally::default(),
        reading: &|read, result| feature_reading(&entities, read, result),
    });
    let values = reply::values(plan.reads().readable(view), &results, EdgePrecision::Exact);

    // Inputs are listed only if the request names a single feature.
    let mut inputs = Vec::new();
    if let Some(result) = explainer.result {
        for (input, _) in joined.derived[result].formula.inputs() {
            inputs.push(describe_input(&plan, joined, request, &entities, &values, joined.formula_input(input)));
        }
    }

    let newest_event = entities.values().filter_map(|entity| entity.view_reading.newest_event).max();
    Ok(v1::ExplainResponse {
        kind: "joined".to_owned(),
        inputs,
        as_of_micros: as_of.0,
        is_replayed: explainer.report.is_some(),
        newest_event_micros: newest_event.map(|time| time.0),
        values,
        ..Default::default()
    })
}

/// Returns feature number `result` of the join with the read index `read`, or `None` if that join was not read. The
/// value is flagged as rounded if the evaluation time of the read was rounded.
fn feature_reading<'r>(
    entities: &JoinedEntities,
    read: usize,
    result: usize,
) -> Option<FeatureReading<Cow<'r, Value>>> {
    let view_reading = &entities.get(&read)?.view_reading;
    let mut reading = view_reading.readings.get(result)?.clone();
    reading.rounded |= view_reading.edge == EdgePrecision::Rounded;
    Some(reading.map(Cow::Owned))
}

/// Describes one input of a formula: a request value, a feature of a join, or one of the joined view's own `values`.
fn describe_input(
    plan: &Plan,
    joined: &JoinedViewPlan,
    request: &v1::ExplainRequest,
    entities: &JoinedEntities,
    values: &[v1::ExplainedValue],
    input: FormulaInput,
) -> v1::ExplainedInput {
    match input {
        FormulaInput::Request(index) => reply::request_input(request, &joined.request[index]),
        // The features of the joins are numbered first, followed by those of the joined view itself.
        FormulaInput::Result(index) => match joined.inputs.get(index) {
            Some(JoinInput { join, result }) => {
                let join = &joined.joins[*join];
                let entity = entities.get(&join.read);
                let found = entity.map(|entity| (entity.key.as_slice(), &entity.view_reading.readings[*result]));
                reply::join_input(&join.name, &plan.views[join.view], *result, found)
            }
            None => reply::own_input(request, &values[index - joined.inputs.len()]),
        },
    }
}
