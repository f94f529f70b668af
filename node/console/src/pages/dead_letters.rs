//! The page with the dead letters (rejected or undelivered records) of the sources, or of one sink. Listing them reads
//! them all, so the page never refreshes itself.

use std::collections::BTreeMap;

use featuregrid_protocol::wire::v1::{self, DeadLetter, UndeliveredRecord};
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{badge, card, choice, code, command, heading, or_dash, sentence, text};
use crate::view::table::TableColumn::{Left, Right, Wide};
use crate::view::table::table;

/// The largest number of dead letters that a node sorts by time.
const LISTED_MAX: usize = 10_000;
const PAYLOAD_BYTES_MAX: usize = 4096;

/// A dead letter of either kind, with long texts already cut.
struct ListedRecord {
    origin: String,
    offset: Option<u64>,
    time_micros: Option<i64>,
    reason: String,
    is_replayed: bool,
    explanation: String,
    /// The key, the headers and the payload.
    content: String,
}

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let sink = query.get("sink");
    let reason = query.get("reason").map(str::to_owned);
    let mut records = Vec::new();
    if let Some(sink) = sink {
        let filter = v1::SinkDeadLetterFilter { sink: sink.to_owned(), reason, ..Default::default() };
        let mut stream = calls.sink_dead_letters(filter).await?;
        while records.len() < LISTED_MAX
            && let Some(record) = stream.message().await?
        {
            records.push(of_sink(record));
        }
    } else {
        let filter = Some(v1::DeadLetterFilter { reason, ..Default::default() });
        let request = v1::ListDeadLettersRequest { filter, limit: LISTED_MAX as u64, newest_first: true };
        let mut stream = calls.dead_letters(request).await?;
        while let Some(record) = stream.message().await? {
            records.push(of_source(record));
        }
    }

    let sinks = calls.sinks().await.unwrap_or_default().sinks;
    let order = if sink.is_some() { "Oldest first" } else { "Newest first" };
    let flags =
        ["sink", "reason"].map(|name| query.get(name).map(|value| format!(" --{name} {}", format::shell_word(value))));
    let content = html! {
        (heading("Dead letters", html! {
            (order) @if records.len() == LISTED_MAX { "; only 10,000 are listed and counted" }
        }))
        @if !sinks.is_empty() {
            p.choices {
                span { "From" }
                (choice("dead-letters", sink.is_none(), "the sources"))
                @for summary in &sinks {
                    (choice(&link("dead-letters", &[("sink", &summary.name)]), sink == Some(&summary.name),
                        format!("sink {}", summary.name)))
                }
            }
        }
        (card("Records", reasons(query, &records), record_table(query, &records)))
        (command("Replay these records",
            &format!("featuregrid dlq replay{}", String::from_iter(flags.into_iter().flatten()))))
    };
    Ok(ConsolePage::new("Dead letters", content))
}

fn of_source(record: DeadLetter) -> ListedRecord {
    let key = record.key.iter().map(|key| format!("key {}\n", cut(key)));
    let headers = record.headers.iter().map(|header| format!("header {}={}\n", header.name, cut(header.value())));
    let head: String = key.chain(headers).collect();
    let payload = record.payload.as_deref().map_or_else(|| "(only in the topic)".to_owned(), cut);
    ListedRecord {
        origin: format!("{} {}", record.source, record.partition),
        offset: Some(record.offset),
        // `i64::MAX` means that the record has no timestamp.
        time_micros: Some(record.timestamp_micros).filter(|micros| *micros != i64::MAX),
        content: cut(head.as_bytes()) + &payload,
        explanation: cut(record.explanation.as_bytes()),
        reason: record.reason,
        is_replayed: record.replayed,
    }
}

fn of_sink(record: UndeliveredRecord) -> ListedRecord {
    ListedRecord {
        origin: record.partition.map(|partition| partition.to_string()).unwrap_or_default(),
        offset: record.partition.map(|_| record.offset),
        time_micros: record.from_micros,
        content: cut(record.record.as_bytes()),
        explanation: cut(record.explanation.as_bytes()),
        reason: record.reason,
        is_replayed: false,
    }
}

fn cut(bytes: &[u8]) -> String {
    format::payload(&bytes[..bytes.len().min(PAYLOAD_BYTES_MAX)], bytes.len() as u64)
}

fn reasons(query: &PageQuery, records: &[ListedRecord]) -> Markup {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for record in records {
        *counts.entry(&*record.reason).or_default() += 1;
    }

    // `records` is the page number of the table, which a new filter resets. An empty value removes a parameter.
    let link = |reason| query.with("records", "").with("reason", reason).link("");
    html! {
        span #reasons {
            (choice(&link(""), query.get("reason").is_none(), "all"))
            @for (reason, count) in counts {
                // With a filter, only the chosen reason is among the records.
                (choice(&link(reason), query.get("reason").is_some(), format!("{reason} {}", format::count(count))))
            }
        }
    }
}

fn record_table(query: &PageQuery, records: &[ListedRecord]) -> Markup {
    let columns = [Left("Partition"), Right("Offset"), Left("Time"), Left("Reason"), Wide("Record")];
    table(query, "records", columns, records, |listed| {
        let record = html! {
            @if !listed.explanation.is_empty() { p { (sentence(&listed.explanation)) } }
            @if !listed.content.is_empty() { details { summary { "Payload" } pre { (listed.content) } } }
        };
        [
            html! { span.unbroken { (code(&listed.origin)) } },
            or_dash(listed.offset.map(text)),
            html! { span.unbroken { (or_dash(listed.time_micros.map(format::time))) } },
            html! { (badge(&listed.reason)) @if listed.is_replayed { " " (badge("replayed")) } },
            record,
        ]
    })
}
