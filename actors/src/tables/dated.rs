//! Loads a dated table, in which each row of a file is the *version* of its key from a given time on. The table must
//! end up with exactly the versions of its files, in whatever order these arrived (`docs/internals/protocols.md`,
//! section T, rule R10).
//!
//! All nodes build the table from the *table log*, the loader's copy of the source in the object store. The shards drop
//! old versions, so the files are compared with that log instead of with the table.
//!
//! The log is written in segments. Each stores a *cursor*, the loader's state after that segment, and
//! `self.head.cursor` is the latest. The cursor includes the *ledger*, which records what was loaded from each file.
//!
//! A version that no file has any more is either *withdrawn* by a further record, or stays as a *stale* row. A *prune*
//! is a load that withdraws all stale rows.

mod merge;
mod scope;

use featuregrid_protocol::limits::TABLE_FILES_MAX;
use featuregrid_protocol::plan::DatedRows;
use featuregrid_protocol::table_log::{LoadedFile, SourcePosition, TableLedger, TableRecord};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::ByteReader;

use self::merge::VersionMerge;
use self::scope::LoadScope;
use super::files::{count_rows, note_findings, position};
use super::ports::{LoadError, LoaderPorts, RecordSort};
use super::spool::{KeyVisitor as _, sort_by_key};
use super::survey::{FileSurvey, SurveyedFile};
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader, verdict};
use crate::listing::SourceFile;

impl TableLoader {
    /// Appends to the table log whatever makes the table agree with the `listed` files:
    ///
    /// 1. The *survey* reads and checks the files that have changed.
    /// 2. The *scope* is the range of times that these changes affect. Other rows of those times are read too.
    /// 3. The merge compares the rows of the files with those of the log, key by key.
    /// 4. The differences are written, together with the updated ledger.
    ///
    /// A file that is refused keeps its last good rows, and does not hold up the others.
    pub(super) fn load_dated(
        &mut self,
        ports: &impl LoaderPorts,
        listed: &[SourceFile],
        dated: DatedRows,
        mode: LoadMode,
    ) -> Result<(), LoadError> {
        let mut survey = self.survey(ports, listed, self.compares_all(mode), mode)?;
        let file_verdict = verdict::outcome(&survey.files);
        // Fail now if no file can be loaded, or if a waiting backfill or a prune needs all of them. Otherwise load the
        // good files, and return the error at the end.
        let needs_all = self.is_awaited() || mode == LoadMode::Prune;
        let are_all_refused = || survey.files.iter().all(|file| file.obstacle.is_some());
        if needs_all || are_all_refused() {
            file_verdict.clone()?;
        }

        let mut ledger = self.head.cursor.ledger.clone();
        let scope = LoadScope::new(self, &mut ledger, &survey.files, dated, mode);
        if !scope.has_news {
            // No rows have changed, so only the files' metadata may need an update.
            return self.note_versions(ports, &survey.files).and(file_verdict);
        }
        self.read_scope(ports, listed, &scope, &mut survey, &mut ledger)?;

        let FileSurvey { files, rows, .. } = survey;
        let rows = sort_by_key(rows, ports.sort()?)?;
        let mut merge = VersionMerge::new(self, &scope, &files, &mut ledger, ports.now(), ports.sort()?);
        merge.visit(rows)?;
        let mut found = merge.found;

        // `max_missing` limits the share of the table's rows that a load may find missing. A partial load takes the
        // table's size from the ledger. If the ledger's counts still include erased rows, that size is too large, so
        // start again and compare everything.
        let relies_on_ledger_counts = found.missing > 0 && !scope.is_whole;
        if relies_on_ledger_counts && self.head.cursor.ledger.files.values().any(|file| file.needs_recount) {
            return self.load_dated(ports, listed, dated, LoadMode::Compare);
        }
        // `found.stored` counts only the logged versions that the merge has seen.
        let rows_before = if scope.is_whole { found.stored } else { version_count(&self.head.cursor.ledger) };
        self.check_missing(found.missing, rows_before.max(found.stored), mode)?;

        let mut compared = files.iter().filter(|file| scope.compares(file));
        count_rows(&mut found.report, compared.clone());
        let has_compared_file = compared.next().is_some();
        let has_changes = found.report.changed + found.report.deleted > 0;
        // A load that has neither compared nor changed anything leaves the previous report in place.
        if scope.is_whole || has_compared_file || has_changes {
            ledger.report = Some(found.report);
        }
        note_findings(&mut ledger, self.source_plan(), &files, &found.ties);
        self.count_stale_rows(&mut ledger, &scope, found.unwithdrawn);

        let newest_timestamp = newest_arrival(&files, &scope, dated);
        let expired_until = self.expiry_after_load(found.expired_until, mode);
        self.write_dated(ports, found.changes, CursorUpdate { files: &files, ledger, expired_until, newest_timestamp })
            .and(file_verdict)
    }

    /// The latest expiry among the rows that this load (`of_this_load`) or earlier loads have skipped as expired.
    fn expiry_after_load(&self, of_this_load: Option<Timestamp>, mode: LoadMode) -> Option<Timestamp> {
        // A prune forgets removed files, unless it is part of a backfill that may be cancelled.
        let forgets_earlier_loads = mode == LoadMode::Prune && self.staging.is_none();
        if forgets_earlier_loads { of_this_load } else { of_this_load.max(self.head.cursor.expired_until) }
    }

