//! The Entity page, which looks up one entity by its join keys.
//!
//! Without keys, the page suggests some (`keys`). With keys, it shows all `values` of the entity, and a chart of one
//! feature's tiles (its partial aggregates for slices of time).

mod keys;
mod values;

use featuregrid_protocol::wire::v1::data_type::Shape;
use featuregrid_protocol::wire::v1::{ExplainRequest, ExplainResponse, ExplainedWindow, Status};
use futures_util::future::join_all;
use maud::{Markup, html};

use self::values::ViewValues;
use super::{PageResult, explain, tiles};
use crate::calls::{CALLS_AT_A_TIME, NodeCalls};
use crate::definitions::{CurrentDefinitions, DescribedView, FeatureName};
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::parts::{StatusTone, card, choice, heading, notice};
use crate::view::table::paged;

/// The maximum number of windows in the chart. Each costs one call.
const WINDOWS_MAX: usize = 6;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let definitions = CurrentDefinitions::fetch(calls).await?;
    // Default to a feature view, whose keys are more informative than a table's. This kind sorts first.
    let first = definitions.views().min_by_key(|view| view.kind).map(|view| view.name);
    let Some(name) = query.get("view").or(first) else { return Ok(ConsolePage::without_rights("Entity", "view")) };
    let view = definitions.view(name)?;
    let feature = query.get("feature").or(view.features.first().map(|feature| &*feature.name)).unwrap_or_default();
    view.feature(feature)?;

    // An empty value removes a parameter. `events` and `tile` belong to the Explain page.
    let query = &query.with("view", name).with("feature", feature).with("events", "").with("tile", "");
    let request = explain::request(query)?;
    let form = form(query, &definitions, view);
    if request.keys.is_empty() && !view.join_keys.is_empty() {
        let keys = keys::section(calls, query, &definitions, view).await;
        return Ok(ConsolePage::new("Entity", html! { (form) (keys) }));
    }

    let reply = calls.explain(request.clone()).await?;

    // The chart also shows the windows of the sibling features, which share the selected feature's tiles. The siblings
    // are omitted if the node had to replay past events, because each further call would repeat that.
    let siblings = match definitions.compiled(FeatureName { view: name, feature }) {
        Some(compiled) if !reply.is_replayed => compiled.other_windows(),
        _ => Vec::new(),
    };
    let windows = chart_windows(calls, &request, &reply, feature, siblings).await;

    let state = state(query, view, &reply, owner(calls, &reply.range).await, &windows);
    if request.as_of_micros.is_some() {
        let note =
            "For a past time, only the selected view is shown, because each view may require a scan of its events.";
        return Ok(ConsolePage::new("Entity", html! { (form) (state) (notice(StatusTone::Neutral, note)) }));
    }

    let other_views = ViewValues::of_other_views(calls, query, &definitions, view).await;
    let cards = other_views.iter().filter(|other| !other.is_refused()).map(ViewValues::card);
    let page = ConsolePage::new("Entity", html! { (form) div data-live { (state) @for card in cards { (card) } } });
    Ok(match other_views.iter().any(ViewValues::is_refused) {
        // No refresh, because the node would write the refusal to its audit log each time.
        true => page,
        // One more second for each batch of calls.
        false => page.refreshed_every(2 + (other_views.len() / CALLS_AT_A_TIME) as u32),
    })
}

/// The window of `feature`, which `reply` has, and those of its `siblings`, in the order of their starts.
async fn chart_windows<'f>(
    calls: &NodeCalls,
    request: &ExplainRequest,
    reply: &ExplainResponse,
    feature: &'f str,
    siblings: Vec<&'f str>,
) -> Vec<(&'f str, ExplainedWindow)> {
    let sibling_windows =
        siblings.into_iter().take(WINDOWS_MAX - 1).map(|sibling| fetch_window(calls, request, sibling));
    let mut windows = Vec::from_iter(reply.window.clone().map(|window| (feature, window)));
    windows.extend(join_all(sibling_windows).await.into_iter().flatten());
    windows.sort_by_key(|(_, window)| window.start_micros);
    windows
}

async fn fetch_window<'f>(
    calls: &NodeCalls,
    request: &ExplainRequest,
    feature: &'f str,
) -> Option<(&'f str, ExplainedWindow)> {
    let reply = calls.explain(ExplainRequest { feature: feature.to_owned(), ..request.clone() }).await;
    Some((feature, reply.ok()?.window?))
}

/// The name of the node that owns `range`; `None` if it is unknown, or if there is no cluster.
async fn owner(calls: &NodeCalls, range: &str) -> Option<String> {
    if calls.members().await.ok()?.is_empty() {
        return None;
    }
    let found = calls.ranges(false).await.ok()?.into_iter().find(|listed| listed.range == range)?;
    Some(found.owner).filter(|owner| !owner.is_empty())
}

fn form(query: &PageQuery, definitions: &CurrentDefinitions, view: DescribedView<'_>) -> Markup {
    // A field with a hint is optional.
    let field = |name: &str, label: &str, hint: Option<&str>| {
        html! {
            label {
                span { (label) }
                input name=(name) value=[query.get(name)] placeholder=[hint] required[hint.is_none()]
                    autocomplete="off" spellcheck="false";
            }
        }
    };
    let views: Vec<_> = definitions.views().collect();
    let (views, pager) = paged(query, "views", &views);
    html! {
        (heading("Entity", "Lookups do not trigger read sinks."))
        p.choices {
            span { "View" }
            @for other in views {
                @let target = match other.has_same_keys(view) {
                    true => explain::target(query, other.name, "", &query.prefixed("key.")).link("entity"),
                    false => link("entity", &[("view", other.name)]),
                };
                (choice(&target, other.name == view.name, other.name))
            }
        }
        (pager)
        form.lookup action="entity" {
            input type="hidden" name="view" value=(view.name);
            input type="hidden" name="feature" value=[query.get("feature")];
            @for key in view.join_keys { (field(&format!("key.{key}"), key, None)) }
            @for declared in view.request {
                @let name = format!("request.{}", declared.name);
                @let is_scalar = declared.r#type.unwrap_or_default().shape() == Shape::Scalar;
                (field(&name, &name, Some(if is_scalar { "null" } else { "a JSON list" })))
            }
            (field("as_of", "As of", Some("now, or 2026-01-31T12:00:00Z")))
            button.button.primary { "Look up" }
            @if !query.prefixed("key.").is_empty() {
                a.button href=(link("entity", &[("view", view.name)])) { "Other keys" }
            }
        }
    }
}

/// Renders the tiles and the values of the selected view.
fn state(
    query: &PageQuery,
    view: DescribedView<'_>,
    reply: &ExplainResponse,
    owner: Option<String>,
    windows: &[(&str, ExplainedWindow)],
) -> Markup {
    let feature = query.get("feature").unwrap_or_default();
    let about = html! {
        (explain::entity_name(query))
        @if !reply.range.is_empty() { " · range " (reply.range) }
        @if let Some(owner) = owner { " on " (owner) }
        (values::age(view, reply))
        @if reply.is_replayed { " · replayed from past events" }
    };
    html! {
        @if !reply.values.is_empty() && reply.values.iter().all(|value| value.status() == Status::NotFound) {
            (notice(StatusTone::Neutral, "The view has no state for this entity."))
        }
        @if !reply.tiles.is_empty() {
            (card(&format!("Tiles of {feature}"), "Select a tile to list its events.",
                tiles::chart(query, &reply.tiles, windows)))
        }
        (card(&format!("Values of {}", view.name), about, values::grid(query, reply)))
    }
}
