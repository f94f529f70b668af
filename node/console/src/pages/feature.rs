//! Feature: its definition, what it is computed from, what uses it, and the `health` of its served values.

mod health;

use featuregrid_protocol::plan::ReadableView;
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::{CurrentDefinitions, FeatureInput, result_index};
use crate::lineage::{LineageBox, LineageKind};
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{code, fact, feature_link, heading, missing_part, or_dash, separated};

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let name = query.require("view")?;
    let feature = query.require("feature")?;
    let (definitions, health) = tokio::join!(CurrentDefinitions::fetch(calls), calls.health(name, feature));
    let definitions = definitions?;
    let view = definitions.view(name)?;
    let result = result_index(view, feature)?;
    let inputs = definitions.inputs(view, result).into_iter().map(|input| match input {
        FeatureInput::Field(field) => code(field),
        FeatureInput::Request(value) => code(format!("request.{value}")),
        FeatureInput::Feature { view, feature } => feature_link(view, feature),
    });
    let list = |items: Vec<Markup>| or_dash((!items.is_empty()).then(|| separated(items)));
    let title = html! { a.name.quiet href=(LineageBox::of_view(view).link()) { (name) ":" } span.name { (feature) } };
    let entity = link("entity", &[("view", name), ("feature", feature)]);
    let content = html! {
        (heading(title, html! { a href=(entity) { "Look up an entity" } }))
        dl.facts.card {
            (fact("Definition", code(definitions.written.result(name, feature))))
            (fact("Type", format::result_type(view.result_type(result))))
            (fact("Computed from", list(inputs.collect())))
            (fact("Used by", list(users(&definitions, view, result, feature))))
        }
        div data-live {
            @match &health {
                Ok(health) => (health::section(query, health)),
                Err(error) => (missing_part("Feature health", error)),
            }
        }
    };
    Ok(ConsolePage::new(format!("{name}:{feature}"), content).refreshed_every(5))
}

/// The features, services and sinks that name the feature.
fn users(definitions: &CurrentDefinitions, view: ReadableView<'_>, result: usize, feature: &str) -> Vec<Markup> {
    let plan = &definitions.plan;
    let input = FeatureInput::Feature { view: view.name(), feature };
    let mut users = Vec::new();
    for other in plan.readable_views().filter(|it| it.name() == view.name() || matches!(it, ReadableView::Joined(_))) {
        let derived =
            other.results().enumerate().filter(|(index, _)| definitions.inputs(other, *index).contains(&input));
        users.extend(derived.map(|(_, name)| feature_link(other.name(), name)));
    }
    let is_view = |read: usize| plan.readable(read).name() == view.name();
    let services =
        plan.services.iter().filter(|it| it.results.iter().any(|it| is_view(it.view) && it.result == result));
    let sinks = plan
        .sinks
        .iter()
        .filter(|it| it.views.iter().any(|it| is_view(it.view) && it.current.results.contains(&result)));
    let services = services.map(|it| LineageBox { kind: LineageKind::Service, name: &it.name });
    let sinks = sinks.map(|it| LineageBox { kind: LineageKind::Sink, name: &it.name });
    users.extend(services.chain(sinks).map(|it| html! { (it.kind.name()) " " a.name href=(it.link()) { (it.name) } }));
    users
}
