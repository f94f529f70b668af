//! Decides whether records are changes of rows, and whether these are aggregated or become a plain table. To be
//! aggregated, the rows need a creation time and the key of an entity that several rows share.
//!
//! `row_key` has the indexes of the columns that form a row's primary key. `only` selects the single column that meets
//! a condition. If there is none or several, it fails with a message built from the three texts in `role`: what was
//! sought, the flag with which the user can name it, and the condition in words.

use std::collections::BTreeSet;

use anyhow::ensure;
use featuregrid_protocol::plan::{NULL_SPELLINGS, RecordPart};

use super::envelopes::{ChangeLayout, OperationColumn, RecordEnvelopes};
use super::{InferredTime, SKEW_DEFAULT, choose_keys, is_named_like_key, named, only, read_time};
use crate::InferenceOptions;
use crate::column::{ColumnType, TypedColumn, text};
use crate::sample::{EventSample, SampledColumn};

const CREATION_WORDS: [&str; 5] = ["creat", "insert", "placed", "ordered", "opened"];
/// Words that mark a time as unsuitable, because a row would move between windows whenever it changes.
const CHANGE_WORDS: [&str; 5] = ["update", "modif", "change", "delete", "last"];
const DMS_MEMBERS: [&str; 4] = ["data", "metadata", "control", "old"];
const COUNTED_AS_EVENTS: &str = "so each update counts as another event, and deleted rows still count";

pub(super) struct RowRoles {
    pub(super) time: InferredTime,
    /// The columns of the join keys.
    pub(super) keys: Vec<usize>,
}

