//! Finds the records that bring the log of a dated table up to date with its files.
//!
//! A *dated* table takes the time of each row from a column. A *version* is the row of one key at one time. Nodes build
//! the table from its *table log*, an append-only copy of the files' rows in the object store.
//!
//! The merge receives the rows of both the log and the files, sorted by key and then by time. For each version:
//!
//! - If several rows of the files have it, they are a *tie*, of which one wins.
//! - If the log lacks the winner, the winner is appended.
//! - If only the log has it, it is an *orphan*, which either stays or is *withdrawn*. A withdrawal appends the key's
//!   previous row, or a deletion, with the orphan's time.
//!
//! For example, for one key:
//!
//! ```text
//! time     log   files                     appended
//! Monday   A     A                         nothing
//! Tuesday  B     exported again, no row    A, dated Tuesday, which withdraws B
//! Friday         C                         C
//! ```
//!
//! A load usually *compares* only the changed files with the log. The load may *read* further files, only so that their
//! rows take part in ties.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::table_log::{LoadReport, PathHash, TableLedger, TableRecord};
use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::scope::LoadScope;
use crate::decode::{RawRecord, RecordHeaders};
use crate::listing::path_below;
use crate::tables::ports::{LoadError, RecordSort};
use crate::tables::spool::{KeyVisitor, RowEffect, SpooledRecord, deletion, record_bytes};
use crate::tables::survey::SurveyedFile;
use crate::tables::ties::TieBreaker;
use crate::tables::{TableLoader, table_of};

pub(super) struct VersionMerge<'a, S> {
    plan: &'a Plan,
    table: Option<&'a ViewPlan>,
    source: &'a SourcePlan,
    /// The times and files that this load compares. With `is_whole`, all files are compared.
    scope: &'a LoadScope,
    files: &'a [SurveyedFile],
    /// The *place* of each file, which is its index in `files`. The `origin` of a file's row is such a place.
    places: BTreeMap<PathHash, u32>,
    /// The stored list of the files that loads have seen. The merge updates how many versions each file contributes.
    ledger: &'a mut TableLedger,
    /// Whether the format level allows file names and withdrawals in the table log.
    has_ledger: bool,
    /// The limit on the versions of one key that are dated in the future.
    ahead_max: usize,
    pub(super) found: VersionChanges<S>,
}

pub(super) struct VersionChanges<S> {
    /// The records to append.
    pub(super) changes: S,
    pub(super) report: LoadReport,
    pub(super) ties: TieBreaker,
    /// The number of versions that the table had in the scope.
    pub(super) stored: u64,
    /// The number of versions that replaced files no longer have, minus the new versions of the same keys.
    pub(super) missing: u64,
    /// The number of orphans that stay because the format level does not support withdrawals.
    pub(super) unwithdrawn: u64,
    /// The latest expiry among the rows that were skipped as expired.
    pub(super) expired_until: Option<Timestamp>,
}

/// The versions of one key so far.
#[derive(Default)]
pub(super) struct KeyTimeline {
    /// The records of the time that is being read.
    open: Option<VersionSlot>,
    /// The newest row before `open` that the table has after this load.
    previous: Option<SpooledRecord>,
    /// The number of versions that replaced files no longer have.
    missing: u64,
    /// The number of versions that the files have and the log lacks.
    added: u64,
    /// The number of versions that are dated in the future.
    ahead: usize,
    /// A file that adds such a version, for the error message.
    adds_ahead: Option<u32>,
}

impl KeyTimeline {
    /// Counts a version that is dated in the future.
    fn count_ahead(&mut self, slot: &VersionSlot) {
        self.ahead += 1;
        if slot.logged.is_none()
            && let Some(added) = &slot.best
        {
            self.adds_ahead = Some(added.origin);
        }
    }
}

/// The records of one key and time.
#[derive(Default)]
struct VersionSlot {
    time: Timestamp,
    /// The last record in the table log.
    logged: Option<SpooledRecord>,
    /// The record that wins among the files.
    best: Option<SpooledRecord>,
    /// The files that have a rejected record.
    rejecting: BTreeSet<u32>,
}

