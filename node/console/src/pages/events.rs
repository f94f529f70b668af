//! The Events page: the newest records of a source beside their decoded fields. The page reads the log, so it never
//! refreshes itself.

use featuregrid_protocol::wire::v1::RecentRecord;
use maud::{Markup, html};

use super::{PageResult, explain};
use crate::calls::NodeCalls;
use crate::error::PageError;
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{badge, card, choice, code, command, heading, missing_part, sentence};
use crate::view::table::TableColumn::{Left, Wide};
use crate::view::table::table;

/// The numbers of records that the page offers to show. The first is the default.
const LIMITS: [u32; 2] = [20, 100];

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let description = calls.description().await?.ok_or_else(PageError::earlier_release)?;
    // Offer only the sources that the caller may see. If the caller may see just a view of a source, the node describes
    // that source by its name alone, so `event_timestamp` is absent.
    let visible = description.sources.iter().filter(|described| described.event_timestamp.is_some());
    let sources: Vec<_> = visible.map(|described| described.name.as_str()).collect();
    let Some(source) = query.get("source").or(sources.first().copied()) else {
        return Ok(ConsolePage::without_rights("Events", "source"));
    };
    if description.sources.iter().all(|described| described.name != source) {
        return Err(PageError::unknown("source", source, sources));
    }

    let limit = query.number("limit")?.unwrap_or(LIMITS[0]);
    let limits = html! {
        @for size in LIMITS {
            (choice(&query.with("limit", &size.to_string()).link(""), size == limit, format!("newest {size}")))
        }
    };
    let records = match calls.events(source, limit).await {
        Ok(records) => card("Records", limits, record_table(query, &records)),
        // If only the default source fails, the page still offers the others.
        Err(error) if query.get("source").is_none() => missing_part("The records", &error),
        Err(error) => return Err(error),
    };

    let content = html! {
        (heading("Events", "Decoded with the current definitions. A decoded event may still be late or a duplicate."))
        p.choices {
            span { "Source" }
            @for name in sources { (choice(&link("events", &[("source", name)]), name == source, name)) }
        }
        (records)
        (command("In a terminal", &format!("featuregrid events {}", format::shell_word(source))))
    };
    Ok(ConsolePage::new("Events", content))
}

fn record_table(query: &PageQuery, records: &[RecentRecord]) -> Markup {
    table(query, "events", [Left("Record"), Wide("Payload"), Wide("Decoded fields")], records, |record| {
        let payload = record.payload.as_deref().map(|start| format::payload(start, record.payload_bytes));
        let payload = html! {
            @if let Some(payload) = payload {
                pre { (payload) }
            } @else if record.payload_bytes > 0 {
                "Hidden, because your grants do not cover the raw records."
            }
        };
        [origin(record), payload, fields(record)]
    })
}

fn origin(record: &RecentRecord) -> Markup {
    html! {
        p {
            @if let Some(partition) = record.partition { "partition " (partition) ", offset " } @else { "import, row " }
            (record.offset) " " (badge(&record.outcome))
        }
        @if let Some(time) = record.timestamp_micros { p.quiet { (format::time(time)) } }
        @for entity in record.entities.iter().filter(|entity| !entity.keys.is_empty()) {
            @let target = explain::target(&PageQuery::default(), &entity.view, "", &entity.keys);
            p { a href=(target.link("entity")) { (explain::key_list(&entity.keys)) } }
        }
    }
}

fn fields(record: &RecentRecord) -> Markup {
    html! {
        @for event in &record.events {
            dl.fields {
                @for field in &event.fields {
                    dt.name { (field.name) }
                    dd { @if let Some(value) = &field.value { (code(value)) } @else { (badge("missing")) } }
                }
            }
        }
        @if record.event_count as usize > record.events.len() { p.quiet { (record.event_count) " events in total" } }
        @if !record.explanation.is_empty() { p { (sentence(&record.explanation)) } }
    }
}
