//! Decides whether Debezium change records are aggregated, or become a plain table. To be aggregated, the rows need a
//! creation time and the key of an entity that several rows share.
//!
//! `row_key` has the indexes of the columns that form a row's primary key. `only` selects the single column that meets
//! a condition. If there is none or several, it fails with a message built from the three texts in `role`: what was
//! sought, the flag with which the user can name it, and the condition in words.

use std::collections::BTreeSet;

use anyhow::ensure;
use featuregrid_protocol::plan::{NULL_SPELLINGS, RecordPart};

use super::{InferredTime, SKEW_DEFAULT, choose_keys, is_named_like_key, named, only, read_time};
use crate::InferenceOptions;
use crate::column::{ColumnType, TypedColumn, text};
use crate::sample::{EventSample, SampledColumn};

const CREATION_WORDS: [&str; 5] = ["creat", "insert", "placed", "ordered", "opened"];
/// Words that mark a time as unsuitable, because a row would move between windows whenever it changes.
const CHANGE_WORDS: [&str; 5] = ["update", "modif", "change", "delete", "last"];

pub(super) struct RowRoles {
    pub(super) time: InferredTime,
    /// The columns of the join keys.
    pub(super) keys: Vec<usize>,
}

/// Counts the records without a row, such as deletions. Only creations, snapshot reads and updates have one.
pub(super) fn count_rowless(op: &SampledColumn) -> usize {
    op.values.iter().filter_map(text).filter(|op| !["c", "r", "u"].contains(&&**op)).count()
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
    let role = ["time at which a row was created", "--time", "has times that stay when the row changes"];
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

/// Whether the values look like times, or a schema in the records declares them as such.
fn has_times(column: &TypedColumn) -> bool {
    // `settings` renders the column's type as YAML. The argument, `is_table`, does not matter for times.
    matches!(column.of, ColumnType::Time(_)) || column.settings(false).starts_with("type: timestamp")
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
