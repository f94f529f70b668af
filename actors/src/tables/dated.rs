//! Loads a dated table, in which each row of a file is the *version* of its key from a given time on. The table must
//! end up with exactly the versions of its files, in whatever order these arrived (`docs/internals/protocols.md`,
//! section T, rule R10).
//!
//! The *table log* is the loader's copy of the source in the object store, from which all nodes build the table. The
//! shards drop old versions, so the files are compared with that log instead. `scope` finds the times that need
//! comparing, and `merge` compares them. The loader's *ledger* records what was loaded from each file.
//!
//! A version that no file has any more is either *withdrawn* by a further record, or stays as a *stale* row. A version
//! is *unlisted* if its file is not in the ledger. A file's *obstacle* is the reason why it cannot be loaded.
//!
//! A *prune* is a load that withdraws all stale rows. The table log is written in *segments*, each with a *cursor*: the
//! loader's state after that segment, including the ledger. `self.head.cursor` is the current one.

mod merge;
mod scope;

use featuregrid_protocol::limits::TABLE_FILES_MAX;
use featuregrid_protocol::plan::DatedRows;
use featuregrid_protocol::table_log::{LoadedFile, SourcePosition, TableLedger, TableRecord};
use featuregrid_protocol::varint::ByteReader;

use self::merge::VersionMerge;
use self::scope::LoadScope;
use super::files::{count_rows, note_findings, position};
use super::ports::{LoadError, LoaderPorts, RecordSort};
use super::spool::{KeyVisitor as _, sort_by_key};
use super::survey::FileSurvey;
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
        if needs_all || survey.files.iter().all(|file| file.obstacle.is_some()) {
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

        let compared = files.iter().filter(|file| scope.compares(file));
        count_rows(&mut found.report, compared.clone());
        let has_compared_file = compared.clone().next().is_some();
        let has_changes = found.report.changed + found.report.deleted > 0;
        // A load that has neither compared nor changed anything leaves the previous report in place.
        if scope.is_whole || has_compared_file || has_changes {
            ledger.report = Some(found.report);
        }
        note_findings(&mut ledger, self.source_plan(), &files, &found.ties);
        self.count_stale_rows(&mut ledger, &scope, found.unwithdrawn);

        // The newest timestamp in the changed files shows how late they arrived. The time of a version includes the
        // table's `delay`, which is subtracted again.
        let times = compared.map(|file| file.facts.times).filter(|times| !times.is_empty());
        let newest_timestamp = if scope.is_whole { None } else { times.map(|range| range.newest - dated.delay).max() };

        // `expired_until` is the latest expiry among the rows that loads have skipped as expired. A prune forgets
        // removed files, so it replaces the value, unless the prune is part of a backfill that may be cancelled.
        let expired_until = if mode == LoadMode::Prune && self.staging.is_none() {
            found.expired_until
        } else {
            found.expired_until.max(self.head.cursor.expired_until)
        };

        let mut writer = SegmentWriter::new(ports, self);
        // The position lists the files that are loaded. Only the last segment gets one, so an interrupted load is
        // followed by a full comparison.
        writer.cursor.position = SourcePosition::Unknown;
        found.changes.finish(|_, item| writer.push(TableRecord::take(&mut ByteReader(item))?))?;
        let cursor = &mut writer.cursor;
        cursor.position = position(&files);
        cursor.ledger = ledger;
        cursor.expired_until = expired_until;
        if let Some(newest) = newest_timestamp {
            cursor.arrival_delay = Some(ports.now() - newest);
        }
        writer.finish().and(file_verdict)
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
            && let Some(gap) = ports.read_log(offsets, &mut |record| survey.add_logged(record, since))?
        {
            ledger.versions.gap = Some(gap);
        }
        Ok(())
    }

    /// Counts the stale rows, which the table retains although no file has them. Also drops removed files from the
    /// ledger if they have no rows or are too many.
    /// `unwithdrawn` is the number of stale rows that this load could not withdraw.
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

/// The number of versions in the table, according to the ledger.
fn version_count(ledger: &TableLedger) -> u64 {
    ledger.files.values().map(|file| file.versions).sum::<u64>() + ledger.versions.unlisted
}
