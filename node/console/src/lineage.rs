//! Which part of the definitions feeds which. `drawing` lays the graph out.

mod drawing;

use std::collections::BTreeSet;

use featuregrid_protocol::plan::{Plan, ReadableView};

use crate::definitions::CurrentDefinitions;
use crate::query::link;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LineageKind {
    Source,
    View,
    Table,
    JoinedView,
    Service,
    Sink,
}

impl LineageKind {
    pub(crate) fn name(self) -> &'static str {
        ["source", "view", "table", "joined view", "service", "sink"][self as usize]
    }

    /// Its section in the definitions.
    pub(crate) fn section(self) -> &'static str {
        ["sources", "feature_views", "tables", "joined_views", "feature_services", "sinks"][self as usize]
    }

    pub(crate) fn has_features(self) -> bool {
        matches!(self, Self::View | Self::Table | Self::JoinedView)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LineageBox<'p> {
    pub(crate) kind: LineageKind,
    pub(crate) name: &'p str,
}

impl<'p> LineageBox<'p> {
    pub(crate) fn of_view(view: ReadableView<'p>) -> Self {
        let kind = match view {
            ReadableView::Joined(_) => LineageKind::JoinedView,
            ReadableView::Stored(view) if view.table.is_some() => LineageKind::Table,
            ReadableView::Stored(_) => LineageKind::View,
        };
        Self { kind, name: view.name() }
    }

    /// Boxes of different kinds may have the same name.
    pub(crate) fn id(self) -> String {
        format!("{}.{}", self.kind.section(), self.name)
    }

    pub(crate) fn link(self) -> String {
        link("catalog", &[("select", &self.id())])
    }
}

#[derive(Debug, Default)]
pub(crate) struct LineageGraph<'p> {
    pub(crate) boxes: BTreeSet<LineageBox<'p>>,
    /// From upstream to downstream.
    pub(crate) edges: BTreeSet<(LineageBox<'p>, LineageBox<'p>)>,
}

impl<'p> LineageGraph<'p> {
    pub(crate) fn of(definitions: &'p CurrentDefinitions) -> Self {
        let plan = &definitions.plan;
        let source = |name| LineageBox { kind: LineageKind::Source, name };
        let sink = |name| LineageBox { kind: LineageKind::Sink, name };
        let view = |index| LineageBox::of_view(plan.readable(index));
        let mut graph = Self::default();
        graph.boxes.extend(plan.event_sources().map(|it| source(&it.name)));
        for (index, it) in plan.views.iter().enumerate() {
            graph.add(view(index), it.table.is_none().then(|| source(&plan.source_of(it).name)));
        }
        for it in &plan.joined_views {
            graph.add(LineageBox::of_view(ReadableView::Joined(it)), it.joins.iter().map(|join| view(join.view)));
        }
        for it in &plan.services {
            let service = LineageBox { kind: LineageKind::Service, name: &it.name };
            graph.add(service, it.results.iter().map(|result| view(result.view)));
        }
        // A plan has only the views of a sink, and not the services or the sink through which it names them.
        for it in &plan.sinks {
            let words = |key| definitions.words(&["sinks", &it.name, key]).into_iter();
            let features = words("features").filter_map(|entry| service_or_view(plan, entry));
            graph.add(sink(&it.name), words("from").map(sink).chain(features));
        }
        graph
    }

    fn add(&mut self, added: LineageBox<'p>, upstream: impl IntoIterator<Item = LineageBox<'p>>) {
        self.boxes.insert(added);
        self.edges.extend(upstream.into_iter().map(|from| (from, added)));
    }

    /// Only what is upstream or downstream of a box.
    pub(crate) fn through(&self, selected: LineageBox<'p>) -> Self {
        let upstream = reachable(selected, &self.edges.iter().map(|&(from, to)| (to, from)).collect());
        let downstream = reachable(selected, &self.edges);
        let edges = self.edges.iter().filter(|(from, to)| upstream.contains(to) || downstream.contains(from));
        Self { edges: edges.copied().collect(), boxes: &upstream | &downstream }
    }
}

/// An entry of the `features` of a sink.
fn service_or_view<'p>(plan: &'p Plan, entry: &'p str) -> Option<LineageBox<'p>> {
    let service = plan.service(entry).map(|_| LineageBox { kind: LineageKind::Service, name: entry });
    service.or_else(|| Some(LineageBox::of_view(plan.readable(plan.readable_index(entry.split(':').next()?)?))))
}

fn reachable<T: Copy + Ord>(start: T, edges: &BTreeSet<(T, T)>) -> BTreeSet<T> {
    let mut found = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(next) = pending.pop() {
        if found.insert(next) {
            pending.extend(edges.iter().filter(|(from, _)| *from == next).map(|(_, to)| *to));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFINITIONS: &str = "
project: p
entities: { user: { join_keys: [id] } }
sources:
  pay: { kafka: { topic: pay }, format: json, fields: { id: id }, event_timestamp: at }
feature_views:
  a: { entity: user, source: pay, features: { n: { count: true, window: 1h } } }
  b: { entity: user, source: pay, features: { m: { count: true, window: 1h } } }
feature_services:
  v1: [a]
sinks:
  scores: { trigger: event, features: [v1, 'b:m'], kafka: { topic: scores } }
  alerts: { from: scores, kafka: { topic: alerts } }
";

    fn edges(graph: &LineageGraph<'_>) -> String {
        graph.edges.iter().map(|(from, to)| format!("{}>{}", from.name, to.name)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn sinks_follow_what_they_name() {
        let definitions = CurrentDefinitions::compile(DEFINITIONS.to_owned()).unwrap();
        assert_eq!(edges(&LineageGraph::of(&definitions)), "pay>a pay>b a>v1 b>scores v1>scores scores>alerts");
    }

    #[test]
    fn a_selection_has_only_its_upstream_and_downstream() {
        let definitions = CurrentDefinitions::compile(DEFINITIONS.to_owned()).unwrap();
        let graph = LineageGraph::of(&definitions).through(LineageBox { kind: LineageKind::Service, name: "v1" });
        assert_eq!(edges(&graph), "pay>a a>v1 v1>scores scores>alerts");
        assert_eq!(graph.boxes.len(), 5);
    }
}
