//! Entity: a form for the join keys, all values of a view, and the tiles of one feature with its windows.

use featuregrid_protocol::plan::{ReadableView, ResultType};
use featuregrid_protocol::wire::v1::{ExplainRequest, ExplainResponse, ExplainedWindow, Status};
use futures_util::future::join_all;
use maud::{Markup, html};

use super::{PageResult, explain, tiles};
use crate::calls::NodeCalls;
use crate::definitions::{CurrentDefinitions, result_index};
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{StatusTone, card, choice, heading, notice, remarks};
use crate::view::table::paged;

/// Each costs a call.
const WINDOWS_MAX: usize = 6;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let definitions = CurrentDefinitions::fetch(calls).await?;
    let first = definitions.plan.readable_views().next().map(ReadableView::name);
    let view = definitions.view(query.get("view").or(first).unwrap_or_default())?;
    let feature = query.get("feature").or(view.results().next()).unwrap_or_default();
    let result = result_index(view, feature)?;
    let query = &query.with("view", view.name()).with("feature", feature).with("events", "").with("tile", "");
    let request = explain::request(query)?;
    let form = form(query, &definitions, view);
    if request.keys.is_empty() && !view.join_keys().is_empty() {
        let hint =
            html! { p.card.empty { "Enter the join keys of an entity to see its values and what they are made of." } };
        return Ok(ConsolePage::new("Entity", html! { (form) (hint) }));
    }
    let reply = calls.explain(request.clone()).await?;
    let others = if reply.is_replayed { Vec::new() } else { other_windows(view, result) };
    let mut windows = Vec::from_iter(reply.window.clone().map(|window| (feature, window)));
    windows.extend(join_all(others.into_iter().map(|it| window(calls, &request, it))).await.into_iter().flatten());
    windows.sort_by_key(|(_, window)| window.start_micros);
    let owner = owner(calls, &reply.range).await;
    let content = html! { (form) div data-live { (state(query, &reply, owner, &windows)) } };
    let page = ConsolePage::new("Entity", content);
    // A past time may be answered by a scan.
    Ok(if request.as_of_micros.is_some() { page } else { page.refreshed_every(2) })
}

/// The features that differ from this one only in their window.
fn other_windows(view: ReadableView<'_>, result: usize) -> Vec<&str> {
    let ReadableView::Stored(view) = view else { return Vec::new() };
    let Some(own) = view.features.get(result) else { return Vec::new() };
    let others = view.features.iter().filter(|it| it.name != own.name);
    let others = others.filter(|it| (it.operator, it.ladder, it.column) == (own.operator, own.ladder, own.column));
    others.map(|it| it.name.as_str()).take(WINDOWS_MAX - 1).collect()
}

async fn window<'f>(
    calls: &NodeCalls,
    request: &ExplainRequest,
    feature: &'f str,
) -> Option<(&'f str, ExplainedWindow)> {
    let reply = calls.explain(ExplainRequest { feature: feature.to_owned(), ..request.clone() }).await;
    Some((feature, reply.ok()?.window?))
}

/// `None` for a single node.
async fn owner(calls: &NodeCalls, range: &str) -> Option<String> {
    calls.members().await.ok()?.first()?;
    let range = calls.ranges(false).await.ok()?.into_iter().find(|it| it.range == range)?;
    Some(range.owner).filter(|owner| !owner.is_empty())
}

fn form(query: &PageQuery, definitions: &CurrentDefinitions, view: ReadableView<'_>) -> Markup {
    let field = |name: &str, label: &str, hint: Option<&str>| {
        html! {
            label {
                span { (label) }
                input name=(name) value=[query.get(name)] placeholder=[hint] required[hint.is_none()]
                    autocomplete="off" spellcheck="false";
            }
        }
    };
    let views: Vec<_> = definitions.plan.readable_views().collect();
    let (views, pager) = paged(query, "views", &views);
    html! {
        (heading("Entity", "A lookup is no read, so it triggers no sink."))
        p.choices {
            span { "View" }
            @for other in views {
                @let is_same_entity = other.join_keys() == view.join_keys();
                @let target = match is_same_entity {
                    true => explain::target(query, other.name(), "", &query.prefixed("key.")).link("entity"),
                    false => link("entity", &[("view", other.name())]),
                };
                (choice(&target, other.name() == view.name(), other.name()))
            }
        }
        (pager)
        form.lookup action="entity" {
            input type="hidden" name="view" value=(view.name());
            input type="hidden" name="feature" value=[query.get("feature")];
            @for key in view.join_keys() { (field(&format!("key.{key}"), key, None)) }
            @for it in view.request() {
                @let name = format!("request.{}", it.name);
                (field(&name, &name, Some(if ResultType::from(it.kind).is_scalar() { "null" } else { "a JSON list" })))
            }
            (field("as_of", "As of", Some("now, or 2026-01-31T12:00:00Z")))
            button.button.primary { "Look up" }
        }
    }
}

fn state(
    query: &PageQuery,
    reply: &ExplainResponse,
    owner: Option<String>,
    windows: &[(&str, ExplainedWindow)],
) -> Markup {
    let feature = query.get("feature").unwrap_or_default();
    let (values, pager) = paged(query, "page", &reply.values);
    let about = html! {
        (explain::entity_name(query))
        @if !reply.range.is_empty() { " · range " (reply.range) }
        @if let Some(owner) = owner { " on " (owner) }
        @if let Some(newest) = reply.newest_event_micros { " · newest event " (format::ago(newest)) }
        @if reply.is_replayed { " · replayed from past events" }
    };
    let grid = html! {
        dl #values {
            @for it in values {
                @let query = query.with("feature", &it.feature);
                div.chosen[it.feature == feature] {
                    dt { a.name href=(query.link("entity")) title="Show its tiles" { (it.feature) } }
                    dd {
                        (remarks(it)) " "
                        a href=(query.link("explain")) title="Explain this value" { (format::value(&it.value)) }
                    }
                }
            }
        }
        (pager)
    };
    html! {
        @if !reply.values.is_empty() && reply.values.iter().all(|it| it.status() == Status::NotFound) {
            (notice(StatusTone::Neutral, "The view has no state for this entity."))
        }
        @if !reply.tiles.is_empty() {
            (card(&format!("Tiles of {feature}"), "Select a tile to list its events.",
                tiles::chart(query, &reply.tiles, windows)))
        }
        (card("Values", about, grid))
    }
}
