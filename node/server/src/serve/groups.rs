//! Splits a read of several entity types into groups of views with the same join keys, and reads a group.

use std::sync::Arc;

use featuregrid_actors::shard::ResultSelection;
use featuregrid_base::clock;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;

use crate::node::Node;
use crate::routing::ReadAnswers;
use crate::routing::{ReadError, RoutedRead};
use crate::sinks::ServedViews;
use crate::telemetry::PipelineStage;

/// Views with the same join keys: they are read together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ViewGroup {
    /// The selected results of each view.
    pub(super) selections: Vec<ResultSelection>,
    /// The request values of each view.
    pub(super) sent: Vec<TypedRequestColumns>,
    /// Canonical key bytes, one for each row.
    pub(super) keys: Vec<Arc<[u8]>>,
}

/// Pairs the groups of a read with their answers.
pub(super) fn served<'a>(groups: &'a [ViewGroup], answers: &'a [ReadAnswers]) -> impl Iterator<Item = ServedViews<'a>> {
    groups.iter().zip(answers).map(|(ViewGroup { selections, keys, .. }, answers)| ServedViews {
        selections,
        keys,
        answers,
    })
}

/// `encode_keys` receives the first view of each group and the names of its join keys.
pub(super) fn group_by_join_keys<'p, E>(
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
pub(super) async fn route(
    node: &Node,
    read: RoutedRead,
    max_staleness: Option<Span>,
) -> Result<ReadAnswers, ReadError> {
    let started = clock::monotonic();
    let answers = match max_staleness {
        Some(max) => node.router.read_fresh(read, max).await?,
        None => node.router.read(read).await?,
    };
    node.metrics.record_stage(PipelineStage::Read, clock::monotonic() - started);
    Ok(answers)
}
