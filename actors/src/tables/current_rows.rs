//! Computes retractions when the changes of a source with `row_key` come from files (`docs/internals/protocols.md`,
//! section U, rule R7). A change must subtract what the previous version of its row added to the aggregates, so the
//! current version of each row is held in memory.
//!
//! For example, if the amount of an order changes from 10 to 12, the change yields a *retraction* of 10 and an addition
//! of 12. The order is a row of the source. A `Row` in a `RowBatch` is something else: what the order contributes to
//! one view.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::row::{Row, RowBatch, RowHead, RowPlace};
use featuregrid_protocol::time::Timestamp;

use crate::decode::ChangedRow;

/// What the current rows of one source have added to its views.
#[derive(Debug, Default)]
pub struct CurrentRows {
    /// By row key, the view rows (contributions to views) of the current version.
    rows: BTreeMap<Vec<u8>, TimedRows>,
    /// The number of changes that were dated before the previous change of their row.
    reordered: u64,
    /// The number of changes that replaced a row and had no time.
    undated: u64,
}

#[derive(Debug)]
pub struct TimedRows {
    /// The time of the change, raised to the time of the row's previous change.
    pub since: Timestamp,
    pub rows: RowBatch,
}

impl CurrentRows {
    /// Applies the decoded `rows` of the record at `offset`. Returns the retractions of the previous version, followed
    /// by the new additions. Retractions that are already in `rows` are ignored, because a copy of the history may lack
    /// the records that they refer to.
    pub fn replace(&mut self, changed: &ChangedRow, offset: Offset, rows: &RowBatch) -> TimedRows {
        let absent = || TimedRows { since: Timestamp::MIN, rows: RowBatch::default() };
        let current = self.rows.entry(changed.key.clone()).or_insert_with(absent);
        match changed.since {
            // `MIN` means that the record has no timestamp.
            Timestamp::MIN => self.undated += u64::from(!current.rows.is_empty()),
            since => self.reordered += u64::from(since < current.since),
        }
        current.since = changed.since.max(current.since);

        let mut change = TimedRows { since: current.since, rows: RowBatch::default() };
        // A retraction is a copy of an old row, with a reserved row number that makes the shard subtract it.
        let place = RowPlace::of_row(offset, RowPlace::RETRACTION);
        for contribution in current.rows.iter() {
            change.rows.copy(&Row { head: &RowHead { place, ..*contribution.head }, ..contribution });
        }

        current.rows.clear();
        for contribution in rows.iter().filter(|contribution| !contribution.head.place.is_retraction()) {
            current.rows.copy(&contribution);
            change.rows.copy(&contribution);
        }
        change
    }

    /// Warnings about changes that may take effect at a different time than they were made.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let Self { reordered, undated, .. } = *self;
        let order_warning = (reordered > 0).then(|| format!(
            "{reordered} changes are dated before the previous change to their row, and take effect at the time of that change; if the files are not in the order of the changes, sort them by `log_timestamp`"
        ));
        let time_warning = (undated > 0).then(|| format!(
            "{undated} changes have no `log_timestamp`, so they also replace their rows in the past; to keep the past versions of the rows, add the time of each change under that name"
        ));
        order_warning.into_iter().chain(time_warning)
    }
}
