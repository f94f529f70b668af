//! Finds the rows of a spine (the requested keys and times) that are older than the stored history of a table.
//!
//! A table's history begins when a cluster first loads it, and omits rows that had already expired. The cursor of the
//! table's loader records both times. Values for earlier spine rows may be wrong, so these rows are counted. So
//! are the rows from times in which the loader may have missed changes, which are also flagged.
//!
//! A source with `row_key`, whose records replace each other, is loaded like a table. A table is *undated* if its rows
//! have no timestamps.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use anyhow::ensure;
use featuregrid_actors::training::{TrainingMode, VisibilityCutoff};
use featuregrid_archive::HistoryReader;
use featuregrid_archive::segments::SegmentLog;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::{KnownVersions, Plan};
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::{TimePeriods, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queries::QueryRound;
use crate::results::TrainingResults;
use crate::spine::Spine;

/// The head of each table's last segment, with its loader's cursor, by its source id in the training set's plan.
pub(crate) struct TableLoads(BTreeMap<SourceId, SegmentHead>);

impl TableLoads {
    /// Reads the heads, except for the `replaced` tables, whose rows the user has given as files.
    pub(crate) fn read(plan: &Plan, reader: &HistoryReader, replaced: &[SourceId]) -> anyhow::Result<Self> {
        let mut heads = BTreeMap::new();
        let served = reader.served_plan()?;
        let (store, runtime) = reader.store();
        for (local_id, source) in plan.sources.with_ids().filter(|(id, _)| !replaced.contains(id)) {
            let name = &source.name;
            let Some(served) = served else {
                ensure!(
                    !source.has_row_key(),
                    "{} has no control log, which the history of `{name}` needs; pass its folder as --events {name}=PATH",
                    reader.place()
                );
                continue;
            };
            // The cluster may have added its sources in another order.
            let Some(cluster_id) = served.sources.id_of(name) else { continue };

            // The id of a row key is a hash of `row_key` and `delete_if`.
            let declared = source.row_key().map(|row_key| row_key.id);
            let logged = served.source(cluster_id).and_then(|in_cluster| Some(in_cluster.row_key()?.id));
            ensure!(
                declared == logged,
                "the history of `{name}` was written with another `row_key` or `delete_if`; use those of the cluster, or add --events {name}=PATH"
            );
            if plan.table_of(local_id).is_some() {
                heads.insert(local_id, runtime.block_on(SegmentLog::new(Arc::clone(store), cluster_id).refresh())?);
            }
        }
        Ok(Self(heads))
    }

    /// The offset after the first load of a table; `None` if its history is not read, or the load has not ended.
    pub(crate) fn first_load_end(&self, table: SourceId) -> Option<Offset> {
        Some(self.0.get(&table)?.cursor.first_load?.end)
    }

    /// The time from which the history has all versions of the rows of a source with `row_key`. `Timestamp::MAX` until
    /// its first load has ended, and `Timestamp::MIN` for other sources.
    pub(crate) fn versions_from(&self, plan: &Plan, source: SourceId) -> Timestamp {
        match self.0.get(&source) {
            Some(SegmentHead { cursor, .. }) if plan.sources.has_row_key(source) => {
                cursor.first_load.map_or(Timestamp::MAX, |load| load.time)
            }
            _ => Timestamp::MIN,
        }
    }

    /// The time of the last load of each dated table of files. Such a load can add or correct rows of any past time.
    pub(crate) fn last_file_loads(&self, plan: &Plan) -> BTreeMap<SourceId, Timestamp> {
        let has_dated_files = |id: SourceId| plan.sources[id].files().is_some() && plan.sources[id].has_own_times();
        self.0.iter().filter(|(id, _)| has_dated_files(**id)).map(|(id, head)| (*id, head.load_time)).collect()
    }

    pub(crate) fn known_versions(&self, table: SourceId) -> Option<KnownVersions> {
        self.0.get(&table)?.cursor.known_versions()
    }

    pub(crate) fn expired_until(&self, table: SourceId) -> Option<Timestamp> {
        self.0.get(&table)?.cursor.expired_until
    }

    /// Counts the spine rows that may need skipped table rows only because `ttl` or `delay` has been raised since.
    pub(crate) fn find_prolonged(
        &self,
        plan: &Plan,
        spine: &Spine,
        reader: &HistoryReader,
    ) -> anyhow::Result<TableFindings> {
        let mut findings = TableFindings::default();
        for (id, head) in &self.0 {
            let Some(expired) = head.cursor.expired_until else { continue };
            let Some(history) = reader.activations()? else { continue };
            let source = &plan.sources[*id];

            // The cursor does not say which definitions have skipped the rows, so assume the shortest lifetime.
            let lifetime_in =
                |earlier: &Plan| earlier.source(earlier.sources.id_of_stored(source.stored_name())?)?.row_lifetime();
            let Some(shortest) = history.iter().filter_map(|activation| lifetime_in(&activation.plan)).min() else {
                continue;
            };
            let valid_until = source.row_lifetime().map_or(Timestamp::MAX, |lifetime| expired - shortest + lifetime);
            if let Some(rows) = count_rows(plan, spine, *id, |at, _| expired < at && at <= valid_until) {
                findings.prolonged.insert((source.name.clone(), expired), rows);
            }
        }
        Ok(findings)
    }

    /// Counts the spine rows for each way in which a table's history can lack the versions that they need.
    pub(crate) fn find(&self, plan: &Plan, spine: &Spine, mode: TrainingMode) -> TableFindings {
        let mut findings = TableFindings::default();
        for (id, SegmentHead { cursor, .. }) in &self.0 {
            let source = &plan.sources[*id];
            let rows_until = |time: Timestamp| count_rows(plan, spine, *id, |at, _| at <= time);

            // The loader has skipped table rows as expired, which were still valid for these spine rows.
            if let Some(until) = cursor.expired_until
                && let Some(rows) = rows_until(until)
            {
                findings.expired.insert((source.name.clone(), until), rows);
            }

            // A source with `row_key` has no row versions from before its first load. For other sources, `from` is
            // `Timestamp::MIN`, and no row is counted.
            let from = self.versions_from(plan, *id);
            let lacks_versions = |at: Timestamp, cutoff: &VisibilityCutoff| match (mode, cutoff.known_at()) {
                // A row with offsets reproduces a served read, which saw no earlier versions either.
                (TrainingMode::AsKnown, None) => false,
                (TrainingMode::AsKnown, Some(known)) => at.min(known) < from,
                (TrainingMode::AsHappened, _) => at < from,
            };
            if let Some(rows) = count_rows(plan, spine, *id, lacks_versions) {
                findings.unversioned.0.insert((source.name.clone(), from), rows);
            }

            // An undated table cannot tell which values it had before the oldest version of its first load.
            let is_undated = !source.has_own_times();
            if is_undated
                && let Some(known) = cursor.known_versions()
                && let Some(rows) = rows_until(known.from)
            {
                findings.early.insert((source.name.clone(), known.first_load), rows);
            }

            let gaps = cursor.ledger.topic.unfollowed;
            if let Some(last) = gaps.last()
                && let Some(rows) = count_rows(plan, spine, *id, |at, cutoff| is_unfollowed(&gaps, mode, at, cutoff))
            {
                findings.unfollowed.insert((source.name.clone(), last.newest), rows);
            }
        }
        findings
    }
}

/// Counts of affected spine rows, by table name and the time up to which rows are affected.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TableFindings {
    /// Spine rows that may need table rows which had already expired when their files were found.
    expired: BTreeMap<(String, Timestamp), usize>,
    /// Later spine rows, for which a longer `ttl` has made those table rows valid.
    prolonged: BTreeMap<(String, Timestamp), usize>,
    /// Spine rows from before the first load of an undated table, which has only later values for them.
    early: BTreeMap<(String, Timestamp), usize>,
    /// Spine rows from times in which the loader may have missed changes.
    unfollowed: BTreeMap<(String, Timestamp), usize>,
    pub(crate) unversioned: UnversionedRows,
}

