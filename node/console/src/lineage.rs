//! The lineage graph, which shows how data flows between sources, views, services and sinks. `drawing` renders it as
//! SVG.

mod drawing;

use std::collections::{BTreeSet, HashMap};

use featuregrid_protocol::wire::v1::{Description, Metadata};

use crate::definitions::{CurrentDefinitions, DefinitionKind, DescribedView};
use crate::query::link;

/// A vertex of the graph: one object of the definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LineageBox<'p> {
    pub(crate) kind: DefinitionKind,
    pub(crate) name: &'p str,
}

impl<'p> LineageBox<'p> {
    pub(crate) fn of_view(view: DescribedView<'p>) -> Self {
        Self { kind: view.kind, name: view.name }
    }

    pub(crate) fn metadata(self, definitions: &CurrentDefinitions) -> Option<&Metadata> {
        let Description { sources, services, sinks, .. } = &definitions.description;
        match self.kind {
            DefinitionKind::Source => sources.iter().find(|source| source.name == self.name)?.metadata.as_ref(),
            DefinitionKind::Service => services.iter().find(|service| service.name == self.name)?.metadata.as_ref(),
            DefinitionKind::Sink => sinks.iter().find(|sink| sink.name == self.name)?.metadata.as_ref(),
            _ => definitions.view(self.name).ok()?.metadata,
        }
    }

    /// A unique id. The id includes the kind, because objects of different kinds may have the same name.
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
    /// The edges as `(upstream, downstream)`.
    pub(crate) edges: BTreeSet<(LineageBox<'p>, LineageBox<'p>)>,
}

impl<'p> LineageGraph<'p> {
    /// Builds the graph, without edges from objects that the caller may not see.
    pub(crate) fn of(definitions: &'p CurrentDefinitions) -> Self {
        let Description { sources, views, joined_views, services, .. } = &definitions.description;
        let source = |name| LineageBox { kind: DefinitionKind::Source, name };
        let service = |name| LineageBox { kind: DefinitionKind::Service, name };
        let sink = |name| LineageBox { kind: DefinitionKind::Sink, name };
        let view_boxes: HashMap<_, _> =
            definitions.views().map(|view| (view.name, LineageBox::of_view(view))).collect();
        // Finds the box for an entry of the form `VIEW` or `VIEW:FEATURE`.
        let view = |entry: &str| view_boxes.get(entry.split(':').next()?).copied();

        let mut graph = Self::default();
        // A table is drawn as a view. A derived source is fed by its parent source and by the views that it looks up.
        let root_sources = sources.iter().filter(|described| !described.is_table && described.parent.is_empty());
        graph.boxes.extend(root_sources.map(|root| source(&root.name)));
        for derived in sources.iter().filter(|derived| !derived.lookups.is_empty()) {
            let looked_up = derived.lookups.iter().filter_map(|lookup| view(&lookup.view));
            graph.add(source(&derived.name), looked_up.chain([source(&derived.parent)]));
        }
        for stored in views {
            graph.add(view_boxes[&*stored.name], [source(&stored.source)]);
        }
        for joined in joined_views {
            graph.add(view_boxes[&*joined.name], joined.joins.iter().filter_map(|join| view(&join.view)));
        }
        for described in services {
            graph.add(service(&described.name), described.features.iter().filter_map(|feature| view(feature)));
        }

        let service_or_view = |entry: &'p str| match services.iter().any(|described| described.name == entry) {
            true => Some(service(entry)),
            false => view(entry),
        };
        // The inputs of a sink are read from the YAML text: `from` names another sink, and `features` services or
        // views.
        for name in definitions.names("sinks") {
            let words = |key| definitions.words(&["sinks", name, key]).into_iter();
            graph.add(sink(name), words("from").map(sink).chain(words("features").filter_map(service_or_view)));
        }

        // Drop the edges from objects without a box: hidden objects, and the sources behind tables.
        graph.edges.retain(|(from, _)| graph.boxes.contains(from));
        graph
    }

    fn add(&mut self, added: LineageBox<'p>, upstream: impl IntoIterator<Item = LineageBox<'p>>) {
        self.boxes.insert(added);
        self.edges.extend(upstream.into_iter().map(|from| (from, added)));
    }

    /// The subgraph of everything upstream or downstream of `selected`.
    pub(crate) fn through(&self, selected: LineageBox<'p>) -> Self {
        let reversed_edges = self.edges.iter().map(|&(from, to)| (to, from)).collect();
        let upstream = reachable(selected, &reversed_edges);
        let downstream = reachable(selected, &self.edges);
        let edges = self.edges.iter().filter(|(from, to)| upstream.contains(to) || downstream.contains(from));
        Self { edges: edges.copied().collect(), boxes: &upstream | &downstream }
    }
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
    fn a_derived_source_follows_its_parent_and_its_lookups() {
        let derived = "  more: { from: pay, with: { before: a }, fields: { k: before.n } }\nfeature_views:";
        let text = DEFINITIONS.replace("feature_views:", derived).replace("pay, features: { m", "more, features: { m");
        let definitions = CurrentDefinitions::compile(text, false, None).unwrap();
        let graph = LineageGraph::of(&definitions).through(LineageBox { kind: DefinitionKind::Source, name: "more" });
        assert_eq!(edges(&graph), "more>b pay>more pay>a a>more b>scores scores>alerts");
        assert!(graph.draw(None).into_string().contains("source more"));
    }

    #[test]
    fn a_source_with_a_row_key_is_drawn_as_a_source() {
        let text = DEFINITIONS.split("sinks:").next().unwrap().replace("format: json", "format: json, row_key: [id]");
        let definitions = CurrentDefinitions::compile(text, false, None).unwrap();
        let graph = LineageGraph::of(&definitions);
        assert_eq!(edges(&graph), "pay>a pay>b a>v1");
        assert!(graph.boxes.iter().all(|it| it.kind != DefinitionKind::Table));
    }

    #[test]
    fn sinks_follow_what_they_name() {
        let definitions = CurrentDefinitions::compile(DEFINITIONS.to_owned(), false, None).unwrap();
        assert_eq!(edges(&LineageGraph::of(&definitions)), "pay>a pay>b a>v1 b>scores v1>scores scores>alerts");
    }

    #[test]
    fn a_part_that_does_not_compile_is_drawn_without_what_is_hidden() {
        let mut description = CurrentDefinitions::compile(DEFINITIONS.to_owned(), false, None).unwrap().description;
        description.sources.clear();
        description.views.retain(|it| it.name == "a");
        let text = "sinks: { alerts: { from: scores, kafka: { topic: alerts } } }".to_owned();
        let definitions = CurrentDefinitions::compile(text, true, Some(description)).unwrap();
        let graph = LineageGraph::of(&definitions);
        assert_eq!(edges(&graph), "a>v1");
        assert!(graph.draw(None).into_string().contains("sink alerts"));
    }

    #[test]
    fn a_selection_has_only_its_upstream_and_downstream() {
        let definitions = CurrentDefinitions::compile(DEFINITIONS.to_owned(), false, None).unwrap();
        let graph = LineageGraph::of(&definitions).through(LineageBox { kind: DefinitionKind::Service, name: "v1" });
        assert_eq!(edges(&graph), "pay>a a>v1 v1>scores scores>alerts");
        assert_eq!(graph.boxes.len(), 5);
    }
}
