//! The Search page: the objects and features whose name or metadata contains a text, and links to look the text up as a
//! key.

use std::collections::{BTreeMap, HashMap};

use featuregrid_protocol::diagnostics::suggest::closest;
use featuregrid_protocol::wire::v1::Metadata;
use maud::{Markup, html};

use super::{PageResult, explain};
use crate::calls::NodeCalls;
use crate::definitions::CurrentDefinitions;
use crate::lineage::LineageGraph;
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::metadata;
use crate::view::parts::{choice, code, heading, text};
use crate::view::table::TableColumn::{Left, Wide};
use crate::view::table::table;

struct SearchEntry {
    name: String,
    kind: &'static str,
    link: String,
    metadata: Metadata,
}

impl SearchEntry {
    /// `part` is in lower case.
    fn contains(&self, part: &str) -> bool {
        let has_part = |text: &String| text.to_lowercase().contains(part);
        [&self.name, &self.metadata.description, &self.metadata.owner].into_iter().any(has_part)
            || metadata::tag_texts(&self.metadata).any(|tag| has_part(&tag))
    }
}

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let definitions = CurrentDefinitions::fetch(calls).await?;
    let typed = query.get("q").unwrap_or_default().trim();
    let wanted = typed.to_lowercase();
    let entries = entries(&definitions);
    let containing = |part: &str| entries.iter().filter(|entry| entry.contains(part)).collect::<Vec<_>>();
    let mut found = containing(&wanted);

    // Without a match, search for the closest name instead. Of `VIEW:FEATURE`, only the feature is compared.
    let names = entries.iter().flat_map(|entry| entry.name.rsplit(':').next());
    let nearest = if found.is_empty() { closest(&wanted, names) } else { None };
    if let Some(nearest) = nearest {
        found = containing(&nearest.to_lowercase());
    }

    let note = html! {
        @if let Some(nearest) = nearest { "No name contains " (code(typed)) ". The closest match is " (code(nearest)) "." }
        @else if !typed.is_empty() { "Names, descriptions, owners and tags that contain " (code(typed)) }
    };
    let rows = table(query, "names", [Left("Name"), Left("Kind"), Left("Owner"), Wide("About")], &found, |entry| {
        let name = html! { a.name href=(entry.link) { (entry.name) } };
        [name, text(entry.kind), metadata::owner(&entry.metadata), metadata::summary(&entry.metadata)]
    });
    let content = html! {
        (heading("Search", note))
        @if !typed.is_empty() && calls.require("operate").is_ok() { (lookups(&definitions, typed)) }
        .card { (rows) }
    };
    Ok(ConsolePage::new("Search", content))
}

fn entries(definitions: &CurrentDefinitions) -> Vec<SearchEntry> {
    let objects = LineageGraph::of(definitions).boxes.into_iter().map(|object| SearchEntry {
        name: object.name.to_owned(),
        kind: object.kind.name(),
        link: object.link(),
        metadata: object.metadata(definitions).cloned().unwrap_or_default(),
    });
    let entities = definitions.description.entities.iter().map(|entity| SearchEntry {
        name: entity.name.clone(),
        kind: "entity",
        link: "catalog#entities".to_owned(),
        metadata: entity.metadata.clone().unwrap_or_default(),
    });
    let features = definitions.views().flat_map(|view| {
        view.features.iter().map(move |feature| SearchEntry {
            name: format!("{}:{}", view.name, feature.name),
            kind: "feature",
            link: link("feature", &[("view", view.name), ("feature", &feature.name)]),
            metadata: view.metadata_of(feature),
        })
    });
    objects.chain(entities).chain(features).collect()
}

/// A link for each join key that identifies an entity by itself.
fn lookups(definitions: &CurrentDefinitions, value: &str) -> Markup {
    // A link needs a view, so each join key is paired with the first view that has no other key.
    let mut first_views = BTreeMap::new();
    for view in definitions.views() {
        if let [key] = view.join_keys {
            first_views.entry(key).or_insert(view.name);
        }
    }
    html! {
        @if !first_views.is_empty() {
            p #lookups.choices {
                span { "Look it up as" }
                @for (key, view) in first_views {
                    @let keys = HashMap::from([(key.clone(), value.to_owned())]);
                    (choice(&explain::target(&PageQuery::default(), view, "", &keys).link("entity"), false, key))
                }
            }
        }
    }
}