/// The rows of a spine from before the first load of a source with `row_key`, by its name and that time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UnversionedRows(BTreeMap<(String, Timestamp), usize>);

impl UnversionedRows {
    /// The largest count of any source. A sum could count a row several times.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.values().copied().max().unwrap_or(0)
    }
}

impl fmt::Display for UnversionedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.iter().map(|((name, time), rows)| match *time {
            Timestamp::MAX => format!("{rows} rows need `{name}`, whose first load has not finished"),
            time => format!(
                "{rows} rows are from before the first load of `{name}` at {time}, which had only the last version of each row"
            ),
        });
        f.write_str(&lines.collect::<Vec<_>>().join("; "))
    }
}

impl std::error::Error for UnversionedRows {}

impl TableFindings {
    pub(crate) fn add(&mut self, other: Self) {
        for (totals, other) in [
            (&mut self.expired, other.expired),
            (&mut self.prolonged, other.prolonged),
            (&mut self.early, other.early),
            (&mut self.unfollowed, other.unfollowed),
            (&mut self.unversioned.0, other.unversioned.0),
        ] {
            for (table, rows) in other {
                *totals.entry(table).or_default() += rows;
            }
        }
    }

    pub(crate) fn expired_lines(&self) -> Vec<String> {
        let lines = self.expired.iter().map(|((name, until), rows)| {
            format!("{rows} rows up to {until} may need rows of `{name}` that were past their `ttl` and were not loaded; add --events {name}=PATH")
        });
        lines.collect()
    }

