//! The Feature page: a feature's definition, inputs, dependents and readers, and the `health` of its served values.

mod health;

use featuregrid_protocol::wire::v1::GetUsageResponse;
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::{CurrentDefinitions, DefinitionKind, FeatureInput, FeatureName};
use crate::lineage::LineageBox;
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::parts::{code, fact, feature_link, heading, missing_part, notes, or_dash, separated};
use crate::view::{format, metadata};

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let name = FeatureName { view: query.require("view")?, feature: query.require("feature")? };
    let definitions = CurrentDefinitions::fetch(calls).await?;
    let view = definitions.view(name.view)?;
    let feature = view.feature(name.feature)?;
    let (health, usage) = tokio::join!(calls.health(name.view, name.feature), calls.usage());

    let title = html! {
        a.name.quiet href=(LineageBox::of_view(view).link()) { (name.view) ":" } span.name { (name.feature) }
    };
    let link_to = |page| link(page, &[("view", name.view), ("feature", name.feature)]);
    let links = html! {
        a href=(link_to("entity")) { "Look up an entity" } " · " a href=(link_to("sample")) { "Sample its values" }
    };
    let written = definitions.written.result(name.view, name.feature);
    let content = html! {
        (heading(title, links))
        div data-live {
            dl.facts.card {
                (metadata::facts(&view.metadata_of(feature)))
                @if !written.is_empty() { (fact("Definition", code(written))) }
                (fact("Type", format::type_of(feature)))
                @if let Some(compiled) = definitions.compiled(name) {
                    (fact("Computed from", list(compiled.inputs().into_iter().map(input).collect())))
                }
                (fact("Used by", list(users(&definitions, name))))
                @if let Ok(usage) = &usage { (last_reads(usage, name)) }
            }
            @match &usage {
                Ok(usage) => (notes(&usage.warnings)),
                Err(error) => (missing_part("Recent reads", error)),
            }
            @match &health {
                Ok(health) => (health::section(query, health)),
                Err(error) => (missing_part("Feature health", error)),
            }
        }
    };

    let page = ConsolePage::new(name.to_string(), content);
    // No refresh after a refusal, because the node would write it to its audit log each time.
    Ok(if health.is_err_and(|error| error.is_refusal()) { page } else { page.refreshed_every(5) })
}

fn list(items: Vec<Markup>) -> Markup {
    or_dash((!items.is_empty()).then(|| separated(items)))
}

fn input(input: FeatureInput<'_>) -> Markup {
    match input {
        FeatureInput::Field(field) => code(field),
        FeatureInput::Request(value) => code(format!("request.{value}")),
        FeatureInput::Feature(name) => feature_link(name.view, name.feature),
    }
}

/// The features, services and sinks that name the feature.
fn users(definitions: &CurrentDefinitions, name: FeatureName<'_>) -> Vec<Markup> {
    let object_link = |user: LineageBox<'_>| html! { (user.kind.name()) " " a.name href=(user.link()) { (user.name) } };
    let compiled = definitions.compiled(name);

    let mut links = Vec::new();
    for dependent in compiled.iter().flat_map(|feature| feature.dependents()) {
        links.push(feature_link(dependent.view, dependent.feature));
    }
    for service in &definitions.description.services {
        if service.features.contains(&name.to_string()) {
            links.push(object_link(LineageBox { kind: DefinitionKind::Service, name: &service.name }));
        }
    }
    for sink in compiled.iter().flat_map(|feature| feature.sinks()) {
        links.push(object_link(LineageBox { kind: DefinitionKind::Sink, name: sink }));
    }
    links
}

fn last_reads(reply: &GetUsageResponse, name: FeatureName<'_>) -> Markup {
    let usage = reply.usage.iter().find(|entry| entry.view == name.view && entry.feature == name.feature);
    usage.map(|entry| metadata::last_reads(&entry.reads)).unwrap_or_default()
}
