//! The Sinks page: the state and the counters of each sink, as `featuregrid sinks` prints them.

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
    let rows = table(query, "sinks", columns, &reply.sinks, |sink| {
        [
            html! { a.name href=(LineageBox { kind: DefinitionKind::Sink, name: &sink.name }.link()) { (sink.name) } },
            text(&sink.destination),
            html! { (badge(&sink.state)) @if sink.resending_ranges > 0 { " " (badge("resending")) } },
            text(format::duration(sink.lag_micros)),
            count(sink.sent),
            rate(&sink.name, sink.sent),
            count(sink.filtered),
            html! { a href=(link("dead-letters", &[("sink", &sink.name)])) { (count(sink.dead)) } },
            count(sink.skipped),
            count(sink.waiting),
        ]
    });

    let content = html! {
        (heading("Sinks", "Counts are totals since each node started."))
        div data-live {
            div {
                @if !reply.unreachable.is_empty() {
                    @let nodes = reply.unreachable.join(", ");
                    (notice(StatusTone::Warning, format!("No answer from {nodes}; their records are not counted.")))
                }
                @for sink in reply.sinks.iter().filter(|sink| !sink.last_error.is_empty()) {
                    @let tone = if sink.state == "stopped" { StatusTone::Bad } else { StatusTone::Warning };
                    (notice(tone, html! { "Last error of " (code(&sink.name)) ": " (sentence(&sink.last_error)) }))
                }
            }
            @if reply.sinks.is_empty() { p.card.empty { "There are no sinks to show." } } @else { .card { (rows) } }
        }
        (command("Print a record without sending it", "featuregrid sinks show SINK KEY=VALUE"))
    };
    Ok(ConsolePage::new("Sinks", content).refreshed_every(1))
}
