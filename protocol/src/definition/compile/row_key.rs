//! Resolves the `row_key` of a source, and rejects definitions that cannot work with it (`docs/internals/protocols.md`,
//! section U, rules R5 and R6).
//!
//! In such a source, a record replaces the earlier row with the same key. The earlier row is then retracted (subtracted
//! from the aggregates), which only some operators and windows support.

use super::canonical;
use super::fields::FieldResolver;
use super::view::{self, ResolvedView};
use crate::definition::draft::{SourceDraft, SourceKindDraft, ViewDraft};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::TextLocation;
use crate::plan::{BinaryFormat, MeasureType, Operator, RecordFormat, RowKeyPlan, SourcePlan, Window, WindowShift};

/// The advice must not suggest an event source over the same topic, which would still count replaced and deleted rows.
const AS_TABLE: &str = "or compute the value in the database, and load it as a table";

/// Returns `None` if the source has no `row_key`, or after reporting an error.
pub(super) fn resolve(
    source: &SourceDraft,
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<RowKeyPlan> {
    let SourceKindDraft::ChangingRows { row_key, table } = &source.kind else { return None };
    let parts = row_key.iter().map(|name| {
        if source.fields.is_some() && !fields.contains(&name.value) {
            let known = source.fields.iter().flatten().map(|field| field.name.value.as_str());
            let message = format!("`row_key`: the source has no field {}", quoted(&name.value));
            errors.add_unknown(name.at, message, &name.value, known);
            return None;
        }
        Some((name.value.clone(), fields.key(name, errors)?))
    });
    // Collect first, so that all errors are reported.
    let parts: Vec<_> = parts.collect();

    let delete_if = view::optional_filter(table.delete_if.as_ref(), fields, errors)?;
    let parts: Vec<_> = parts.into_iter().collect::<Option<_>>()?;
    let id = canonical::row_key_id(&parts, delete_if.as_ref(), fields);
    Some(RowKeyPlan { parts, delete_if, id })
}

/// Reports the parts of a view that do not support retraction.
pub(super) fn check_view(draft: &ViewDraft, view: &ResolvedView, errors: &mut ErrorCollector) {
    let mut refuse = |at: TextLocation, what: &str, why: &str| {
        errors.add(at, format!("{what} does not work with `row_key`, because {why}"));
    };
    let no_times = |remedy: &str| format!("the times of individual rows are not stored; {remedy}");
    if let Some(max_age) = draft.max_age {
        refuse(max_age.at, "`max_age`", &no_times("remove it, and `count` the rows of such a window"));
    }

    // The results of each feature are consecutive, and share its operator and input.
    let mut results = view.results.iter();
    for feature in &draft.features {
        let feature_results: Vec<_> = results.by_ref().take(feature.result_names().count()).collect();
        let Some(first) = feature_results.first() else { continue };
        let at = feature.name.at;
        if !first.operator.is_retractable() {
            let remedy = match first.operator {
                Operator::Histogram | Operator::Any | Operator::All => "use `count` with `where`".to_owned(),
                _ => format!("use count, rate, sum, mean, variance, stddev or a `decayed_` one, {AS_TABLE}"),
            };
            refuse(at, &quoted(first.operator.name()), &format!("a changed row cannot be retracted from it; {remedy}"));
        } else if let MeasureType::WideDecimals(scale) = view.measures[first.measure].items() {
            let why = format!(
                "a changed row cannot be retracted from its totals; write decimal({scale}), which has 18 digits"
            );
            refuse(at, &format!("decimal(38, {scale})"), &why);
        } else if first.named.shift == WindowShift::Current {
            refuse(at, "`exclude_current`", &no_times("remove it"));
        }

        for named in feature_results.iter().map(|result| &result.named) {
            let what = match named.window {
                Window::Session { .. } => "a session",
                Window::LastN { .. } => "a window of the last events",
                Window::Exact { .. } => "`hop: exact`",
                _ => continue,
            };
            refuse(named.name.at, what, &no_times(&format!("use a rolling window with a hop, {AS_TABLE}")));
        }
    }
}

/// Rejects changes of how records are read: a stored record must yield the same row when it is retracted as when it was
/// added.
pub(super) fn check_unchanged(draft: &SourceDraft, now: &SourcePlan, before: &SourcePlan, errors: &mut ErrorCollector) {
    let (Some(key), Some(old_key)) = (now.row_key(), before.row_key()) else { return };
    // A source that only a cancelled `apply` has added was never served, so it may change freely.
    if before.past.is_pending && !before.past.was_removed {
        return;
    }

    let key_at = draft.row_key().and_then(<[_]>::first).map(|name| name.at);
    let format_at = draft.format.as_ref().map(|format| format.at);
    let topic_at = draft.topic.as_ref().map(|topic| topic.at);
    let timestamp_at = draft.event_timestamp.as_ref().map(|field| field.at);
    let has_other_schemas = now.format.is_binary() && now.topic != before.topic;
    let settings = [
        (key.id != old_key.id, key_at, "`row_key`, `delete_if` and their fields"),
        (!only_gains_schemas(&before.format, &now.format), format_at, "`format`"),
        (has_other_schemas, topic_at, "the `topic` of Avro or Protobuf"),
        (now.event_timestamp != before.event_timestamp, timestamp_at, "`event_timestamp`"),
        (now.max_skew != before.max_skew, Some(draft.max_skew.at), "`max_skew`"),
        (now.slack != before.slack, Some(draft.slack.at), "`slack`"),
    ];

    for (has_changed, at, what) in settings {
        if has_changed && let Some(at) = at {
            let why = "the rows and history of a source with `row_key` depend on it";
            errors.add(
                at,
                format!("{what} cannot change, because {why}; rename the source, which loads its topic again"),
            );
        }
    }
}

/// Whether the formats are equal, except that `now` may have additional schema overrides.
fn only_gains_schemas(before: &RecordFormat, now: &RecordFormat) -> bool {
    let (RecordFormat::Binary(before), RecordFormat::Binary(now)) = (before, now) else { return before == now };
    before.overrides.iter().all(|schema| now.overrides.contains(schema))
        && *now == BinaryFormat { overrides: now.overrides.clone(), ..before.clone() }
}
