//! Prints the times of a training set, and the share of its rows that each view did not find.
//!
//! The spine is the input table of entity keys and times. `applied_at` is the time at which an event became visible to
//! reads.

use featuregrid_base::say;
use featuregrid_protocol::plan::MissingPolicy;
use featuregrid_training::summary::{TimeRange, TrainingSummary, ViewSummary};
use serde_json::{Value, json};

pub(super) fn show(summary: &TrainingSummary) {
    let Some((first, last)) = summary.spine_times else { return };
    say!("the spine has times from {first} to {last}");

    for ViewSummary { name, missing, not_found, null_keys, event_times, before_first_applied, .. } in &summary.views {
        let state = if *missing == MissingPolicy::Empty { "have no events" } else { "are NOT_FOUND" };
        let mut parts =
            vec![format!("{not_found} rows ({:.1}%) {state}", 100.0 * *not_found as f64 / summary.rows as f64)];
        if *null_keys > 0 {
            parts.push(format!("{null_keys} have a null key"));
        }
        if *before_first_applied > 0 {
            parts.push(format!("{before_first_applied} precede the first applied_at"));
        }
        if let Some((oldest, newest)) = event_times {
            parts.push(format!("its events are from {oldest} to {newest}"));
        }
        say!("{name}: {}", parts.join("; "));
    }

    for (view, keys) in &summary.left_out {
        say!("{view}: left out, because the spine has no column {}", keys.join(", "));
    }
}

pub(super) fn add_to(report: &mut Value, summary: &TrainingSummary) {
    let times = |times: Option<TimeRange>| {
        json!(times.map(|(from, to)| json!({"from": from.to_string(), "to": to.to_string()})))
    };
    let view = |view: &ViewSummary| {
        json!({
            "view": view.name, "not_found": view.not_found, "null_keys": view.null_keys,
            "before_first_applied": view.before_first_applied, "event_times": times(view.event_times),
        })
    };

    report["spine_times"] = times(summary.spine_times);
    report["views"] = summary.views.iter().map(view).collect();
    report["left_out"] =
        summary.left_out.iter().map(|(view, keys)| json!({"view": view, "missing_keys": keys})).collect();
}
