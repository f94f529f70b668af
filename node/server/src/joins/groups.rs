//! Splits a read of several entity types into groups of views with the same join keys, and reads a group.

use std::sync::Arc;

use featuregrid_actors::shard::ResultSelection;
use featuregrid_base::clock;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;

use crate::routing::{ReadAnswers, ReadError, ReadRouter, RoutedRead};
use crate::telemetry::{NodeMetrics, PipelineStage};

/// Views with the same join keys: they are read together.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ViewGroup {
    /// The selected results of each view.
    pub(crate) selections: Vec<ResultSelection>,
    /// The request values of each view.
    pub(crate) sent: Vec<TypedRequestColumns>,
    /// Canonical key bytes, one for each row. A null key is empty.
    pub(crate) keys: Vec<Arc<[u8]>>,
}

/// Groups the views that are read with the same keys. `encode_keys` receives the first view of each group and the names
/// of its join keys.
pub(crate) fn group_by_join_keys<'p, E>(
    plan: &'p Plan,
    views: impl Iterator<Item = (ResultSelection, TypedRequestColumns)>,
    mut encode_keys: impl FnMut(&ViewPlan, &[&'p str]) -> Result<Vec<Arc<[u8]>>, E>,
) -> Result<Vec<ViewGroup>, E> {
    let mut groups: Vec<(Vec<&str>, ViewGroup)> = Vec::new();
    for (selection, sent) in views {
        let view = &plan.views[selection.view];
        let names: Vec<&str> = view.keys.iter().map(|(name, _)| name.as_str()).collect();

        // If a group is certain to encode every key as this view does, the keys need not be encoded again.
        let has_same_encoding =
            |group: &ViewGroup| plan.key_encoder().spell_keys_alike(&plan.views[group.selections[0].view], view);
        let mut found =
            groups.iter().position(|(group_names, group)| *group_names == names && has_same_encoding(group));
        let mut keys = Vec::new();
        if found.is_none() {
            // Views with different key encodings can still share a group if the encoded keys turn out equal.
            keys = encode_keys(view, &names)?;
            found = groups.iter().position(|(group_names, group)| *group_names == names && group.keys == keys);
        }

        if let Some((_, group)) = found.map(|at| &mut groups[at]) {
            group.selections.push(selection);
            group.sent.push(sent);
        } else {
            groups.push((names, ViewGroup { selections: vec![selection], sent: vec![sent], keys }));
        }
    }
    Ok(groups.into_iter().map(|(_, group)| group).collect())
}

/// Reads entities of one type from their replicas.
pub(crate) async fn route(
    router: &ReadRouter,
    metrics: Option<&NodeMetrics>,
    read: RoutedRead,
    max_staleness: Option<Span>,
) -> Result<ReadAnswers, ReadError> {
    let started = clock::monotonic();
    let answers = match max_staleness {
        Some(max) => router.read_fresh(read, max).await?,
        None => router.read(read).await?,
    };
    if let Some(metrics) = metrics {
        metrics.record_stage(PipelineStage::Read, clock::monotonic() - started);
    }
    Ok(answers)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    /// Only the source of `visits` takes `NA` for null.
    const DEFINITIONS: &str = "project: shop
entities: { user: { join_keys: [user_id] }, shop: { join_keys: [shop_id] } }
sources:
  payments: { kafka: { topic: a }, format: json, fields: { user_id: u, shop_id: s }, event_timestamp: ts }
  clicks: { kafka: { topic: b }, format: json, fields: { user_id: u }, event_timestamp: ts, nulls: [NA] }
feature_views:
  spend: { entity: user, source: payments, features: { n: { count: true, window: 1h } } }
  sales: { entity: shop, source: payments, features: { n: { count: true, window: 1h } } }
  visits: { entity: user, source: clicks, features: { n: { count: true, window: 1h } } }
  refunds: { entity: user, source: payments, features: { n: { count: true, window: 1d } } }
";

    /// The groups of a read of all views with `key` for both join keys, and how often the keys were encoded.
    fn groups(key: &str) -> (Vec<String>, usize) {
        let plan = compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}"));
        let views = ["spend", "sales", "visits", "refunds"].map(|name| {
            let selection = ResultSelection { view: plan.view_index(name).unwrap(), results: [0].into() };
            (selection, TypedRequestColumns::default())
        });
        let mut encodings = 0;
        let Ok(groups) = group_by_join_keys(&plan, views.into_iter(), |view, _| {
            encodings += 1;
            Ok::<_, Infallible>(vec![plan.key_encoder().encode_read_key(view, [key].into_iter()).into()])
        });
        let names = |group: &ViewGroup| {
            group.selections.iter().map(|it| plan.views[it.view].name.as_str()).collect::<Vec<_>>().join(" ")
        };
        (groups.iter().map(names).collect(), encodings)
    }

    #[test]
    fn views_of_one_entity_are_read_together_and_one_source_encodes_its_keys_once() {
        assert_eq!(groups("u1"), (vec!["spend visits refunds".into(), "sales".into()], 3));
    }

    #[test]
    fn a_view_that_spells_a_key_in_another_way_is_read_apart() {
        assert_eq!(groups("NA").0, ["spend refunds", "sales", "visits"]);
    }
}
