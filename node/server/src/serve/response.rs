//! Encodes read results as a columnar `GetFeaturesResponse`.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::shard::{ResultSelection, ViewAnswer};
use featuregrid_base::convert::encode;
use featuregrid_protocol::plan::{JoinPlan, ReadableView};
use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::ValueStatus;
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::feature_column::Values;

use super::requested::RequestedResults;
use crate::node::Node;
use crate::telemetry::feature_status;

/// Builds the response. `answers` has a list for each of the `selections`, by entity. Joined views come
/// after their joins.
pub(super) fn response(
    node: &Node,
    plan: &Plan,
    requested: &RequestedResults,
    selections: &[ResultSelection],
    answers: &[Vec<ViewAnswer<'_>>],
) -> v1::GetFeaturesResponse {
    node.health.sampler.sample_read(plan, &node.progress, &requested.results, selections, answers);
    unsampled_response(node, plan, requested, selections, answers)
}

/// Like [`response`], for values that do not count for feature health.
pub(super) fn unsampled_response(
    node: &Node,
    plan: &Plan,
    requested: &RequestedResults,
    selections: &[ResultSelection],
    answers: &[Vec<ViewAnswer<'_>>],
) -> v1::GetFeaturesResponse {
    let names = |selection: &ResultSelection| {
        let view = plan.readable(selection.view);
        (view.name(), view.results().collect())
    };
    let names: Vec<(&str, Vec<&str>)> = selections.iter().map(names).collect();
    let places = requested.results.iter().filter_map(|ServiceResult { view, result }| {
        let selection = selections.iter().position(|selection| selection.view == *view)?;
        Some((selection, selections[selection].index_of(*result)?, *names[selection].1.get(*result)?))
    });
    let counters = node.metrics.feature_status(plan);
    // The contexts are scattered in memory, so the pointers to them are followed once and not for every feature.
    let edges: Vec<Vec<_>> = answers.iter().map(|all| all.iter().map(|it| it.context.edge).collect()).collect();
    let mut features = Vec::with_capacity(requested.results.len());
    features.extend(places.map(|(selection, place, feature)| {
        let view = selections[selection].view;
        let readings = || answers[selection].iter().map(|answer| answer.readings.at(place));
        let mut counts = [0; ValueStatus::ALL.len()];
        let (statuses, flags) = readings()
            .zip(&edges[selection])
            .map(|(reading, edge)| {
                counts[reading.status as usize] += 1;
                (i32::from(encode::status(reading.status)), encode::flags(reading, *edge))
            })
            .unzip();
        feature_status::add(&counters, view, counts);
        v1::FeatureColumn {
            view: names[selection].0.to_owned(),
            feature: feature.to_owned(),
            values: Values::of(readings().map(|reading| reading.value)),
            statuses: collapse_if_uniform(statuses),
            flags: collapse_if_uniform(flags),
            r#type: None,
        }
    }));
    let mut tokens = Tokens::default();
    let mut columns = Vec::new();
    for (ResultSelection { view, .. }, answers) in selections.iter().zip(answers) {
        let contexts = || answers.iter().map(|answer| answer.context);
        let places: Vec<u32> = answers.iter().map(|answer| tokens.index_of(answer.token)).collect();
        let staleness = match plan.readable(*view) {
            ReadableView::Joined(joined) => {
                let of_join = |join: &JoinPlan| columns.get(selections.iter().position(|it| it.view == join.read)?);
                let joins: Vec<&v1::ViewColumn> = joined.joins.iter().filter_map(of_join).collect();
                let of_row = |row: usize| {
                    joins.iter().filter_map(|it| it.staleness_micros.get(row).or(it.staleness_micros.first())).max()
                };
                (0..answers.len()).map(|row| of_row(row).copied().unwrap_or_default()).collect()
            }
            ReadableView::Stored(stored) => {
                // Staleness depends only on the token, and entities share a few tokens: compute it once per token.
                let mut known = vec![None; tokens.distinct.len()];
                let staleness = places.iter().zip(answers).map(|(place, answer)| {
                    // A join whose key is null has read nothing.
                    if *view >= plan.views.len() && answer.readings.iter().len() == 0 {
                        return 0;
                    }
                    let compute = || node.progress.staleness(stored.source, answer.token);
                    *known[*place as usize].get_or_insert_with(|| compute().map_or(i64::MAX, |staleness| staleness.0))
                });
                staleness.collect()
            }
        };
        let staleness = collapse_if_uniform(staleness);
        columns.push(v1::ViewColumn {
            view: plan.read_name(*view),
            effective_instants_micros: contexts().map(|context| context.evaluation_time.0).collect(),
            newest_events_micros: contexts().map(|context| context.newest_event.unwrap_or(Timestamp::MIN).0).collect(),
            epochs: node.epochs(contexts().map(|context| context.range)),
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

/// Adds the types of the features and the names of the sources, so that a client needs no description.
pub(super) fn with_types(plan: &Plan, mut reply: v1::GetFeaturesResponse) -> v1::GetFeaturesResponse {
    let mut results: BTreeMap<usize, BTreeMap<&str, usize>> = BTreeMap::new();
    for column in &mut reply.features {
        let Some(index) = plan.readable_index(&column.view) else { continue };
        let view = plan.readable(index);
        let results = results.entry(index).or_insert_with(|| view.results().zip(0..).collect());
        column.r#type = results.get(column.feature.as_str()).map(|result| view.result_type(*result).into());
    }
    reply.sources = plan.sources.iter().map(|source| source.name.clone()).collect();
    reply
}

/// For a client that has not asked for packed vectors.
pub(super) fn with_plain_vectors(mut reply: v1::GetFeaturesResponse) -> v1::GetFeaturesResponse {
    reply.features.iter_mut().for_each(v1::FeatureColumn::unpack_vectors);
    reply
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
struct Tokens<'a> {
    distinct: Vec<&'a OffsetVector>,
    /// The answers of a shard point to the same token, which then needs no comparison.
    by_address: BTreeMap<*const OffsetVector, u32>,
}

impl<'a> Tokens<'a> {
    /// The index of `token`, which is added if new.
    fn index_of(&mut self, token: &'a Arc<OffsetVector>) -> u32 {
        *self.by_address.entry(Arc::as_ptr(token)).or_insert_with(|| {
            let known = self.distinct.iter().rposition(|known| *known == &**token);
            known.unwrap_or_else(|| {
                self.distinct.push(token);
                self.distinct.len() - 1
            }) as u32
        })
    }

    fn wire(self) -> Vec<v1::Token> {
        self.distinct.into_iter().map(encode::token).collect()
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
