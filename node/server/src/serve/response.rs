//! Encodes read results as a columnar `GetFeaturesResponse`.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::shard::ResultSelection;
use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::feature_column::Values;

use super::requested::RequestedResults;
use crate::convert::encode;
use crate::node::Node;
use crate::routing::ViewAnswer;
use crate::telemetry::feature_status;

/// Builds the response from the `answers` to `selections`. All view and result indices refer to `plan`.
pub(super) fn response(
    node: &Node,
    plan: &Plan,
    requested: &RequestedResults,
    selections: &[ResultSelection],
    answers: &[Vec<ViewAnswer>],
) -> v1::GetFeaturesResponse {
    let places = requested.results.iter().filter_map(|ServiceResult { view, result }| {
        let selection = selections.iter().position(|selection| selection.view == *view)?;
        Some((selection, selections[selection].index_of(*result)?, plan.views[*view].results().nth(*result)?))
    });
    let places: Vec<(usize, usize, &str)> = places.collect();
    let mut columns: Vec<Column> = places.iter().map(|_| Column::with_capacity(answers.len())).collect();
    // Iterate by entity, in memory order: another core has just written the answers.
    for views in answers {
        for ((selection, place, _), column) in places.iter().zip(&mut columns) {
            let reading = &views[*selection].0;
            column.push(&reading.readings[*place], reading.edge);
        }
    }
    let counters = node.metrics.feature_status(plan);
    let features = places.into_iter().zip(columns).map(|((selection, _, feature), column)| {
        let view = selections[selection].view;
        feature_status::add(&counters, view, column.counts);
        v1::FeatureColumn {
            view: plan.views[view].name.clone(),
            feature: feature.to_owned(),
            values: Values::of(column.values.iter()),
            statuses: collapse_if_uniform(column.statuses),
            flags: collapse_if_uniform(column.flags),
            r#type: None,
        }
    });
    let features = features.collect();
    let mut tokens = Tokens::default();
    let mut columns = Vec::new();
    for (column, ResultSelection { view, .. }) in selections.iter().enumerate() {
        let readings = || answers.iter().map(|views| &views[column].0);
        let places: Vec<u32> = answers.iter().map(|views| tokens.index_of(&views[column].1)).collect();
        // Staleness depends only on the token, and entities share a few tokens: compute it once per token.
        let mut known: BTreeMap<u32, i64> = BTreeMap::new();
        let staleness = places.iter().zip(answers).map(|(place, views)| {
            let compute = || node.progress.staleness(plan.views[*view].source, &views[column].1);
            *known.entry(*place).or_insert_with(|| compute().map_or(i64::MAX, |staleness| staleness.0))
        });
        let staleness = collapse_if_uniform(staleness.collect());
        columns.push(v1::ViewColumn {
            view: plan.views[*view].name.clone(),
            effective_instants_micros: readings().map(|reading| reading.evaluation_time.0).collect(),
            newest_events_micros: readings().map(|reading| reading.newest_event.unwrap_or(Timestamp::MIN).0).collect(),
            epochs: node.epochs(readings().map(|reading| reading.range)),
            tokens: places,
            staleness_micros: staleness,
        });
    }
    v1::GetFeaturesResponse {
        features,
        views: columns,
        control_index: plan.index.0,
        tokens: tokens.wire(),
        sources: Vec::new(),
    }
}

/// The column of one feature, under construction.
struct Column {
    values: Vec<Value>,
    statuses: Vec<i32>,
    flags: Vec<u32>,
    /// By status.
    counts: [u64; ValueStatus::ALL.len()],
}

impl Column {
    fn with_capacity(entities: usize) -> Self {
        let values = Vec::with_capacity(entities);
        let counts = [0; ValueStatus::ALL.len()];
        Self { values, statuses: Vec::with_capacity(entities), flags: Vec::with_capacity(entities), counts }
    }

    fn push(&mut self, reading: &FeatureReading, edge: EdgePrecision) {
        self.values.push(reading.value.clone());
        self.statuses.push(encode::status(reading.status).into());
        self.flags.push(encode::flags(reading, edge));
        self.counts[reading.status as usize] += 1;
    }
}

/// Collapses a list of equal items to one item.
fn collapse_if_uniform<T: PartialEq>(mut items: Vec<T>) -> Vec<T> {
    if items.windows(2).all(|pair| pair[0] == pair[1]) {
        items.truncate(1);
    }
    items
}

/// The distinct tokens of a reply. Ranges at the same offsets share one.
#[derive(Default)]
struct Tokens<'a>(Vec<&'a Arc<OffsetVector>>);

impl<'a> Tokens<'a> {
    /// The index of `token`, which is added if new. Results are grouped by range, so the search starts at the end.
    fn index_of(&mut self, token: &'a Arc<OffsetVector>) -> u32 {
        let same = |known: &&Arc<OffsetVector>| Arc::ptr_eq(known, token) || ***known == **token;
        let place = self.0.iter().rposition(same).unwrap_or_else(|| {
            self.0.push(token);
            self.0.len() - 1
        });
        place as u32
    }

    fn wire(self) -> Vec<v1::Token> {
        self.0.into_iter().map(|token| encode::token(token)).collect()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;

    use super::*;

    #[test]
    fn equal_tokens_share_one_index() {
        let token = |next| Arc::new(OffsetVector([(PartitionId(0), next)].into()));
        let one = token(1);
        let same = token(1);
        let other = token(2);
        let mut tokens = Tokens::default();
        assert_eq!([&one, &other, &same, &other].map(|token| tokens.index_of(token)), [0, 1, 0, 1]);
        assert_eq!(tokens.wire(), [encode::token(&one), encode::token(&other)]);
    }
}
