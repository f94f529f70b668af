//! Shows an entity's values in the selected view, and in all other views whose join keys are among the selected view's.

use featuregrid_protocol::wire::v1::ExplainResponse;
use futures_util::future::join_all;
use maud::{Markup, html};

use crate::calls::{CALLS_AT_A_TIME, NodeCalls};
use crate::definitions::{CurrentDefinitions, DefinitionKind, DescribedView};
use crate::error::PageError;
use crate::pages::explain;
use crate::query::PageQuery;
use crate::view::format;
use crate::view::parts::{card, missing_part, remarks};
use crate::view::table::paged;

pub(super) struct ViewValues<'d> {
    view: DescribedView<'d>,
    /// Selects this view and the entity.
    query: PageQuery,
    reply: Result<ExplainResponse, PageError>,
}

impl<'d> ViewValues<'d> {
    pub(super) async fn of_other_views(
        calls: &NodeCalls,
        query: &PageQuery,
        definitions: &'d CurrentDefinitions,
        selected: DescribedView<'d>,
    ) -> Vec<Self> {
        let mut others: Vec<_> = definitions.views().collect();
        // A view without join keys would match every entity, so it is shown only beside another such view.
        others.retain(|other| {
            other.name != selected.name
                && other.join_keys.is_empty() == selected.join_keys.is_empty()
                && other.join_keys.iter().all(|key| selected.join_keys.contains(key))
        });

        let mut values = Vec::new();
        for views in others.chunks(CALLS_AT_A_TIME) {
            values.extend(join_all(views.iter().map(|view| Self::fetch(calls, query, *view))).await);
        }
        values
    }

    async fn fetch(calls: &NodeCalls, page: &PageQuery, view: DescribedView<'d>) -> Self {
        let mut keys = page.prefixed("key.");
        keys.retain(|name, _| view.join_keys.contains(name));
        // The empty feature name requests all values of the view.
        let mut query = explain::target(page, view.name, "", &keys);
        for value in view.request {
            let name = format!("request.{}", value.name);
            query = query.with(&name, page.get(&name).unwrap_or_default());
        }

        let reply = match explain::request(&query) {
            Ok(request) => calls.explain(request).await,
            Err(error) => Err(error),
        };
        Self { view, query, reply }
    }

    /// Whether access was denied. A caller may see a view in the catalog, but lack the role `operate` for it.
    pub(super) fn is_refused(&self) -> bool {
        self.reply.as_ref().is_err_and(PageError::is_refusal)
    }

    pub(super) fn card(&self) -> Markup {
        match &self.reply {
            Ok(reply) => {
                let about = html! { (self.view.kind.name()) (age(self.view, reply)) };
                card(&format!("Values of {}", self.view.name), about, grid(&self.query, reply))
            }
            Err(error) => missing_part(&format!("The values of {}", self.view.name), error),
        }
    }
}

pub(super) fn age(view: DescribedView<'_>, reply: &ExplainResponse) -> Markup {
    let what = if view.kind == DefinitionKind::Table { "row from" } else { "newest event" };
    html! {
        @if let Some(time) = reply.newest_event_micros.and_then(format::dated) { " · " (what) " " (format::ago(time)) }
    }
}

/// Renders the values of one view. The query's feature is highlighted; only the selected view's query has one.
pub(super) fn grid(query: &PageQuery, reply: &ExplainResponse) -> Markup {
    let chosen = query.get("feature");
    let (values, pager) = paged(query, "page", &reply.values);
    html! {
        dl.values id=[chosen.map(|_| "values")] data-view=[query.get("view")] {
            @for entry in values {
                @let query = query.with("feature", &entry.feature);
                div.chosen[chosen == Some(&entry.feature)] {
                    dt { a.name href=(query.link("entity")) title="Show its tiles" { (entry.feature) } }
                    dd {
                        (remarks(entry)) " "
                        a href=(query.link("explain")) title="Explain this value" { (entry.value) }
                    }
                }
            }
        }
        (pager)
    }
}
