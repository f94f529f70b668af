//! Prints the reply of `featuregrid explain` as text or as JSON: the value, the window's tiles (aggregates of time
//! slices), the inputs, the events, and the result of checking the value against these events.

use std::collections::BTreeMap;

use featuregrid_base::say;
use featuregrid_base::terminal::{escaped, thousands};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value as Json, json};

use crate::cli::output::table;

fn time(micros: i64) -> String {
    Timestamp(micros).to_string()
}

fn start(micros: Option<i64>) -> String {
    micros.map_or_else(|| "the first event".to_owned(), time)
}

/// `is_of_tile` means that `--tile` selected the events of one tile, so the table of tiles is omitted.
pub(super) fn print_text(reply: &v1::ExplainResponse, is_of_tile: bool) {
    print_value(reply);
    if !is_of_tile {
        print_tiles(reply);
    }
    print_inputs(reply);

    // In a source with a row key, records replace each other, and the current rows are listed instead of events.
    let has_rows = reply.events.iter().any(|event| !event.row_key.is_empty());
    print_events(reply, has_rows);
    print_check(reply, has_rows);
}

fn print_value(reply: &v1::ExplainResponse) {
    let value = reply.value.clone().unwrap_or_default();
    let labels: Vec<_> =
        [value.status().as_str_name()].into_iter().chain(value.flags.iter().map(String::as_str)).collect();
    let origin = if reply.is_replayed { ", replayed from past events" } else { "" };
    say!("{} = {} at {}", value.feature, escaped(&value.value), time(reply.as_of_micros));
    say!("status      {}, control index {}{origin}", labels.join(", "), reply.control_index);
    if !reply.inexact_reason.is_empty() {
        say!("inexact     {}", escaped(&reply.inexact_reason));
    }
    say!("definition  {}", escaped(&reply.definition));

    for (name, window) in [("window", &reply.window), ("baseline", &reply.baseline)] {
        let Some(v1::ExplainedWindow { start_micros, end_micros, note }) = window else { continue };
        let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
        say!("{name:<11} {} to {}{note}", start(*start_micros), time(*end_micros));
    }
    if let Some(version) = &reply.version {
        say!("version     {} since {}, at offset {}", version.state, time(version.since_micros), version.offset);
    }
    if !reply.source.is_empty() {
        let sorted: BTreeMap<_, _> = reply.offsets.iter().collect();
        let offsets: Vec<_> = sorted.into_iter().map(|(partition, next)| format!("{partition}:{next}")).collect();
        say!("offsets     {} {}", reply.source, offsets.join(" "));
    }
}

fn print_tiles(reply: &v1::ExplainResponse) {
    let tiles = reply.tiles.iter().filter(|tile| tile.in_window).map(|tile| {
        let end = if tile.kind == "event" { String::new() } else { time(tile.end_micros) };
        vec![tile.kind.clone(), start(tile.start_micros), end, tile.events.to_string(), tile.value.clone()]
    });
    section(&["", "from", "to", "events", "value"], tiles);
}

fn print_inputs(reply: &v1::ExplainResponse) {
    let inputs = reply.inputs.iter().map(|input| {
        let sorted: BTreeMap<_, _> = input.keys.iter().collect();
        let keys: String = sorted.into_iter().map(|(name, value)| format!(" {name}={value}")).collect();
        // `explain_next` has the arguments with which the user can explain this input in turn.
        let (status, explain_next) = match input.view.as_str() {
            // The input is not a feature.
            "" if input.status() == v1::Status::Unspecified => ("", String::new()),
            // A feature that was not read.
            "" => (input.status().as_str_name(), "its key is null".to_owned()),
            view => (input.status().as_str_name(), format!("{view}:{}{keys}", input.feature)),
        };
        vec![input.name.clone(), input.value.clone(), status.to_owned(), explain_next]
    });
    section(&["input", "value", "status", "explain"], inputs);
}

fn print_events(reply: &v1::ExplainResponse, has_rows: bool) {
    let events = reply.events.iter().map(|event| {
        let partition = event.partition.map_or_else(|| "import".to_owned(), |partition| partition.to_string());
        let mut cells = vec![
            time(event.event_micros),
            format!("{partition}/{}", event.offset),
            event.value.clone(),
            event.outcome.clone(),
        ];
        if has_rows {
            cells.push(event.row_key.join(", "));
        }
        // A mark flags a looked-up value that is approximate or was found late.
        cells.extend(event.lookups.iter().map(|lookup| match lookup.mark.as_str() {
            "" => lookup.value.clone(),
            mark => format!("{} ({mark})", lookup.value),
        }));
        cells
    });

    let mut heading = vec!["event", "partition/offset", "value", "outcome"];
    if has_rows {
        heading.push("row_key");
    }
    // All events have the same lookups, so the first one provides the column names.
    if let Some(first) = reply.events.first() {
        heading.extend(first.lookups.iter().map(|lookup| lookup.name.as_str()));
    }
    section(&heading, events);
}

