//! The Explain page: one value with its window, inputs, events and tiles (partial aggregates for slices of time). The
//! page shows one moment, and never refreshes itself.
//!
//! In links, `query.with(name, "")` removes a parameter, and `link("")` leads to the current page. The id of a table,
//! such as `listed-events`, is also the parameter for its page number.

use std::collections::{BTreeMap, HashMap};

use featuregrid_protocol::wire::v1::{self, ExplainCheck, ExplainRequest, ExplainResponse, ExplainedWindow};
use maud::{Markup, html};

use super::{PageResult, tiles};
use crate::calls::NodeCalls;
use crate::error::PageError;
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{
    StatusTone, badge, card, code, command, count, fact, feature_link, heading, notice, or_dash, sentence, separated,
    text,
};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let view = query.require("view")?;
    let feature = query.require("feature")?;
    let reply = calls.explain(request(query)?).await?;
    let tile = query.time_micros("tile")?.and_then(|time| tiles::containing(&reply.tiles, time));

    let value = reply.value.clone().unwrap_or_default();
    let title = html! { span.name { (feature) } span.quiet { " = " } span #value { (value.value) } };
    let remarks = html! { (badge(value.status().as_str_name())) @for flag in &value.flags { " " (badge(flag)) } };
    let content = html! {
        (heading(title, remarks))
        (facts(query, view, feature, &reply))
        @if let Some(result) = &reply.check { (check(query, result, tile)) }
        @if !reply.inputs.is_empty() { (inputs(query, &reply.inputs)) }
        @if reply.kind == "aggregate" { (tile_card(query, feature, &reply)) }
        @if reply.check.is_some() { (events(query, &reply)) }
        (command("In a terminal", &command_line(query, view, feature)))
    };
    Ok(ConsolePage::new(format!("Explain {feature}"), content))
}

pub(super) fn request(query: &PageQuery) -> Result<ExplainRequest, PageError> {
    let request = query.prefixed("request.").into_iter().map(|(name, value)| v1::RequestColumn::texts(name, [value]));
    Ok(ExplainRequest {
        view: query.require("view")?.to_owned(),
        feature: query.get("feature").unwrap_or_default().to_owned(),
        keys: query.prefixed("key."),
        as_of_micros: query.time_micros("as_of")?,
        request: request.collect(),
        events: query.get("events").is_some(),
        tile_micros: query.time_micros("tile")?,
        // The most records to read, where 0 means no limit.
        scan: if query.get("scan") == Some("all") { Some(0) } else { query.number("scan")? },
        served: None,
    })
}

/// The parameters for another feature or entity at the same time.
pub(super) fn target(query: &PageQuery, view: &str, feature: &str, keys: &HashMap<String, String>) -> PageQuery {
    let mut target = PageQuery::default().with("view", view).with("feature", feature);
    for (name, value) in sorted(keys) {
        target = target.with(&format!("key.{name}"), value);
    }
    target.with("as_of", query.get("as_of").unwrap_or_default())
}

pub(super) fn entity_name(query: &PageQuery) -> Markup {
    key_list(&query.prefixed("key."))
}

pub(super) fn key_list(keys: &HashMap<String, String>) -> Markup {
    separated(sorted(keys).into_iter().map(|(name, value)| code(format!("{name}={value}"))))
}

fn sorted<K: Ord, V>(map: &HashMap<K, V>) -> BTreeMap<&K, &V> {
    map.iter().collect()
}

fn facts(query: &PageQuery, view: &str, feature: &str, reply: &ExplainResponse) -> Markup {
    let window = |window: &ExplainedWindow| {
        html! {
            (format::interval(window.start_micros, window.end_micros))
            @if !window.note.is_empty() { span.quiet { " · " (sentence(&window.note)) } }
        }
    };
    let offsets = sorted(&reply.offsets).into_iter().map(|(partition, next)| code(format!("{partition}:{next}")));
    let index = reply.control_index.to_string();
    let entity = query.with("events", "").with("tile", "").with("scan", "").link("entity");
    html! {
        dl.facts.card {
            (fact("Feature", html! { (feature_link(view, feature)) " " (code(&reply.definition)) }))
            (fact("Entity", html! {
                a href=(entity) { (entity_name(query)) }
                @if !reply.range.is_empty() { span.quiet { " · range " (reply.range) } }
            }))
            (fact("Evaluated", html! {
                (format::time(reply.as_of_micros))
                span.quiet {
                    @if reply.is_replayed { " · replayed from past events" }
                    " · under " a href=(link("definitions", &[("version", &index)])) { "control index " (index) }
                }
            }))
            @if !reply.inexact_reason.is_empty() { (fact("Inexact input", sentence(&reply.inexact_reason))) }
            @if let Some(current) = &reply.window { (fact("Window", window(current))) }
            @if let Some(baseline) = &reply.baseline { (fact("Baseline", window(baseline))) }
            @if let Some(version) = &reply.version {
                (fact("Version", html! {
                    (badge(&version.state)) " since "
                    @if let Some(since) = format::dated(version.since_micros) { (format::time(since)) }
                    @else { "the first load" }
                    ", offset " (version.offset)
                }))
            }
            @if let Some(newest) = reply.newest_event_micros.and_then(format::dated) {
                (fact("Newest event", format::time(newest)))
            }
            @if !reply.offsets.is_empty() { (fact("Next offsets", html! { (reply.source) " " (separated(offsets)) })) }
        }
    }
}