/// What becomes of a version that no file has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OrphanFate {
    /// The version stays, because its file was removed without a replacement.
    Stays,
    /// The version stays as the last good row, because its replacement in the file is rejected.
    IsLastGood,
    /// The version is withdrawn, because its file or its day was replaced.
    IsMissing,
}

fn header<'r>(row: &'r SpooledRecord, name: &str) -> Option<&'r [u8]> {
    RecordHeaders::new(&row.record.headers).last(name)
}

fn file_of(row: &SpooledRecord) -> Option<PathHash> {
    header(row, RecordHeaders::FILE).map(PathHash::of)
}

impl<S: RecordSort> KeyVisitor for VersionMerge<'_, S> {
    type State = KeyTimeline;

    fn record(&mut self, timeline: &mut KeyTimeline, mut row: SpooledRecord) -> Result<(), LoadError> {
        if let Some(slot) = timeline.open.take_if(|slot| slot.time != row.time) {
            self.settle(timeline, slot)?;
        }
        let slot = timeline.open.get_or_insert_with(|| VersionSlot { time: row.time, ..VersionSlot::default() });
        if row.origin == SpooledRecord::OF_LOG {
            slot.logged = Some(row);
            return Ok(());
        }

        let file = &self.files[row.origin as usize];
        if self.has_ledger {
            row.record.add_header(RecordHeaders::FILE, file.name.as_str());
        }
        let is_rejected = row.effect == RowEffect::Nothing;
        if is_rejected {
            slot.rejecting.insert(row.origin);
            // Append the rejected row, so that it becomes a dead letter, unless its file is only read to resolve ties.
            return if self.scope.compares(file) { self.push(&row.record) } else { Ok(()) };
        }
        if file.is_read() && self.scope.times.contains(row.time) {
            self.found.ties.challenge(&mut slot.best, row);
        }
        Ok(())
    }

    fn end(&mut self, _: &[u8], mut timeline: KeyTimeline) -> Result<(), LoadError> {
        if let Some(slot) = timeline.open.take() {
            self.settle(&mut timeline, slot)?;
        }
        self.found.missing += timeline.missing.saturating_sub(timeline.added);

        if timeline.ahead <= self.ahead_max {
            return Ok(());
        }
        let Some(file) = timeline.adds_ahead else { return Ok(()) };
        Err(LoadError::Refused(format!(
            "{}: a key would have {} rows that are dated in the future, and the limit is {}; export the later ones closer to their time",
            path_below(&self.source.origin(), &self.files[file as usize].name),
            timeline.ahead,
            self.ahead_max
        ).into()))
    }
}

impl<'a, S: RecordSort> VersionMerge<'a, S> {
    pub(super) fn new(
        loader: &'a TableLoader,
        scope: &'a LoadScope,
        files: &'a [SurveyedFile],
        ledger: &'a mut TableLedger,
        now: Timestamp,
        changes: S,
    ) -> Self {
        let source = loader.source_plan();
        let table = loader.plan.view(&source.name);
        let row_layout = table.and_then(|view| view.table.as_ref());
        let found = VersionChanges {
            changes,
            report: LoadReport { time: now, ..LoadReport::default() },
            ties: TieBreaker::new(source),
            stored: 0,
            missing: 0,
            unwithdrawn: 0,
            expired_until: None,
        };
        let places = files.iter().map(SurveyedFile::id).zip(0..).collect();
        let has_ledger = loader.has_ledger();
        let ahead_max = match row_layout {
            Some(row_layout) if has_ledger => row_layout.versions_ahead_max(),
            _ => usize::MAX,
        };
        Self { plan: &loader.plan, table, source, scope, files, places, ledger, has_ledger, ahead_max, found }
    }