fn print_check(reply: &v1::ExplainResponse, has_rows: bool) {
    let Some(check) = &reply.check else { return };
    let listed = if check.events > reply.events.len() as u64 {
        format!(", the newest {} listed", reply.events.len())
    } else {
        String::new()
    };
    let counted = if has_rows { "current rows" } else { "events" };
    say!(
        "\n{} records read, {} {counted} of this entity{listed}",
        thousands(check.records_read),
        thousands(check.events)
    );
    match check.verdict.as_str() {
        "equal" => say!("check: equal; the events yield the same value"),
        "replayed" => say!("check: replayed; there is no served value to compare with"),
        verdict => say!("check: {verdict}; {}", escaped(&check.reason)),
    }
}

fn section(heading: &[&str], rows: impl Iterator<Item = Vec<String>>) {
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        say!("");
        table(heading, &rows);
    }
}

/// Returns `object` with the additional member `value`. The value bypasses [`Json`], which would round large numbers.
fn with_value(object: &Json, value: &str) -> serde_json::Result<BTreeMap<String, Box<RawValue>>> {
    let mut members = BTreeMap::new();
    for (name, member) in object.as_object().into_iter().flatten() {
        members.insert(name.clone(), to_raw_value(member)?);
    }

    let value_text = if value.is_empty() { "null" } else { value };
    members.insert("value".to_owned(), RawValue::from_string(value_text.to_owned())?);
    Ok(members)
}

fn event_json(event: &v1::ExplainedEvent) -> serde_json::Result<BTreeMap<String, Box<RawValue>>> {
    let v1::ExplainedEvent { event_micros, partition, offset, outcome, value, lookups, row_key } = event;
    let head = json!({ "time": time(*event_micros), "partition": partition, "offset": offset, "outcome": outcome });
    let mut object = with_value(&head, value)?;

    if !row_key.is_empty() {
        object.insert("row_key".to_owned(), to_raw_value(row_key)?);
    }
    if !lookups.is_empty() {
        let lookups = lookups.iter().map(|lookup| {
            let mark = Some(&lookup.mark).filter(|mark| !mark.is_empty());
            with_value(&json!({ "name": lookup.name, "mark": mark }), &lookup.value)
        });
        object.insert("lookups".to_owned(), to_raw_value(&lookups.collect::<Result<Vec<_>, _>>()?)?);
    }
    Ok(object)
}

pub(super) fn print_json(view: &str, reply: &v1::ExplainResponse) -> serde_json::Result<()> {
    let value = reply.value.clone().unwrap_or_default();
    let window = |window: &v1::ExplainedWindow| {
        let v1::ExplainedWindow { start_micros, end_micros, note } = window;
        json!({ "start": start_micros.map(time), "end": time(*end_micros), "note": note })
    };
    let head = json!({
        "view": view, "feature": value.feature, "status": value.status().as_str_name(), "flags": value.flags,
        "kind": reply.kind, "definition": reply.definition, "as_of": time(reply.as_of_micros),
        "control_index": reply.control_index, "is_replayed": reply.is_replayed, "range": reply.range,
        "source": reply.source, "offsets": reply.offsets, "newest_event": reply.newest_event_micros.map(time),
        "window": reply.window.as_ref().map(window), "baseline": reply.baseline.as_ref().map(window),
        "version": reply.version.as_ref().map(|version| {
            json!({ "since": time(version.since_micros), "offset": version.offset, "state": version.state })
        }),
    });

    let tiles = reply.tiles.iter().map(|tile| {
        let fields = json!({
            "start": tile.start_micros.map(time), "end": time(tile.end_micros), "kind": tile.kind,
            "events": tile.events, "in_window": tile.in_window,
        });
        with_value(&fields, &tile.value)
    });
    let inputs = reply.inputs.iter().map(|input| {
        let status = (input.status() != v1::Status::Unspecified).then(|| input.status().as_str_name());
        let fields = json!({
            "name": input.name, "status": status, "view": input.view, "feature": input.feature, "keys": input.keys,
        });
        with_value(&fields, &input.value)
    });
    let events = reply.events.iter().map(event_json);
    let check = reply.check.as_ref().map(|check| {
        let fields = json!({
            "verdict": check.verdict, "reason": check.reason, "records_read": check.records_read,
            "events": check.events,
        });
        with_value(&fields, &check.value)
    });

    let mut object = with_value(&head, &value.value)?;
    if !reply.inexact_reason.is_empty() {
        object.insert("inexact_reason".to_owned(), to_raw_value(&reply.inexact_reason)?);
    }
    object.insert("tiles".to_owned(), to_raw_value(&tiles.collect::<Result<Vec<_>, _>>()?)?);
    object.insert("inputs".to_owned(), to_raw_value(&inputs.collect::<Result<Vec<_>, _>>()?)?);
    object.insert("events".to_owned(), to_raw_value(&events.collect::<Result<Vec<_>, _>>()?)?);
    object.insert("check".to_owned(), to_raw_value(&check.transpose()?)?);
    say!("{}", serde_json::to_string(&object)?);
    Ok(())
}
