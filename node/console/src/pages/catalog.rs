//! Catalog: the lineage, the definition of the selected box, and the features with their health.

use std::collections::HashMap;

use featuregrid_protocol::plan::{Plan, ReadableView};
use featuregrid_protocol::wire::v1::FeatureHealth;
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::CurrentDefinitions;
use crate::error::PageError;
use crate::lineage::{LineageBox, LineageGraph, LineageKind};
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{
    badge, card, choice, code, count, feature_link, heading, missing_part, or_dash, separated, text,
};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

/// More boxes are only listed, until one is selected.
const DRAWN_BOXES_MAX: usize = 60;

/// A view, and the index and name of one of its results.
type ListedFeature<'p> = (ReadableView<'p>, usize, &'p str);

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let (definitions, health) = tokio::join!(CurrentDefinitions::fetch(calls), calls.health("", ""));
    let definitions = definitions?;
    let all = LineageGraph::of(&definitions);
    let selected = selection(&definitions, &all, query)?;
    let graph = selected.map(|selected| all.through(selected)).unwrap_or(all);
    let features = listed_features(&definitions.plan, &graph, selected);
    let content = html! {
        (heading("Catalog", html! { a href="definitions" { "Text of the definitions" } }))
        (lineage(query, &graph, selected))
        @if let Some(selected) = selected { (excerpt(&definitions, selected)) }
        div data-live {
            @if let Err(error) = &health { (missing_part("Feature health", error)) }
            (feature_table(query, &definitions, features, health.as_ref().map_or(&[], |it| &it.features)))
        }
    };
    Ok(ConsolePage::new("Catalog", content).refreshed_every(5))
}

/// `select` has the id of a box, and `view` the name of any kind of view.
fn selection<'p>(
    definitions: &'p CurrentDefinitions,
    graph: &LineageGraph<'p>,
    query: &PageQuery,
) -> Result<Option<LineageBox<'p>>, PageError> {
    let Some(id) = query.get("select") else {
        return query.get("view").map(|name| definitions.view(name).map(LineageBox::of_view)).transpose();
    };
    let name = id.rsplit('.').next().unwrap_or(id);
    let found = graph.boxes.iter().find(|it| it.id() == id).copied();
    found.map(Some).ok_or_else(|| PageError::unknown("definition", name, graph.boxes.iter().map(|it| it.name)))
}

fn listed_features<'p>(
    plan: &'p Plan,
    graph: &LineageGraph<'p>,
    selected: Option<LineageBox<'p>>,
) -> Vec<ListedFeature<'p>> {
    let service = selected.filter(|it| it.kind == LineageKind::Service).and_then(|it| plan.service(it.name));
    let is_listed = |read: usize, view: ReadableView<'p>, result: usize| match (service, selected) {
        (Some(service), _) => service.results.iter().any(|it| it.view == read && it.result == result),
        (_, Some(selected)) if selected.kind.has_features() => selected.name == view.name(),
        _ => graph.boxes.contains(&LineageBox::of_view(view)),
    };
    let mut features = Vec::new();
    for (read, view) in plan.readable_views().enumerate() {
        let results = view.results().enumerate().filter(|(result, _)| is_listed(read, view, *result));
        features.extend(results.map(|(result, name)| (view, result, name)));
    }
    features
}

fn lineage(query: &PageQuery, graph: &LineageGraph<'_>, selected: Option<LineageBox<'_>>) -> Markup {
    let name = |it: &LineageBox<'_>| html! { a.name href=(it.link()) { (it.name) } };
    let columns = [Left("Name"), Left("Kind"), Left("Fed by")];
    let list = table(query, "boxes", columns, &Vec::from_iter(&graph.boxes), |&it| {
        let upstream = graph.edges.iter().filter(|(_, to)| to == it).map(|(from, _)| name(from));
        [name(it), text(it.kind.name()), separated(upstream)]
    });
    if selected.is_none() && graph.boxes.len() > DRAWN_BOXES_MAX {
        return card("Lineage", "Select a name to draw what is upstream and downstream of it.", list);
    }
    let note = match selected {
        Some(it) => html! { "Upstream and downstream of " (code(it.name)) ". " a href="catalog" { "Show all" } },
        None => text("Select a box to follow its data."),
    };
    let content = html! {
        .scrolls.padded { (graph.draw(selected)) }
        details open[query.get("boxes").is_some()] { summary { "As a table" } (list) }
    };
    card("Lineage", note, content)
}

fn excerpt(definitions: &CurrentDefinitions, selected: LineageBox<'_>) -> Markup {
    let (line, text) = definitions.excerpt(&[selected.kind.section(), selected.name]).unwrap_or_default();
    let links = html! {
        @if selected.kind.has_features() {
            a href=(link("entity", &[("view", selected.name)])) { "Look up an entity" } " · "
        }
        a href={ "definitions#line-" (line) } { "Line " (line) }
    };
    card(&format!("Definition of the {}", selected.kind.name()), links, html! { pre.padded { (text) } })
}

fn feature_table(
    query: &PageQuery,
    definitions: &CurrentDefinitions,
    mut features: Vec<ListedFeature<'_>>,
    health: &[FeatureHealth],
) -> Markup {
    let health: HashMap<_, _> = health.iter().map(|it| ((&*it.view, &*it.feature), it)).collect();
    let has_drifted =
        |(view, _, name): &ListedFeature<'_>| health.get(&(view.name(), *name)).is_some_and(|it| it.has_drifted);
    let drifted = features.iter().filter(|it| has_drifted(it)).count();
    let only_drifted = query.get("drifted").is_some();
    let choices = html! {
        (choice(&query.with("drifted", "").link(""), !only_drifted, format!("all {}", features.len())))
        (choice(&query.with("drifted", "yes").link(""), only_drifted, format!("drifted {drifted}")))
    };
    features.retain(|it| !only_drifted || has_drifted(it));
    let columns = [Left("Feature"), Left("Type"), Left("Definition"), Right("Served"), Right("Missing"), Right("PSI")];
    let rows = table(query, "features", columns, &features, |&(view, result, name)| {
        let health = health.get(&(view.name(), name));
        let served = health.and_then(|it| it.served.as_ref());
        let psi = health
            .and_then(|it| Some(html! { @if it.has_drifted { (badge("drifted")) " " } (format!("{:.2}", it.psi?)) }));
        [
            feature_link(view.name(), name),
            html! { span.quiet.unbroken { (format::result_type(view.result_type(result))) } },
            code(definitions.written.result(view.name(), name)),
            or_dash(served.map(|it| count(it.rows))),
            or_dash(served.and_then(|it| it.missing_ratio).map(format::percent)),
            or_dash(psi),
        ]
    });
    card("Features", choices, rows)
}
