//! Sinks: what `featuregrid sinks` prints.

use maud::html;

use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::DefinitionKind;
use crate::lineage::LineageBox;
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{StatusTone, badge, code, command, count, heading, notice, rate, sentence, text};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let reply = calls.sinks().await?;
    let columns = [
        Left("Sink"),
        Left("Destination"),
        Left("State"),
        Right("Lag"),
        Right("Sent"),
        Left("Rate"),
        Right("Filtered"),
        Right("Dead"),
        Right("Skipped"),
        Right("Waiting"),
    ];
    let rows = table(query, "sinks", columns, &reply.sinks, |it| {
        [
            html! { a.name href=(LineageBox { kind: DefinitionKind::Sink, name: &it.name }.link()) { (it.name) } },
            text(&it.destination),
            html! { (badge(&it.state)) @if it.resending_ranges > 0 { " " (badge("resending")) } },
            text(format::duration(it.lag_micros)),
            count(it.sent),
            rate(&it.name, it.sent),
            count(it.filtered),
            html! { a href=(link("dead-letters", &[("sink", &it.name)])) { (count(it.dead)) } },
            count(it.skipped),
            count(it.waiting),
        ]
    });
    let content = html! {
        (heading("Sinks", "Each node counts from its start."))
        div data-live {
            div {
                @if !reply.unreachable.is_empty() {
                    @let nodes = reply.unreachable.join(", ");
                    (notice(StatusTone::Warning, format!("No answer from {nodes}; their records are not counted.")))
                }
                @for it in reply.sinks.iter().filter(|it| !it.last_error.is_empty()) {
                    @let tone = if it.state == "stopped" { StatusTone::Bad } else { StatusTone::Warning };
                    (notice(tone, html! { "Last error of " (code(&it.name)) ": " (sentence(&it.last_error)) }))
                }
            }
            @if reply.sinks.is_empty() { p.card.empty { "There is no sink to show." } } @else { .card { (rows) } }
        }
        (command("Print a record without sending it", "featuregrid sinks show SINK KEY=VALUE"))
    };
    Ok(ConsolePage::new("Sinks", content).refreshed_every(1))
}
