//! The Catalog page: the lineage graph, the definition of the selected object, the `features`, and the entities that
//! have metadata.

mod features;

use featuregrid_protocol::wire::v1::{FeatureUsage, NamedMetadata};
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::{CurrentDefinitions, DefinitionKind};
use crate::error::PageError;
use crate::lineage::{LineageBox, LineageGraph};
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::metadata;
use crate::view::parts::{card, code, heading, missing_part, notes, separated, text};
use crate::view::table::TableColumn::{Left, Wide};
use crate::view::table::table;

/// A graph with more boxes is shown as a table until one is selected.
const DRAWN_BOXES_MAX: usize = 60;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    // Empty names request the health of all features.
    let (definitions, health, usage) =
        tokio::join!(CurrentDefinitions::fetch(calls), calls.health("", ""), calls.usage());
    let definitions = definitions?;
    let all = LineageGraph::of(&definitions);
    let selected = selection(&definitions, &all, query)?;
    let graph = selected.map(|selected| all.through(selected)).unwrap_or(all);

    let reads = usage.as_ref().map_or(&[][..], |reply| &reply.usage);
    let mut features = features::all(&definitions, health.as_ref().map_or(&[], |reply| &reply.features), reads);
    let service = match selected {
        Some(LineageBox { kind: DefinitionKind::Service, name }) => {
            definitions.description.services.iter().find(|described| described.name == name)
        }
        _ => None,
    };
    // List the features of the selected service or view, or else those of all views in the graph.
    features.retain(|feature| match (service, selected) {
        (Some(service), _) => service.features.contains(&feature.name.to_string()),
        (_, Some(selected)) if selected.kind.has_features() => selected.name == feature.view.name,
        _ => graph.boxes.contains(&LineageBox::of_view(feature.view)),
    });

    let entities = &definitions.description.entities;
    let content = html! {
        (heading("Catalog", html! { a href="definitions" { "Text of the definitions" } }))
        (lineage(query, &graph, selected))
        @if let Some(selected) = selected { (details(&definitions, selected, reads)) }
        div data-live {
            @if let Err(error) = &health { (missing_part("Feature health", error)) }
            @match &usage {
                Ok(usage) => (notes(&usage.warnings)),
                Err(error) => (missing_part("Recent reads", error)),
            }
            (features::section(query, &definitions, features))
        }
        @if selected.is_none() && !entities.is_empty() { (entity_table(query, entities)) }
    };
    Ok(ConsolePage::new("Catalog", content).refreshed_every(5))
}

/// The box that the query selects. The parameter `select` holds the id of a box, and `view` the name of any kind of
/// view. The overview lists sources with `row_key` among the tables, so `view` may also name a source.
fn selection<'p>(
    definitions: &'p CurrentDefinitions,
    graph: &LineageGraph<'p>,
    query: &PageQuery,
) -> Result<Option<LineageBox<'p>>, PageError> {
    if let Some(id) = query.get("select") {
        if let Some(found) = graph.boxes.iter().find(|object| object.id() == id) {
            return Ok(Some(*found));
        }
        // An id has the form `SECTION.NAME`.
        let name = id.rsplit('.').next().unwrap_or(id);
        return Err(PageError::unknown("definition", name, graph.boxes.iter().map(|object| object.name)));
    }

    let Some(name) = query.get("view") else { return Ok(None) };
    let source = graph.boxes.iter().find(|object| object.kind == DefinitionKind::Source && object.name == name);
    match (definitions.view(name), source) {
        (Ok(view), _) => Ok(Some(LineageBox::of_view(view))),
        (Err(_), Some(source)) => Ok(Some(*source)),
        (Err(unknown), None) => Err(unknown),
    }
}

fn lineage(query: &PageQuery, graph: &LineageGraph<'_>, selected: Option<LineageBox<'_>>) -> Markup {
    let name = |object: &LineageBox<'_>| html! { a.name href=(object.link()) { (object.name) } };
    let columns = [Left("Name"), Left("Kind"), Left("Fed by")];
    let list = table(query, "boxes", columns, &Vec::from_iter(&graph.boxes), |&object| {
        let upstream = graph.edges.iter().filter(|(_, to)| to == object).map(|(from, _)| name(from));
        [name(object), text(object.kind.name()), separated(upstream)]
    });
    if selected.is_none() && graph.boxes.len() > DRAWN_BOXES_MAX {
        return card("Lineage", "Select a name to draw what is upstream and downstream of it.", list);
    }

    let note = match selected {
        Some(object) => {
            html! { "Upstream and downstream of " (code(object.name)) ". " a href="catalog" { "Show all" } }
        }
        None => text("Select a box to follow its data."),
    };
    // The parameter `boxes` is the table's page number, so the table stays open while the user pages through it.
    let content = html! {
        .scrolls.padded { (graph.draw(selected)) }
        details open[query.get("boxes").is_some()] { summary { "As a table" } (list) }
    };
    card("Lineage", note, content)
}

fn details(definitions: &CurrentDefinitions, selected: LineageBox<'_>, usage: &[FeatureUsage]) -> Markup {
    let LineageBox { kind, name } = selected;
    let excerpt = definitions.excerpt(&[kind.section(), name]);
    let links = html! {
        @if let Some((line, _)) = excerpt {
            @if kind.has_features() { a href=(link("entity", &[("view", name)])) { "Look up an entity" } " · " }
            @if matches!(kind, DefinitionKind::Source | DefinitionKind::Table) {
                a href=(link("events", &[("source", name)])) { "Newest events" } " · "
            }
            a href={ "definitions#line-" (line) } { "Line " (line) }
        }
    };

    let usage = usage.iter().find(|entry| kind == DefinitionKind::Service && entry.service == name);
    let content = html! {
        dl.facts {
            @if let Some(about) = selected.metadata(definitions) { (metadata::facts(about)) }
            @if let Some(entry) = usage { (metadata::last_reads(&entry.reads)) }
        }
        @if let Some((_, text)) = excerpt { pre.padded { (text) } }
        @else { p.empty { "Your permissions do not allow you to view this definition." } }
    };
    card(&format!("Definition of the {}", kind.name()), links, content)
}

fn entity_table(query: &PageQuery, entities: &[NamedMetadata]) -> Markup {
    let rows = table(query, "entities", [Left("Entity"), Left("Owner"), Wide("About")], entities, |entity| {
        let about = entity.metadata.clone().unwrap_or_default();
        [html! { span.name { (entity.name) } }, metadata::owner(&about), metadata::summary(&about)]
    });
    card("Entities", "", rows)
}
