//! Rejects changes of settings that are immutable in a running cluster: project, topic, event time and lateness rules.
//!
//! The state holds the events that these rules accepted. With other rules it would no longer match the log.

use std::fmt::Display;

use crate::definition::draft::SourceDraft;
use crate::diagnostics::mistake::{Notes, quoted};
use crate::diagnostics::place::{Mark, Word};
use crate::plan::{Plan, SourcePlan};

/// Reports differences from `previous`. `sources` has the order of the previous plan.
pub(super) fn check(project: &Word, sources: &[Option<&SourceDraft>], previous: &Plan, notes: &mut Notes) {
    same(project.at, "project", &quoted(&previous.project), project.value == previous.project, notes);
    for (draft, before) in sources.iter().zip(&previous.sources) {
        if let Some(draft) = draft {
            check_source(draft, before, notes);
        }
    }
}

/// Skips invalid settings, which have already been reported.
fn check_source(draft: &SourceDraft, before: &SourcePlan, notes: &mut Notes) {
    if let Some(topic) = &draft.topic {
        same(topic.at, "topic", &quoted(&before.topic), topic.value == before.topic, notes);
    }
    if let Some(path) = &draft.event_timestamp {
        let was = quoted(&before.event_timestamp.join("."));
        same(path.at, "event_timestamp", &was, path.value == before.event_timestamp, notes);
    }
    let spans = [
        ("allowed_lateness", &draft.allowed_lateness, before.allowed_lateness),
        ("max_skew", &draft.max_skew, before.max_skew),
        ("slack", &draft.slack, before.slack),
    ];
    for (key, now, was) in spans {
        same(now.at, key, &was, now.value == was, notes);
    }
    let clock = &draft.lateness_clock;
    let was = before.lateness_clock;
    same(clock.at, "lateness_clock", &was.name(), clock.value == was, notes);
}

fn same(at: Mark, key: &str, was: &dyn Display, is_same: bool, notes: &mut Notes) {
    if !is_same {
        let message = format!(
            "`{key}` is {was} in the running cluster and cannot change, because its state depends on it; keep it, or start a new cluster"
        );
        notes.add(at, message);
    }
}