/// Shows whether recomputing the value, or one tile, from its events gives the same result.
fn check(query: &PageQuery, check: &ExplainCheck, tile: Option<&v1::ExplainedTile>) -> Markup {
    let tone = match check.verdict.as_str() {
        "equal" => StatusTone::Good,
        "incomplete" => StatusTone::Warning,
        "different" => StatusTone::Bad,
        _ => StatusTone::Neutral,
    };
    let content = html! {
        "The check " @if let Some(tile) = tile { "of the tile " (tiles::interval(tile)) " " }
        "is " b #verdict { (check.verdict) } ": "
        (format::count(check.events)) " events in " (format::count(check.records_read)) " records"
        @if !check.value.is_empty() { " give " (check.value) } ". "
        @if tile.is_some() { "The value above is for the whole window. " }
        (sentence(&check.reason))
        @if tone == StatusTone::Warning && query.get("scan") != Some("all") {
            " " a href=(query.with("scan", "all").link("")) { "Scan all records" }
        }
    };
    notice(tone, content)
}

fn events(query: &PageQuery, reply: &ExplainResponse) -> Markup {
    // A source with `row_key` has only one partition, so that column shows the row keys instead.
    let has_rows = reply.events.iter().any(|event| !event.row_key.is_empty());
    let origin_column = if has_rows { Left("Row key") } else { Right("Partition") };
    let columns = [Left("Time"), origin_column, Right("Offset"), Right("Value"), Left("Outcome")];
    let rows = table(query, "listed-events", columns, &Vec::from_iter(reply.events.iter().rev()), |event| {
        let origin = match has_rows {
            true => separated(event.row_key.iter().map(code)),
            false => event.partition.map_or_else(|| text("import"), text),
        };
        let outcome = html! { (badge(&event.outcome)) @for looked_up in &event.lookups { " " (lookup(looked_up)) } };
        [text(format::time(event.event_micros)), origin, text(event.offset), value(&event.value), outcome]
    });

    let is_cut = reply.check.as_ref().is_some_and(|check| check.events > reply.events.len() as u64);
    let listed = if has_rows { "Current rows" } else { "Events" };
    let title = if query.get("tile").is_some() { format!("{listed} of the tile") } else { listed.to_owned() };
    card(&title, if is_cut { "Only the newest are listed; all are checked." } else { "Newest first" }, rows)
}

/// Renders a looked-up value. A `mark` tells that the value is approximate or was found late.
fn lookup(v1::ExplainedLookup { name, value, mark }: &v1::ExplainedLookup) -> Markup {
    html! { (code(format!("{name}={value}"))) @if !mark.is_empty() { " " (badge(mark)) } }
}

fn value(json: &str) -> Markup {
    or_dash((!json.is_empty()).then(|| html! { span.value { (json) } }))
}

fn inputs(query: &PageQuery, inputs: &[v1::ExplainedInput]) -> Markup {
    let rows = table(query, "inputs", [Left("Input"), Right("Value"), Left("Status"), Left("From")], inputs, |input| {
        // A request value, or a join whose key is null, has no view and cannot be explained further.
        if input.view.is_empty() {
            let status = (input.status() != v1::Status::Unspecified).then(|| badge(input.status().as_str_name()));
            return [code(&input.name), value(&input.value), or_dash(status), text("")];
        }

        // Request values are passed on only within the same view, because another view may not declare them.
        let next = match query.get("view") == Some(&input.view) {
            true => query.with("feature", &input.feature),
            false => target(query, &input.view, &input.feature, &input.keys),
        };
        let name = html! { a.name href=(next.link("explain")) { (input.name) } };
        [
            name,
            value(&input.value),
            badge(input.status().as_str_name()),
            html! { (input.view) " " (key_list(&input.keys)) },
        ]
    });
    card("Inputs", "Select an input to explain it.", rows)
}

fn tile_card(query: &PageQuery, feature: &str, reply: &ExplainResponse) -> Markup {
    let windows = [(feature, &reply.window), ("baseline", &reply.baseline)];
    let windows: Vec<_> = windows.into_iter().filter_map(|(name, window)| Some((name, window.clone()?))).collect();
    let counted: Vec<_> = reply.tiles.iter().rev().filter(|tile| tile.in_window).collect();
    let rows = table(query, "tiles", [Left("Tile"), Right("Events"), Right("Value")], &counted, |tile| {
        let name = html! { a href=(tiles::link(query, tile)) { (tiles::interval(tile)) } };
        [name, count(tile.events), value(&tile.value)]
    });

    let all_events = query.with("tile", "").with("listed-events", "").with("events", "yes").link("");
    // The table of tiles is collapsed while events are listed, unless the user is paging through the table.
    let content = html! {
        @if !reply.tiles.is_empty() { (tiles::chart(query, &reply.tiles, &windows)) }
        details open[reply.check.is_none() || query.get("tiles").is_some()] { summary { "Tiles in the window" } (rows) }
    };
    card("Tiles", html! { a.button.primary href=(all_events) { "List and check the events" } }, content)
}

fn command_line(query: &PageQuery, view: &str, feature: &str) -> String {
    let mut words = vec!["featuregrid explain".to_owned(), format::shell_word(&format!("{view}:{feature}"))];
    for (prefix, flag) in [("key.", ""), ("request.", "--request ")] {
        let pair = |(name, value)| format!("{flag}{}", format::shell_word(&format!("{name}={value}")));
        words.extend(BTreeMap::from_iter(query.prefixed(prefix)).into_iter().map(pair));
    }
    for (name, flag) in [("as_of", "--as-of"), ("tile", "--tile"), ("scan", "--scan")] {
        if let Some(value) = query.get(name) {
            words.push(format!("{flag} {}", format::shell_word(value)));
        }
    }
    if query.get("events").is_some() {
        words.push("--events".to_owned());
    }
    words.join(" ")
}