/// The layout in which the records are read as changes, or `None` if they are read as events.
pub(super) fn layout(
    envelopes: &RecordEnvelopes,
    sample: &mut EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<Option<ChangeLayout>> {
    let is_requested = options.wants_table || options.has_changes;
    let Some(layout) = envelopes.changes.or(is_requested.then_some(ChangeLayout::Flattened)) else { return Ok(None) };

    if !envelopes.has_record_key(sample) {
        ensure!(
            layout != ChangeLayout::Debezium,
            "its records are Debezium change events without a key; add a primary key to the table"
        );
        ensure!(!is_requested, "its records have no key that identifies a row; omit `--table` and `--changes`");
        sample.warnings.push(format!(
            "the records are row changes, but have no record key, {COUNTED_AS_EVENTS}; for the current rows, sample a topic with keys, or add `row_key` and `delete_if`"
        ));
        return Ok(None);
    }

    envelopes.check_row_identity(sample)?;
    sample.warnings.extend(key_change_warning(layout, sample));
    if layout == ChangeLayout::Dms {
        sample.warnings.extend(before_image_warning(sample));
    }
    Ok(Some(layout))
}

/// What the user must do so that an update of a primary key deletes the old row.
fn key_change_warning(layout: ChangeLayout, sample: &EventSample) -> Option<String> {
    let remedy = match layout {
        ChangeLayout::Debezium | ChangeLayout::Flattened => return None,
        ChangeLayout::Maxwell => "",
        ChangeLayout::Dms if sample.has(RecordPart::Payload, &["old"]) => {
            "read the fields of the row's key from `data`, and "
        }
        ChangeLayout::Dms => {
            "configure the task to send before images with the `FieldName` `old`, read the fields of the row's key from `data`, and "
        }
    };
    Some(format!(
        "if primary keys change, {remedy}keep the table's changes in one partition of a topic without compaction; no delete is published for the old key, so the row may otherwise count twice"
    ))
}

/// DMS sends the old row under a name that its task chooses, but only `old` is known to hold such a row.
fn before_image_warning(sample: &EventSample) -> Option<String> {
    let in_payload = sample.columns.iter().filter(|column| column.from == RecordPart::Payload);
    let name =
        in_payload.filter_map(|column| column.path.first()).find(|name| !DMS_MEMBERS.contains(&name.as_str()))?;
    Some(format!(
        "if `{name}` has the old row of a change, neither an erasure nor `keep_before: false` removes it; set `FieldName` to `old` in the task's `BeforeImageSettings`"
    ))
}

/// Warns about events that may be flattened changes, which have no envelope to prove that.
pub(super) fn resemblance_warning(
    columns: &[(String, TypedColumn)],
    time: &InferredTime,
    tombstones: usize,
) -> Option<String> {
    // Connectors write a primary key as an object, and the versions of a row share their creation time.
    let all = columns.iter().map(|(_, column)| &column.sampled);
    let key: Vec<_> = all.filter(|column| column.from == RecordPart::Key && !column.path.is_empty()).collect();
    let key_and_time = |row: usize| -> Option<Vec<_>> {
        key.iter().copied().chain([&time.column.sampled]).map(|column| text(column.values.get(row)?)).collect()
    };
    let versions: Vec<_> = (0..time.column.sampled.values.len()).filter_map(key_and_time).collect();

    let sign = if tombstones > 0 {
        "the sample has tombstones"
    } else if !key.is_empty() && BTreeSet::from_iter(&versions).len() < versions.len() {
        "record keys repeat with the same time"
    } else {
        return None;
    };
    Some(format!(
        "{sign}, which suggests row changes, but the source has no `row_key`, {COUNTED_AS_EVENTS}; if a record replaces the row with its key, add `--changes`"
    ))
}

/// Counts the records that need no row, such as deletions.
pub(super) fn count_rowless(sample: &EventSample, op: &OperationColumn) -> usize {
    let column = sample.find(RecordPart::Payload, &op.path);
    column.map_or(0, |column| column.texts().filter(|value| !op.upserts.contains(&&**value)).count())
}

/// Chooses the time and the keys for aggregation. Returns `None` for a table, which is also the default if the sample
/// is ambiguous and no flag decides.
pub(super) fn choose(
    columns: &[(String, TypedColumn)],
    row_key: &[usize],
    sample: &EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<Option<RowRoles>> {
    let roles = choose_time(columns, sample, options)
        .and_then(|time| Ok(RowRoles { time, keys: choose_entity(columns, row_key, options)? }));
    let is_chosen_by_flag = !options.keys.is_empty() || options.time.is_some();
    if is_chosen_by_flag {
        return roles.map(Some);
    }

    // `skew` is how far the times are ahead of their records. A row cannot be created after its record, so a large skew
    // means that the column is not the creation time.
    Ok(roles.ok().filter(|roles| !options.wants_table && roles.time.skew <= SKEW_DEFAULT))
}

fn choose_time(
    columns: &[(String, TypedColumn)],
    sample: &EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<InferredTime> {
    let role = ["time at which a row was created", "--time", "has times that stay the same when the row changes"];
    let has_word = |name: &str, words: [&str; 5]| words.iter().any(|word| name.to_lowercase().contains(word));
    let at = match &options.time {
        Some(wanted) => named(columns, "--time", wanted)?,
        // Prefer a name like `created_at`. Otherwise accept any time that is not named like `updated_at`.
        None => only(columns, role, |name, column| has_times(column) && has_word(name, CREATION_WORDS))
            .or_else(|_| only(columns, role, |name, column| has_times(column) && !has_word(name, CHANGE_WORDS)))?,
    };
    // `RecordPart::Record` is the metadata of the Kafka record, as opposed to a column of the row.
    ensure!(
        columns[at].1.sampled.from != RecordPart::Record,
        "`--time`: a record has the time of a change or a snapshot; name the column with the time at which the row was created"
    );
    read_time(columns, at, sample, options)
}

fn has_times(column: &TypedColumn) -> bool {
    matches!(column.of, ColumnType::Time(_))
}

fn choose_entity(
    columns: &[(String, TypedColumn)],
    row_key: &[usize],
    options: &InferenceOptions,
) -> anyhow::Result<Vec<usize>> {
    let keys = if options.keys.is_empty() {
        let row_key_columns: Vec<_> = row_key.iter().map(|at| &columns[*at].1.sampled).collect();
        let role = ["key", "--key", "is named like `user_id` and has a value that several rows share"];
        vec![only(columns, role, |name, column| {
            is_named_like_key(name, column) && is_shared(&column.sampled, &row_key_columns)
        })?]
    } else {
        choose_keys(columns, options)?
    };

    // A column of the row key is listed twice under one name, because the payload repeats it. Only the entry in
    // `row_key` gets a field in the definitions, so a join key must use that entry.
    let original = |at: usize| row_key.iter().copied().find(|part| columns[*part].0 == columns[at].0).unwrap_or(at);
    Ok(keys.into_iter().map(original).collect())
}

/// Whether different rows share a value. Repetition alone proves nothing, because all versions of one row repeat its
/// values.
fn is_shared(column: &SampledColumn, row_key: &[&SampledColumn]) -> bool {
    let pairs = column.values.iter().enumerate().filter_map(|(record, value)| {
        let value = text(value).filter(|written| !written.is_empty() && !NULL_SPELLINGS.contains(&&**written))?;
        Some((value, Vec::from_iter(row_key.iter().map(|part| part.values.get(record).and_then(text)))))
    });
    // There are more distinct pairs of a value and a row key than distinct values only if a value occurs in two rows.
    BTreeSet::from_iter(pairs).len() > column.distinct(&NULL_SPELLINGS)
}