    /// Determines the version of one key and time, after all records of that slot have been seen.
    fn settle(&mut self, timeline: &mut KeyTimeline, mut slot: VersionSlot) -> Result<(), LoadError> {
        if slot.logged.is_none() && slot.best.is_none() {
            return Ok(());
        }

        self.ledger.versions.newest = self.ledger.versions.newest.max(Some(slot.time));
        let now = self.found.report.time;
        if slot.time > now {
            timeline.count_ahead(&slot);
        }

        // A withdrawal is not a version, so the slot counts as absent from the log from now on.
        let withdrawal = slot.logged.take_if(|logged| header(logged, RecordHeaders::WITHDRAWS).is_some());
        let row = if let Some(withdrawal) = withdrawal {
            if slot.best.is_none() {
                // The version stays withdrawn, but the row that replaces it may need an update.
                return self.withdraw(timeline, &withdrawal);
            }
            // A file has the withdrawn version again.
            self.decide(timeline, slot)?
        } else if !self.scope.times.contains(slot.time) {
            // Outside the scope, the logged version stays as it is.
            slot.logged
        } else if slot.logged.is_none() && self.skips_expired(slot.time) {
            None
        } else {
            self.decide(timeline, slot)?
        };
        if row.is_some() {
            timeline.previous = row;
        }
        Ok(())
    }

    /// Returns whether a new row of this time has expired for every possible read, and can be skipped. If so, raises
    /// `expired_until`, which tells training sets that such rows were not loaded.
    fn skips_expired(&mut self, time: Timestamp) -> bool {
        let earliest_read = self.found.report.time - table_of(self.source).keep;
        let Some(ttl) = self.scope.dated.ttl else { return false };
        let expiry = time + ttl;
        if expiry >= earliest_read {
            return false;
        }
        self.found.expired_until = self.found.expired_until.max(Some(expiry));
        true
    }

    /// Chooses between the logged version and the files. Returns the row that the table has afterwards.
    fn decide(&mut self, timeline: &mut KeyTimeline, slot: VersionSlot) -> Result<Option<SpooledRecord>, LoadError> {
        let VersionSlot { logged, mut best, rejecting, .. } = slot;
        if let Some(logged) = &logged {
            self.found.stored += 1;
            // Whichever row the table has afterwards is counted again below.
            self.uncount(logged);
            // The logged row represents its file in the tie if this load has not read that file.
            if let Some(origin) = self.place_of(logged).filter(|place| !self.files[*place as usize].is_read()) {
                self.found.ties.challenge(&mut best, SpooledRecord { origin, ..logged.clone() });
            }
        }

        let row = match (best, logged) {
            (Some(best), logged) => {
                timeline.added += u64::from(logged.is_none());
                self.put(&best, logged.as_ref())?;
                Some(best)
            }
            (None, Some(orphan)) => self.keep_or_withdraw(timeline, orphan, &rejecting)?,
            (None, None) => None,
        };
        if let Some(row) = &row {
            *self.versions_of(row) += 1;
        }
        Ok(row)
    }

    /// Takes a logged version out of its file's count in the ledger.
    ///
    /// A count that this load has restarted at zero does not include the version. A whole comparison restarts all
    /// counts, and an erasure those of the `recounted` files.
    fn uncount(&mut self, logged: &SpooledRecord) {
        let is_count_reset =
            self.scope.is_whole || file_of(logged).is_some_and(|file| self.scope.recounted.contains(&file));
        if !is_count_reset {
            let count = self.versions_of(logged);
            *count = count.saturating_sub(1);
        }
    }

    /// Appends `row`, unless the log already has the same row from the same file.
    fn put(&mut self, row: &SpooledRecord, logged: Option<&SpooledRecord>) -> Result<(), LoadError> {
        let identical =
            logged.filter(|logged| logged.effect == row.effect && logged.record.payload == row.record.payload);
        match identical {
            Some(logged) if file_of(logged) == file_of(row) => return Ok(()),
            // The row has only moved to another file, which is not reported as a change.
            Some(_) => {}
            None => self.found.report.changed += 1,
        }
        self.push(&row.record)
    }

    /// Returns the orphan if it stays in the table, and `None` if it is withdrawn. A load that `prunes` withdraws every
    /// orphan, whatever its fate.
    fn keep_or_withdraw(
        &mut self,
        timeline: &mut KeyTimeline,
        orphan: SpooledRecord,
        rejecting: &BTreeSet<u32>,
    ) -> Result<Option<SpooledRecord>, LoadError> {
        if !self.has_ledger {
            self.found.unwithdrawn += 1;
            return Ok(Some(orphan));
        }

        let fate = self.fate(&orphan, rejecting);
        if self.scope.prunes || fate == OrphanFate::IsMissing {
            timeline.missing += u64::from(fate == OrphanFate::IsMissing);
            self.found.report.deleted += 1;
            return self.withdraw(timeline, &orphan).map(|()| None);
        }

        self.count_orphan(&orphan, fate);
        Ok(Some(orphan))
    }