    pub(crate) fn prolonged_lines(&self) -> Vec<String> {
        let lines = self.prolonged.iter().map(|((name, expired), rows)| {
            format!("{rows} rows after {expired} may need rows of `{name}` that were skipped under a shorter `ttl`, if their files were gone when it was raised; to be sure, add --events {name}=PATH")
        });
        lines.collect()
    }

    pub(crate) fn early_lines(&self) -> Vec<String> {
        let lines = self.early.iter().map(|((name, time), rows)| {
            format!("{rows} rows are from before the first load of `{name}` at {time}, and have at best its values of that time")
        });
        lines.collect()
    }

    pub(crate) fn unfollowed_lines(&self) -> Vec<String> {
        let lines = self.unfollowed.iter().map(|((name, until), rows)| {
            format!("{rows} rows up to {until} are from periods in which the loader of `{name}` may have missed changes, so their values have partial_coverage; leave them out, or add a complete export as --events {name}=PATH")
        });
        lines.collect()
    }
}

/// Whether a query needs row versions from one of the `gaps`. A token reproduces a served read, which needs none.
fn is_unfollowed(gaps: &TimePeriods, mode: TrainingMode, as_of: Timestamp, cutoff: &VisibilityCutoff) -> bool {
    match mode {
        TrainingMode::AsKnown => cutoff.known_at().is_some_and(|known| gaps.contains(as_of.min(known))),
        TrainingMode::AsHappened => gaps.contains(as_of),
    }
}

/// Gives partial coverage to the arranged results of a round in the rows for which a loader may have missed changes.
pub(crate) fn flag_unfollowed_times(
    plan: &Plan,
    round: &QueryRound<'_>,
    mode: TrainingMode,
    results: &mut TrainingResults,
) {
    let views = round.spine.reads(plan);
    for read in round.reads() {
        let known = plan.source_of(&plan.views[views[&read]]).past.known_versions;
        if let Some(KnownVersions { gaps, .. }) = known.filter(|known| known.gaps.last().is_some()) {
            let query = |row: usize| round.spine.rows[row].query(read);
            results.flag_partial(read, |row| {
                query(row).is_some_and(|(at, cutoff)| is_unfollowed(&gaps, mode, at, cutoff))
            });
        }
    }
}

/// The number of rows that read the table too early, if there are any.
fn count_rows(
    plan: &Plan,
    spine: &Spine,
    table: SourceId,
    is_early: impl Fn(Timestamp, &VisibilityCutoff) -> bool,
) -> Option<usize> {
    let mut reads = spine.reads(plan);
    reads.retain(|_, view| plan.views[*view].source == table);
    let rows = spine
        .rows
        .iter()
        .filter(|row| reads.keys().any(|read| row.query(*read).is_some_and(|(at, cutoff)| is_early(at, cutoff))));
    Some(rows.count()).filter(|rows| *rows > 0)
}
