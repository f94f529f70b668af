//! The Sources page: the state and the topic of each source of events, as `featuregrid sources` prints them.

use featuregrid_protocol::wire::v1::SourceState;
use maud::html;

use super::PageResult;
use crate::calls::NodeCalls;
use crate::query::PageQuery;
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{StatusTone, badge, code, command, heading, notice, sentence, text};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let sources = calls.sources().await?;
    let columns =
        [Left("Source"), Left("State"), Left("Topic"), Right("Partitions"), Left("Last gap until"), Left("Stored as")];
    let rows = table(query, "sources", columns, &sources, |source| {
        let SourceState { name, topic, next_topic, .. } = source;
        [
            html! { span.name { (name) } },
            badge(&source.state),
            html! { (code(topic)) @if !next_topic.is_empty() { ", next " (code(next_topic)) } },
            text(source.partitions.len()),
            text(source.gap_micros.last().map(|micros| format::time(*micros)).unwrap_or_default()),
            code(&source.stored_name),
        ]
    });

    let content = html! {
        (heading("Sources", "Event sources, and removed objects whose history is still stored."))
        div data-live {
            div {
                @for source in sources.iter().filter(|source| !source.problem.is_empty()) {
                    @let tone = if source.state == "halted" { StatusTone::Bad } else { StatusTone::Warning };
                    (notice(tone, html! { (code(&source.name)) ": " (sentence(&source.problem)) }))
                }
            }
            @if sources.is_empty() { p.card.empty { "There are no sources to show." } } @else { .card { (rows) } }
        }
        (command("See where a stopped or halted source would continue", "featuregrid sources resume SOURCE --dry-run"))
    };
    Ok(ConsolePage::new("Sources", content).refreshed_every(2))
}
