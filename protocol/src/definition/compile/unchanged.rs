//! Rejects changes of settings that are immutable in a running cluster: project, topic, event time and lateness rules.
//!
//! The state holds the events that these rules accepted. With other rules it would no longer match the log.

use std::fmt::Display;

use crate::definition::draft::SourceDraft;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::plan::{PathStep, Plan, SourcePlan};

/// Reports differences from `previous`. `sources` has the order of the previous plan.
pub(super) fn check(
    project: &LocatedText,
    sources: &[Option<&SourceDraft>],
    previous: &Plan,
    errors: &mut ErrorCollector,
) {
    require_unchanged(project.at, "project", &quoted(&previous.project), project.value == previous.project, errors);
    for (draft, before) in sources.iter().zip(&previous.sources) {
        if let Some(draft) = draft {
            check_source(draft, before, errors);
        }
    }
}

/// Skips invalid settings, which have already been reported.
fn check_source(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    // Schemas and columns may change, from the activation offsets on.
    if let Some(format) = &draft.format {
        let was = before.format.name();
        require_unchanged(format.at, "format", &was, format.value.name() == was, errors);
    }
    if let Some(topic) = &draft.topic {
        require_unchanged(topic.at, "topic", &quoted(&before.topic), topic.value == before.topic, errors);
    }
    let is_same_reading = draft.reading.value == before.reading;
    require_unchanged(draft.reading.at, "reading", &before.reading.name(), is_same_reading, errors);
    if let Some(time) = draft.event_timestamp.as_ref().filter(|_| is_same_reading) {
        let was = before.event_timestamp.location() + &before.event_timestamp.rules.settings();
        require_unchanged(time.at, "event_timestamp", &was, time.value == before.event_timestamp, errors);
    }
    let spans = [
        ("allowed_lateness", &draft.allowed_lateness, before.allowed_lateness),
        ("max_skew", &draft.max_skew, before.max_skew),
        ("slack", &draft.slack, before.slack),
    ];
    for (key, now, was) in spans {
        require_unchanged(now.at, key, &was, now.value == was, errors);
    }
    let explode = draft.explode.as_ref();
    let was = before.explode.as_ref().map_or_else(|| "absent".to_owned(), |path| quoted(&PathStep::join(path)));
    let is_same = explode.map(|path| &path.value) == before.explode.as_ref();
    require_unchanged(explode.map_or(draft.name.at, |path| path.at), "explode", &was, is_same, errors);
    let clock = &draft.lateness_clock;
    let was = before.lateness_clock;
    require_unchanged(clock.at, "lateness_clock", &was.name(), clock.value == was, errors);
}

fn require_unchanged(at: TextLocation, key: &str, was: &dyn Display, is_same: bool, errors: &mut ErrorCollector) {
    if !is_same {
        let message = format!(
            "`{key}` is {was} in the running cluster and cannot change, because its state depends on it; keep it, or start a new cluster"
        );
        errors.add(at, message);
    }
}