    /// Appends the records in `changes` to the table log, and stores `update` with the last segment.
    fn write_dated(
        &mut self,
        ports: &impl LoaderPorts,
        changes: impl RecordSort,
        update: CursorUpdate<'_>,
    ) -> Result<(), LoadError> {
        let CursorUpdate { files, ledger, expired_until, newest_timestamp } = update;
        let mut writer = SegmentWriter::new(ports, self);
        // The position lists the files that are loaded. Only the last segment gets one, so an interrupted load is
        // followed by a full comparison.
        writer.cursor.position = SourcePosition::Unknown;
        changes.finish(|_, item| writer.push(TableRecord::take(&mut ByteReader(item))?))?;
        let cursor = &mut writer.cursor;
        cursor.position = position(files);
        cursor.ledger = ledger;
        cursor.expired_until = expired_until;
        if let Some(newest) = newest_timestamp {
            cursor.arrival_delay = Some(ports.now() - newest);
        }
        writer.finish()
    }

    /// Adds the unchanged files and the part of the table log that the scope needs.
    fn read_scope<P: LoaderPorts>(
        &self,
        ports: &P,
        listed: &[SourceFile],
        scope: &LoadScope,
        survey: &mut FileSurvey<P::Sort>,
        ledger: &mut TableLedger,
    ) -> Result<(), LoadError> {
        for (place, file) in listed.iter().enumerate() {
            if scope.needs(&survey.files[place]) {
                survey.read(place, |take| ports.read_file(file, take))?;
                // The file has changed since it was listed.
                if survey.files[place].has_new_rows() {
                    return Err(LoadError::Interrupted);
                }
            }
        }

        // A gap describes a part of the table log that cannot be read.
        let since = scope.logged_since(&ledger.versions, ports.now());
        let offsets = scope::first_offset(&ledger.versions, since)..self.head.end;
        if !scope.times.is_empty()
            && let Some(gap) = ports.read_log(offsets, &mut |_, record| survey.add_logged(record, since))?
        {
            ledger.versions.gap = Some(gap);
        }
        Ok(())
    }

    /// Counts the stale rows, which the table retains although no file has them. Also drops removed files from the
    /// ledger if they have no rows or are too many.
    ///
    /// `unwithdrawn` is the number of stale rows that this load could not withdraw. A version is *unlisted* if its file
    /// is not in the ledger.
    fn count_stale_rows(&self, ledger: &mut TableLedger, scope: &LoadScope, unwithdrawn: u64) {
        let TableLedger { files, versions, warnings, .. } = ledger;
        // Forget the removed files that have no versions left, but only if the counts can be trusted. In a staged load
        // (under definitions that are not served yet), or with a gap in the log, the table may have more rows of a file
        // than this load has seen.
        if self.staging.is_none() && versions.gap.is_none() {
            files.retain(|_, file| !file.is_gone || file.versions > 0);
            // After a full comparison has found no unlisted version, later loads need not tolerate any.
            versions.are_all_listed |= scope.is_whole && versions.unlisted == 0;
        }

        // Remember only the most recently removed files. The versions of the others become unlisted.
        let mut gone: Vec<_> =
            files.iter().filter(|(_, file)| file.is_gone).map(|(id, file)| (file.since, *id)).collect();
        gone.sort_unstable();
        for (_, id) in gone.iter().rev().skip(TABLE_FILES_MAX) {
            versions.unlisted += files.remove(id).map_or(0, |file| file.versions);
            versions.are_all_listed = false;
        }

        let table = &self.source_plan().name;
        if let Some(gap) = &versions.gap {
            warnings.push(format!(
                "some rows cannot be withdrawn: {gap}; restore it, then run `featuregrid tables sync {table} --compare`"
            ));
        }
        if unwithdrawn > 0 {
            warnings.push(format!(
                "{unwithdrawn} rows stay that no file has; `featuregrid upgrade` and `featuregrid tables sync {table} --prune` withdraw them"
            ));
        }

        // `last_good` counts the versions that stay because their new rows were rejected.
        let stale = |file: &LoadedFile| if file.is_gone { file.versions } else { file.last_good };
        let listed: u64 = files.values().map(stale).sum();
        // Below format level 4 no ledger is stored, so only this load's count is known.
        ledger.stale_rows = if self.has_ledger() { listed + versions.unlisted } else { unwithdrawn };
    }
}

/// What a completed load records in the cursor.
struct CursorUpdate<'f> {
    files: &'f [SurveyedFile],
    ledger: TableLedger,
    expired_until: Option<Timestamp>,
    newest_timestamp: Option<Timestamp>,
}

/// The newest timestamp in the changed files, which shows how late they arrived. `None` if all files are compared.
fn newest_arrival(files: &[SurveyedFile], scope: &LoadScope, dated: DatedRows) -> Option<Timestamp> {
    if scope.is_whole {
        return None;
    }
    let times = files.iter().filter(|file| scope.compares(file)).map(|file| file.facts.times);
    // The time of a version is its timestamp plus the table's `delay`.
    times.filter(|range| !range.is_empty()).map(|range| range.newest - dated.delay).max()
}

/// The number of versions in the table, according to the ledger.
fn version_count(ledger: &TableLedger) -> u64 {
    ledger.files.values().map(|file| file.versions).sum::<u64>() + ledger.versions.unlisted
}
