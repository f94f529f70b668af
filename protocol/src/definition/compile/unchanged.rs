//! Rejects changes of settings that are immutable in a running cluster: project, topic, event time and lateness rules.
//!
//! The state holds the events that these rules accepted. With other rules it would no longer match the log. Only the
//! allowed lateness and the retention of ids may grow.

use std::fmt::Display;

use crate::definition::draft::SourceDraft;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::format_level::FormatLevel;
use crate::plan::{PathStep, Plan, SourceKind, SourcePlan};

/// Reports differences from `previous`. `sources` has the order of the previous plan.
pub(super) fn check(
    project: &LocatedText,
    sources: &[Option<&SourceDraft>],
    previous: &Plan,
    errors: &mut ErrorCollector,
) {
    require_unchanged(project.at, "project", &quoted(&previous.project), project.value == previous.project, errors);
    for (draft, before) in sources.iter().zip(&previous.sources) {
        let Some(draft) = draft else { continue };
        match before.kind {
            SourceKind::Table(_) | SourceKind::ChangingRows(..) => check_table(draft, before, previous, errors),
            SourceKind::Events | SourceKind::Derived(_) if draft.table.is_some() => {
                check_table(draft, before, previous, errors)
            }
            SourceKind::Events if draft.derived.is_none() => check_source(draft, before, errors),
            SourceKind::Events | SourceKind::Derived(_) => check_parent(draft, before, errors),
        }
    }
}

/// Checks that a source stays derived from the same parent, or stays underived. A derived log uses the offsets of its
/// parent, and outlives the removal of the source.
fn check_parent(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    let was = match (&draft.derived, before.derived()) {
        (Some(now), Some(was)) if now.parent.as_ref().is_none_or(|parent| parent.value == was.parent_name) => return,
        (_, Some(was)) => format!("derived from {}", quoted(&was.parent_name)),
        (_, None) => "the source of a topic".to_owned(),
    };
    refuse_other_kind(draft, &was, errors);
}

/// Checks that a table or a source with `row_key` keeps its kind, and a table also its format and entity. The table log
/// outlives the removal of the table.
fn check_table(draft: &SourceDraft, before: &SourcePlan, previous: &Plan, errors: &mut ErrorCollector) {
    let entity = previous.view(&before.name).map(|view| &view.entity);
    let was = match (&draft.table, before.table()) {
        _ if draft.row_key().is_some() && before.has_row_key() => return,
        _ if before.has_row_key() => "a source with `row_key`".to_owned(),
        (_, None) if draft.row_key().is_some() => "a source without `row_key`".to_owned(),
        (_, None) => "a source".to_owned(),
        _ if !draft.is_readable_table() => "a table".to_owned(),
        (Some(now), Some(was)) if now.plan.dated.is_some() != was.dated.is_some() => {
            format!("a table {} a `timestamp`", if was.dated.is_some() { "with" } else { "without" })
        }
        _ if draft.format.as_ref().is_some_and(|format| format.value.name() != before.format.name()) => {
            format!("a table in the format {}", before.format.name())
        }
        (now, _) => {
            let new_entity = now.as_ref().and_then(|table| table.entity.as_ref());
            match (new_entity, entity) {
                (Some(now), Some(was)) if now.value != *was => format!("a table of the entity {}", quoted(was)),
                _ => return,
            }
        }
    };
    refuse_other_kind(draft, &was, errors);
}

fn refuse_other_kind(draft: &SourceDraft, was: &str, errors: &mut ErrorCollector) {
    let name = quoted(&draft.name.value);
    errors
        .add(draft.name.at, format!("{name} is {was} in the running cluster, and that cannot change; use a new name"));
}

/// Checks the immutable settings of a topic source. Skips invalid settings, which have already been reported.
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

    require_unchanged(draft.max_skew.at, "max_skew", &before.max_skew, draft.max_skew.value == before.max_skew, errors);
    check_lateness(draft, before, errors);

    let explode = draft.explode.as_ref();
    let was = before.explode.as_ref().map_or_else(|| "absent".to_owned(), |path| quoted(&PathStep::join(path)));
    let is_same = explode.map(|path| &path.value) == before.explode.as_ref();
    require_unchanged(explode.map_or(draft.name.at, |path| path.at), "explode", &was, is_same, errors);

    let clock = &draft.lateness_clock;
    let was = before.lateness_clock;
    require_unchanged(clock.at, "lateness_clock", &was.name(), clock.value == was, errors);
}

fn check_lateness(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    let SourceDraft { allowed_lateness: lateness, slack, dedup_window, .. } = draft;
    let was = before.allowed_lateness;
    if lateness.value < was {
        let message = format!(
            "`allowed_lateness` is {was} in the running cluster and cannot become lower, because its state depends on it; keep it, or start a new cluster"
        );
        return errors.add(lateness.at, message);
    }
    if lateness.value > was {
        errors.require_level(FormatLevel::THREE, lateness.at, "a higher `allowed_lateness`");
    }

    // An omitted setting is located at the name of the source.
    let is_slack_omitted = slack.at == draft.name.at;
    if lateness.value > was && slack.value != before.slack && is_slack_omitted {
        let message =
            format!("`slack` would follow `allowed_lateness`, but cannot change; add `slack: {}`", before.slack);
        errors.add(lateness.at, message);
    } else {
        require_unchanged(slack.at, "slack", &before.slack, slack.value == before.slack, errors);
    }

    let window = dedup_window.map(|window| window.value);
    let source = SourcePlan { allowed_lateness: lateness.value, dedup_window: window, ..before.clone() };
    if source.id_retention() < before.id_retention() {
        let was = before.id_retention();
        let message = format!(
            "event ids are known for {was} in the running cluster, and that cannot become shorter; write `dedup_window: {was}` or more"
        );
        errors.add(dedup_window.map_or(draft.name.at, |window| window.at), message);
    }
}

fn require_unchanged(at: TextLocation, key: &str, was: &dyn Display, is_same: bool, errors: &mut ErrorCollector) {
    if !is_same {
        let message = format!(
            "`{key}` is {was} in the running cluster and cannot change, because its state depends on it; keep it, or start a new cluster"
        );
        errors.add(at, message);
    }
}
