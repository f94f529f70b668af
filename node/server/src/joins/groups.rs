//! Splits a read of several entity types into groups of views with the same join keys, and reads a group.

use std::sync::Arc;

use featuregrid_actors::shard::ResultSelection;
use featuregrid_base::clock;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;

use crate::routing::ReadAnswers;
use crate::routing::{ReadError, ReadRouter, RoutedRead};
use crate::telemetry::{NodeMetrics, PipelineStage};

/// Views with the same join keys: they are read together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ViewGroup {
    /// The selected results of each view.
    pub(crate) selections: Vec<ResultSelection>,
    /// The request values of each view.
    pub(crate) sent: Vec<TypedRequestColumns>,
    /// Canonical key bytes, one for each row. Those of a null key are empty.
    pub(crate) keys: Vec<Arc<[u8]>>,
}

/// `encode_keys` receives the first view of each group and the names of its join keys.
pub(crate) fn group_by_join_keys<'p, E>(
    plan: &'p Plan,
    views: impl Iterator<Item = (ResultSelection, TypedRequestColumns)>,
    mut encode_keys: impl FnMut(&ViewPlan, &[&'p str]) -> Result<Vec<Arc<[u8]>>, E>,
) -> Result<Vec<ViewGroup>, E> {
    let mut groups: Vec<(Vec<&str>, ViewGroup)> = Vec::new();
    for (selection, sent) in views {
        let view = &plan.views[selection.view];
        let names: Vec<&str> = view.keys.iter().map(|(name, _)| name.as_str()).collect();
        let is_alike = |group: &ViewGroup| plan.spell_keys_alike(&plan.views[group.selections[0].view], view);
        let mut found = groups.iter().position(|(known, group)| *known == names && is_alike(group));
        let mut keys = Vec::new();
        if found.is_none() {
            keys = encode_keys(view, &names)?;
            found = groups.iter().position(|(known, group)| *known == names && group.keys == keys);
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
    metrics.inspect(|metrics| metrics.record_stage(PipelineStage::Read, clock::monotonic() - started));
    Ok(answers)
}
