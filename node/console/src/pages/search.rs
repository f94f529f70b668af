//! Search: the names in the definitions that contain a text, or else the nearest one.

use featuregrid_protocol::diagnostics::suggest::closest;
use maud::html;

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::CurrentDefinitions;
use crate::lineage::LineageGraph;
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::parts::{code, heading, text};
use crate::view::table::TableColumn::Left;
use crate::view::table::table;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let definitions = CurrentDefinitions::fetch(calls).await?;
    let wanted = query.get("q").unwrap_or_default().trim().to_lowercase();
    let boxes = LineageGraph::of(&definitions).boxes;
    let mut names: Vec<_> = boxes.iter().map(|it| (it.name.to_owned(), it.kind.name(), it.link())).collect();
    for view in definitions.plan.readable_views() {
        let link = |feature| link("feature", &[("view", view.name()), ("feature", feature)]);
        names.extend(view.results().map(|it| (format!("{}:{it}", view.name()), "feature", link(it))));
    }
    let containing = |part: &str| names.iter().filter(|it| it.0.to_lowercase().contains(part)).collect::<Vec<_>>();
    let found = containing(&wanted);
    let nearest = closest(&wanted, names.iter().flat_map(|it| it.0.rsplit(':').next())).filter(|_| found.is_empty());
    let found = nearest.map_or(found, |nearest| containing(&nearest.to_lowercase()));
    let note = html! {
        @if let Some(nearest) = nearest { "No name contains " (code(&wanted)) ". The nearest is " (code(nearest)) "." }
        @else if !wanted.is_empty() { "Names that contain " (code(&wanted)) }
    };
    let rows = table(query, "names", [Left("Name"), Left("Kind")], &found, |(name, kind, link)| {
        [html! { a.name href=(link) { (name) } }, text(kind)]
    });
    Ok(ConsolePage::new("Search", html! { (heading("Search", note)) .card { (rows) } }))
}
