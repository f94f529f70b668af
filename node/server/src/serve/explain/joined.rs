//! Explains a result of a joined view: reads its joins, and computes it as a read would.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::joins::{JoinedRead, JoinedRow};
use featuregrid_actors::shard::{ResultSelection, ViewReading};
use featuregrid_protocol::plan::{FormulaInput, JoinInput};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::{Explainer, reply};
use crate::serve::service::sent;

/// By read index: the key and the results of each join that has a key.
type JoinReadings = BTreeMap<usize, (Vec<u8>, ViewReading)>;

pub(super) async fn explain(explainer: &mut Explainer<'_>, view: usize) -> Result<v1::ExplainResponse, Status> {
    let plan = Arc::clone(&explainer.plan);
    let request = explainer.request;
    let read = JoinedRead::new(&plan, vec![ResultSelection { view, results: Arc::default() }]);
    let evaluator = &read.joined[0].1;
    let joined = evaluator.view;
    let sent: BTreeMap<_, _> = read.views().into_iter().zip(sent(&plan, &read.views(), 1, &request.request)?).collect();
    let as_of = explainer.served(view)?.map(|served| served.as_of_micros).or(request.as_of_micros);
    let as_of = as_of.map_or(explainer.clock, Timestamp);
    let reading = |readings: &JoinReadings, read: usize, result: usize| {
        let (_, view) = readings.get(&read)?;
        let reading = view.readings.get(result)?;
        Some(
            FeatureReading { rounded: reading.rounded || view.edge == EdgePrecision::Rounded, ..reading.clone() }
                .map(Cow::Owned),
        )
    };
    let own = sent[&view].row(0);

    let mut readings = JoinReadings::new();
    let direct = joined.joins.iter().enumerate().filter(|(_, join)| join.key.is_none());
    for (at, join) in direct.chain(joined.keyed_joins()) {
        let key = match join.key {
            None => Some(explainer.key_of(join.view)),
            Some(_) => evaluator.key(
                at,
                JoinedRow {
                    as_of,
                    sent: own,
                    tally: &EvaluationTally::default(),
                    reading: &|read, result| reading(&readings, read, result),
                },
            ),
        };
        let Some(key) = key.filter(|_| !readings.contains_key(&join.read)) else { continue };
        let query = explainer.query(join.view, key, sent[&join.view].clone());
        let explanation = explainer.entity(join.read, &query).await?;
        readings.insert(join.read, (query.key, explanation.reading));
    }
    let results = evaluator.results(JoinedRow {
        as_of,
        sent: own,
        tally: &EvaluationTally::default(),
        reading: &|read, result| reading(&readings, read, result),
    });
    let values = reply::values(plan.readable(view), &results, EdgePrecision::Exact);

    let input = |(input, _)| match joined.formula_input(input) {
        FormulaInput::Request(at) => reply::request_input(request, &joined.request[at]),
        FormulaInput::Result(at) => match joined.inputs.get(at) {
            None => reply::own_input(request, &values[at - joined.inputs.len()]),
            Some(JoinInput { join, result }) => {
                let join = &joined.joins[*join];
                let found = readings.get(&join.read).map(|(key, view)| (key.as_slice(), &view.readings[*result]));
                reply::join_input(&join.name, &plan.views[join.view], *result, found)
            }
        },
    };
    let inputs = explainer.result.into_iter().flat_map(|result| joined.derived[result].formula.inputs());
    Ok(v1::ExplainResponse {
        kind: "joined".to_owned(),
        inputs: inputs.map(input).collect(),
        as_of_micros: as_of.0,
        is_replayed: explainer.report.is_some(),
        newest_event_micros: readings.values().filter_map(|(_, view)| Some(view.newest_event?.0)).max(),
        values,
        ..Default::default()
    })
}