    /// Adds an orphan that stays to the ledger's entry for its file.
    fn count_orphan(&mut self, orphan: &SpooledRecord, fate: OrphanFate) {
        let is_compared = self.place_of(orphan).is_some_and(|place| self.scope.compares(&self.files[place as usize]));
        if let Some(file_id) = file_of(orphan)
            && let Some(file) = self.ledger.files.get_mut(&file_id)
        {
            file.last_good += u64::from(fate == OrphanFate::IsLastGood && is_compared);
            file.facts.times.extend(TimeRange::at(orphan.time));
            // A *returned* row was loaded after its key had been erased. A removed file cannot be read again, so its
            // returned rows are counted among its orphans. `ControlIndex(0)` selects all erasures.
            let is_recounted = file.is_gone && self.scope.recounted.contains(&file_id);
            if is_recounted && let Some(table) = self.table {
                let was_erased = self.plan.erasure_rules().erases_entity(table, &orphan.key, ControlIndex(0));
                file.facts.returned_rows += u64::from(was_erased);
            }
        }
    }

    fn fate(&self, orphan: &SpooledRecord, rejecting: &BTreeSet<u32>) -> OrphanFate {
        let known = file_of(orphan).filter(|file| self.ledger.files.contains_key(file));
        match (self.place_of(orphan), known) {
            (Some(place), _) if rejecting.contains(&place) => OrphanFate::IsLastGood,
            // The file is in the ledger, but was removed without a replacement.
            (None, Some(gone)) if !self.scope.replaced.contains(&gone) => OrphanFate::Stays,
            // The file is unknown, and may have been removed long ago.
            (None, None) if !self.ledger.versions.are_all_listed => OrphanFate::Stays,
            _ => OrphanFate::IsMissing,
        }
    }

    /// Replaces the version `logged` by the key's previous row, or else by a deletion. `logged` may itself be a
    /// withdrawal, which is updated if the previous row has changed.
    fn withdraw(&mut self, timeline: &KeyTimeline, logged: &SpooledRecord) -> Result<(), LoadError> {
        let versions = &mut self.ledger.versions;
        versions.newest_withdrawn = versions.newest_withdrawn.max(Some(logged.time));

        // Restore the previous row, unless it has expired by this time or is a deletion.
        let is_unexpired = |row: &&SpooledRecord| self.scope.dated.ttl.is_none_or(|ttl| logged.time - row.time <= ttl);
        let restored = timeline.previous.as_ref().filter(is_unexpired).filter(|row| row.effect != RowEffect::Delete);
        let wanted_effect = restored.map_or(RowEffect::Delete, |row| row.effect);
        let is_done = header(logged, RecordHeaders::WITHDRAWS).is_some() && logged.effect == wanted_effect;
        // Before the scope, the previous row may not have been read.
        if is_done || logged.time < self.scope.times.oldest {
            return Ok(());
        }

        let mut record =
            restored.map_or_else(|| deletion(&logged.key), |row| RawRecord::from(&row.record).without_loader_headers());
        // The header has the withdrawn row's own timestamp, which is the version's time minus `delay`.
        record.add_header(RecordHeaders::WITHDRAWS, (logged.time - self.scope.dated.delay).0.to_string());
        self.push(&record)
    }

    /// The index of the row's file, or `None` if that file is no longer listed.
    fn place_of(&self, row: &SpooledRecord) -> Option<u32> {
        self.places.get(&file_of(row)?).copied()
    }

    /// The ledger's version count for the row's file, or the shared count of unknown files.
    fn versions_of(&mut self, row: &SpooledRecord) -> &mut u64 {
        let file = file_of(row).and_then(|file| self.ledger.files.get_mut(&file));
        file.map_or(&mut self.ledger.versions.unlisted, |file| &mut file.versions)
    }

    fn push(&mut self, record: &TableRecord) -> Result<(), LoadError> {
        // With equal sort keys, the records stay in this order.
        self.found.changes.push(0, &record_bytes(record))
    }
}
