//! Rejects changes of settings that are immutable in a running cluster: project, topic, event time and lateness rules.
//!
//! The state holds the events that these rules accepted. With other rules it would no longer match the log. Only the
//! allowed lateness and the retention of event ids may grow.
//!
//! A *draft* is a source as parsed from the new file. A required setting of a draft is `None` if it was invalid. The
//! checks skip such a setting, because its error has already been reported.

use std::fmt::Display;

use crate::definition::draft::{SourceDraft, SourceKindDraft};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::format_level::FormatLevel;
use crate::mutations::{Mutation, enabled};
use crate::plan::{PathStep, Plan, SourceKind, SourcePlan};

/// The way to other settings for a source.
fn remedy(source: &SourcePlan) -> String {
    format!("read the topic again with `featuregrid apply --replace {}`", source.name)
}

/// Reports differences from `previous`. `sources` has the order of the previous plan.
pub(super) fn check(
    project: &LocatedText,
    sources: &[Option<&SourceDraft>],
    previous: &Plan,
    errors: &mut ErrorCollector,
) {
    if project.value != previous.project {
        let was = quoted(&previous.project);
        let why = "cannot change, because its state depends on it; keep it, or start a new cluster";
        errors.add(project.at, format!("`project` is {was} in the running cluster and {why}"));
    }
    for (draft, before) in sources.iter().zip(&previous.sources) {
        let Some(draft) = draft else { continue };
        if let Some(was) = conflicting_kind(draft, before, previous) {
            let name = quoted(&draft.name.value);
            let message = format!("{name} is {was} in the running cluster, and that cannot change; use a new name");
            errors.add(draft.name.at, message);
        } else if draft.is_event_source() {
            check_source(draft, before, errors);
        }
    }
}

/// Detects a change of a source's kind or parent, or of a table's format, entity or use of a `timestamp`. Returns a
/// description of the running source for the error message, or `None` if nothing conflicts.
///
/// The log of a table or derived source depends on these settings, and outlives the removal of the source.
fn conflicting_kind(draft: &SourceDraft, before: &SourcePlan, previous: &Plan) -> Option<String> {
    use SourceKindDraft::{ChangingRows, Derived, Events, Table};

    match (&before.kind, &draft.kind) {
        (SourceKind::Events, Events) | (SourceKind::ChangingRows(..), ChangingRows { .. }) => None,
        (SourceKind::Derived(was), Derived(now))
            if now.parent.as_ref().is_none_or(|parent| parent.value == was.parent_name) =>
        {
            None
        }
        (SourceKind::Table(was), Table { entity, table }) => {
            if table.plan.dated.is_some() != was.dated.is_some() {
                return Some(format!("a table {} a `timestamp`", if was.dated.is_some() { "with" } else { "without" }));
            }
            if draft.format.as_ref().is_some_and(|format| format.value.name() != before.format.name()) {
                return Some(format!("a table in the format {}", before.format.name()));
            }
            let old_entity = &previous.view(&before.name)?.entity;
            (entity.as_ref()?.value != *old_entity).then(|| format!("a table of the entity {}", quoted(old_entity)))
        }

        (SourceKind::Table(_), _) => Some("a table".to_owned()),
        (SourceKind::ChangingRows(..), _) => Some("a source with `row_key`".to_owned()),
        (SourceKind::Events | SourceKind::Derived(_), ChangingRows { .. }) => {
            Some("a source without `row_key`".to_owned())
        }
        (SourceKind::Events | SourceKind::Derived(_), Table { .. }) => Some("a source".to_owned()),
        (SourceKind::Events, Derived(_)) => Some("a source that reads a topic".to_owned()),
        (SourceKind::Derived(was), Events | Derived(_)) => Some(format!("derived from {}", quoted(&was.parent_name))),
    }
}

/// Checks the immutable settings of a topic source.
fn check_source(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    // Only the name of the format is fixed. Schemas and columns may change, because a change affects only later
    // records.
    if let Some(format) = &draft.format {
        let was = before.format.name();
        require_unchanged(before, format.at, "format", &was, format.value.name() == was, errors);
    }
    if let Some(topic) = &draft.topic
        && topic.value != before.topic
        && before.stop_offsets().is_none()
    {
        let advice = format!(
            "to move the source, first run `featuregrid sources stop {0}`; to correct a mistake, run `featuregrid apply --replace {0}`",
            before.name
        );
        let was = quoted(&before.topic);
        errors.add(
            topic.at,
            format!("`topic` is {was} in the running cluster and cannot change while it is being read; {advice}"),
        );
    }

    // `reading` is the version of the parsing rules. A change also alters the timestamp field, which is not reported
    // again.
    let is_same_reading = draft.reading.value == before.reading;
    if !is_same_reading {
        // The new value may come from the file's `version`, so the advice names the key.
        let was = before.reading.name();
        let advice = format!("write `reading: {was}` in source {}, or {}", quoted(&before.name), remedy(before));
        let message = format!(
            "`reading` is {was} in the running cluster and cannot change, because its state depends on it; {advice}"
        );
        errors.add(draft.reading.at, message);
    }
    if is_same_reading && let Some(time) = &draft.event_timestamp {
        let was = before.event_timestamp.location() + &before.event_timestamp.rules.settings();
        require_unchanged(before, time.at, "event_timestamp", &was, time.value == before.event_timestamp, errors);
    }

    require_unchanged(
        before,
        draft.max_skew.at,
        "max_skew",
        &before.max_skew,
        draft.max_skew.value == before.max_skew,
        errors,
    );
    check_lateness(draft, before, errors);

    let explode = draft.explode.as_ref();
    let was = before.explode.as_ref().map_or_else(|| "absent".to_owned(), |path| quoted(&PathStep::join(path)));
    let is_same = explode.map(|path| &path.value) == before.explode.as_ref();
    require_unchanged(before, explode.map_or(draft.name.at, |path| path.at), "explode", &was, is_same, errors);

    let clock = &draft.lateness_clock;
    let was = before.lateness_clock;
    require_unchanged(before, clock.at, "lateness_clock", &was.name(), clock.value == was, errors);
}

fn check_lateness(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    let SourceDraft { allowed_lateness: lateness, slack, .. } = draft;
    let was = before.allowed_lateness;
    if lateness.value < was {
        let message = format!(
            "`allowed_lateness` is {was} in the running cluster and cannot be lowered, because its state depends on it; keep it, or {}",
            remedy(before)
        );
        return errors.add(lateness.at, message);
    }
    let is_lateness_raised = lateness.value > was;
    if is_lateness_raised {
        errors.require_level(FormatLevel::THREE, lateness.at, "a higher `allowed_lateness`");
    }

    // An omitted `slack` is located at the name of the source, and its default depends on `allowed_lateness`.
    let is_slack_omitted = slack.at == draft.name.at;
    if is_lateness_raised && is_slack_omitted && slack.value != before.slack {
        let message = format!(
            "`slack` cannot change, but its default depends on `allowed_lateness`; add `slack: {}`",
            before.slack
        );
        errors.add(lateness.at, message);
    } else {
        require_unchanged(before, slack.at, "slack", &before.slack, slack.value == before.slack, errors);
    }
    check_id_retention(draft, before, errors);
}

/// Event ids are stored to detect duplicates. The retention is `dedup_window`, or else follows from the allowed
/// lateness.
fn check_id_retention(draft: &SourceDraft, before: &SourcePlan, errors: &mut ErrorCollector) {
    let SourceDraft { allowed_lateness: lateness, dedup_window, .. } = draft;
    let window = dedup_window.map(|window| window.value);
    let after = SourcePlan { allowed_lateness: lateness.value, dedup_window: window, ..before.clone() };
    if after.id_retention() < before.id_retention() && !enabled(Mutation::M8ForgetsIdsSooner) {
        let was = before.id_retention();
        let message = format!(
            "event ids are remembered for {was} in the running cluster, and that cannot be shortened; write `dedup_window: {was}` or more, or {}",
            remedy(before)
        );
        errors.add(dedup_window.map_or(draft.name.at, |window| window.at), message);
    }
}

fn require_unchanged(
    source: &SourcePlan,
    at: TextLocation,
    key: &str,
    was: &dyn Display,
    is_same: bool,
    errors: &mut ErrorCollector,
) {
    if !is_same {
        let message = format!(
            "`{key}` is {was} in the running cluster and cannot change, because its state depends on it; keep it, or {}",
            remedy(source)
        );
        errors.add(at, message);
    }
}
