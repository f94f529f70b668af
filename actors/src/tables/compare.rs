//! Compares a whole source with the rows of its undated table, and appends the differences to the table log
//! (`docs/internals/protocols.md`, section T, comparison). Both sides are sorted by key hash and merged, and rows are
//! compared by checksum.
//!
//! An *undated* table has no time column, and mirrors the current content of its source. The *table log* is the
//! loader's copy of the source in the object store, from which all nodes build the table. Rejected records are appended
//! too, so that they become dead letters.
//!
//! ```text
//! key   source      table    appended
//! a     value 1     value 1  nothing
//! b     value 2     value 1  the source's record
//! c     no record   value 1  a deletion, because the row is *missing*
//! d     rejected    value 1  the rejected record; the row stays and is *stale*, unless the load prunes
//! ```
//!
//! `RowEffect::Nothing` marks a rejected record, which leaves its row unchanged. `RowEffect::Void` marks a rejected
//! record that still replaces its row, which happens only with `row_key`. A record's `origin` is its partition or file.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::{BTreeMap, VecDeque};

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::{LoadReport, OrphanedRecords, RejectedKeys, SourcePosition, TableRecord};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::ByteReader;

use super::ports::{LoadError, LoaderPorts, RecordSort};
use super::spool::{CarriedValues, ErasureLink, KeyVisitor, RowEffect, SpooledRecord, deletion, record_bytes};
use super::ties::TieBreaker;
use super::topic_changes::OrphanRule;
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader};
use crate::decode::{RecordHeaders, checksum};
use crate::shard::StoredKey;

/// The sort keys that order the changes. Deletions of missing rows come last, so that they can be left out.
const RECORDS: u64 = 0;
const DELETIONS: u64 = 1;
const MISSING: u64 = 2;

/// The time to which a row without a timestamp is dated back.
const EPOCH: Timestamp = Timestamp(0);

#[derive(Clone, Copy, Default)]
pub(super) struct ComparisonRules {
    /// Whether a row is deleted if the source has only rejected records for it.
    pub(super) prunes: bool,
    pub(super) versions: CopiedVersions,
    pub(super) orphans: OrphanRule,
}

/// Which of a key's versions are appended (`docs/internals/protocols.md`, section T, rule R12).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CopiedVersions {
    /// The last version, if it differs from the table.
    #[default]
    Last,
    /// Every version and deletion, dated by its record.
    All,
    /// Like `All`, and the last version again at the time of the load. An interrupted first load may have written a
    /// version with a later timestamp, which compaction has removed since.
    AllAndPresent,
}

/// The differences between a source and its table.
pub(super) struct SourceComparison<S> {
    /// The records to append, under the sort keys above.
    changes: S,
    /// The row counts, judged by the last record of each key. Missing rows are not included.
    pub(super) report: LoadReport,
    /// The number of rows in the table.
    rows: u64,
    /// The number of rows for which the source has no record. A caller that wants these rows to stay, because only the
    /// topic's retention has removed their records, sets this to 0 before `write_comparison`.
    pub(super) missing: u64,
    /// The number of stale rows, which retain their last good value.
    stale_rows: u64,
    /// The time from which the changes are valid, if it differs from the load time.
    pub(super) since: Option<Timestamp>,
    /// The time of the newest change, if every change is dated by its record.
    newest_version: Option<Timestamp>,
    pub(super) orphans: OrphanedRecords,
    /// The keys whose last record in a topic is rejected, not counting the records that are followed afterwards.
    pub(super) rejected_keys: RejectedKeys,
}

/// The source records of one key that can determine its row.
#[derive(Default)]
struct KeyRecords {
    /// The last usable record of each partition, or the best record of all files.
    usable: Vec<SpooledRecord>,
    /// The last rejected record, unless a usable record follows it.
    rejected: Option<SpooledRecord>,
    /// By partition, the time of the last version that was copied.
    version_times: BTreeMap<u32, Timestamp>,
    /// Whether the last record of a topic is rejected, not counting those that are followed afterwards.
    ends_with_rejection: Option<bool>,
}

impl KeyRecords {
    /// Treats the record of the stored row as usable, even if the topic no longer has the version whose values were
    /// carried into it.
    fn accept_loaded(&mut self, stored_checksum: u64) {
        let is_loaded = |row: &SpooledRecord| {
            row.carried == CarriedValues::Lacking && checksum(&(&row.record).into()) == stored_checksum
        };
        self.usable.extend(self.rejected.take_if(|row| is_loaded(row)));
        for row in self.usable.iter_mut().filter(|row| is_loaded(row)) {
            row.effect = RowEffect::Put { checksum: stored_checksum, values: 0 };
        }
    }
}

/// Walks through source and table in order of key hashes.
struct Merge<'a, P: LoaderPorts> {
    ports: &'a P,
    /// Chooses among the rows of files that have the same key. `None` for a topic.
    ties: Option<&'a mut TieBreaker>,
    /// The end of the table log, which a replica must have reached before its rows are compared.
    end: Offset,
    /// The key ranges whose rows have not been fetched yet.
    ranges: VecDeque<RangeId>,
    /// The table's rows in the current range that the merge has not reached yet.
    stored: VecDeque<StoredKey>,
    is_erased: &'a dyn Fn(&[u8]) -> bool,
    /// Whether new rows are dated back, which a first load does so that they also answer reads of the past.
    dates_back: bool,
    rules: ComparisonRules,
    found: SourceComparison<P::Sort>,
}

impl TableLoader {
    /// Whether the next comparison dates its new rows back. After a deletion, a key that is absent from the table may
    /// have had a row before, so it must not be dated back.
    pub(super) fn dates_back(&self) -> bool {
        self.head.cursor.first_load.is_none() && !self.head.cursor.has_deletion
    }

    /// Finds the differences. `source` must be sorted by key, and `ties` is set for files.
    pub(super) fn compare<P: LoaderPorts>(
        &self,
        ports: &P,
        source: P::Sort,
        ties: Option<&mut TieBreaker>,
        rules: ComparisonRules,
    ) -> Result<SourceComparison<P::Sort>, LoadError> {
        let report = LoadReport { time: ports.now(), ..LoadReport::default() };
        let is_erased = self.just_erased();
        let mut merge = Merge {
            ports,
            ties,
            end: self.head.end,
            // With an empty table log, there are no rows to fetch.
            ranges: if self.head.end == 0 { VecDeque::new() } else { RangeId::split_evenly(self.ranges).into() },
            stored: VecDeque::new(),
            is_erased: &is_erased,
            dates_back: self.dates_back(),
            rules,
            found: SourceComparison {
                changes: ports.sort()?,
                report,
                rows: 0,
                missing: 0,
                stale_rows: 0,
                since: None,
                newest_version: None,
                orphans: OrphanedRecords::default(),
                rejected_keys: self.head.cursor.ledger.topic.rejected_keys.without_overflow(),
            },
        };

        merge.visit(source)?;
        // All remaining rows of the table are missing from the source.
        merge.advance_to(None)?;
        Ok(merge.found)
    }

    /// Appends the differences. The caller must then set the source position, and finish the writer.
    pub(super) fn write_comparison<'a, P: LoaderPorts>(
        &'a mut self,
        ports: &'a P,
        SourceComparison { changes, report, rows, missing, stale_rows, since, newest_version, .. }: SourceComparison<
            P::Sort,
        >,
        mode: LoadMode,
    ) -> Result<SegmentWriter<'a, P>, LoadError> {
        self.check_missing(missing, rows, mode)?;
        let mut writer = SegmentWriter::new(ports, self);
        // The writer's linker attaches to each record the row that the record replaces. In an empty table, nothing is
        // replaced, because a comparison changes each row at most once.
        if rows == 0 {
            writer.linker = None;
        }
        // If the load is interrupted between segments, the next one must compare again.
        writer.cursor.position = SourcePosition::Unknown;
        // Later loads continue from the time of the newest row version. `None` stands for the time of this load.
        writer.cursor.ledger.versions.newest = since.or(newest_version.filter(|_| missing == 0));

        changes.finish(|order, item| {
            if order == MISSING && missing == 0 {
                return Ok(());
            }
            writer.cursor.has_deletion |= order != RECORDS;
            let mut record = TableRecord::take(&mut ByteReader(item))?;
            if let Some(time) = since {
                record.add_header(RecordHeaders::FIRST_TIMESTAMP, time.to_string());
            }
            writer.push(record)
        })?;

        writer.cursor.ledger.report = Some(LoadReport { deleted: report.deleted + missing, ..report });
        writer.cursor.ledger.stale_rows = stale_rows;
        Ok(writer)
    }
}

impl<P: LoaderPorts> KeyVisitor for Merge<'_, P> {
    type State = KeyRecords;

    /// Adds the next source record of the current key to `known`.
    fn record(&mut self, known: &mut KeyRecords, next: SpooledRecord) -> Result<(), LoadError> {
        // An empty key means that the record's key could not be read.
        if next.key.is_empty() {
            return self.reject(&next.record);
        }
        if self.ties.is_none() && next.origin != SpooledRecord::FOLLOWED_NEXT {
            known.ends_with_rejection = Some(next.effect == RowEffect::Nothing);
        }
        if next.effect == RowEffect::Nothing {
            known.rejected = Some(next);
            return Ok(());
        }

        let rejected = known.rejected.take();
        let Some(ties) = &mut self.ties else { return self.add_topic_record(known, next) };

        // The source is files, so `usable` has at most one record. `challenge` leaves the winner in `best`.
        let mut best = known.usable.pop();
        ties.challenge(&mut best, next);
        known.usable.extend(best);
        // Unlike an old record of a topic, a rejected row of a file is still part of the source. So report the row,
        // although a usable one follows.
        if let Some(rejected) = rejected {
            self.reject(&rejected.record)?;
        }
        Ok(())
    }

    /// Compares a key with its stored row, after the key's last source record.
    fn end(&mut self, key: &[u8], mut records: KeyRecords) -> Result<(), LoadError> {
        if key.is_empty() {
            return Ok(());
        }

        let stored_checksum = self.advance_to(Some(key))?;
        if let Some(checksum) = stored_checksum {
            records.accept_loaded(checksum);
        }
        let KeyRecords { mut usable, rejected, mut version_times, ends_with_rejection } = records;
        if let Some(is_rejected) = ends_with_rejection {
            self.found.rejected_keys.note(key, is_rejected);
        }

        let has_rejection = rejected.is_some() || usable.iter().any(|row| row.effect == RowEffect::Void);
        self.found.report.loaded += u64::from(!has_rejection);
        // After the comparison, the loader resumes reading the topic at its saved position. `FOLLOWED_NEXT` marks a
        // record that will be copied then, so its key needs no change now.
        if usable.iter().any(|row| row.origin == SpooledRecord::FOLLOWED_NEXT) {
            return Ok(());
        }

        // The newest usable record determines the row.
        usable.sort_by_key(|row| (row.time, row.origin));
        match usable.pop() {
            Some(newest) if self.rules.versions != CopiedVersions::Last => {
                for older in usable {
                    self.copy_version(older, &mut version_times)?;
                }
                self.copy_last_version(newest, &version_times)?;
            }
            Some(newest) if newest.was_read && stored_checksum.is_none() && newest.effect != RowEffect::Delete => {
                self.handle_orphan(newest)?;
            }
            Some(newest) if newest.effect == RowEffect::Void => self.reject(&newest.record)?,
            // The checksum does not cover carried values, which the stored row may lack. So an equal record is appended
            // too, but does not count as a change.
            Some(newest) if newest.carried == CarriedValues::Complete && newest.effect != RowEffect::Delete => {
                if newest.effect.checksum() == stored_checksum {
                    self.push(RECORDS, &newest.record)?;
                } else {
                    self.put(newest, stored_checksum.is_none())?;
                }
            }
            // Unchanged: the checksums are equal, or both are `None` because an absent row is deleted.
            Some(newest) if newest.effect.checksum() == stored_checksum => {}
            Some(newest) if newest.effect == RowEffect::Delete => self.delete(&newest.record)?,
            Some(newest) => self.put(newest, stored_checksum.is_none())?,
            // The source has only rejected records for the key, so a stored row is either pruned or stale.
            None if stored_checksum.is_some() && self.rules.prunes => self.delete(&deletion(key))?,
            None => self.found.stale_rows += u64::from(stored_checksum.is_some()),
        }
        if let Some(rejected) = rejected {
            self.reject(&rejected.record)?;
        }
        Ok(())
    }
}

impl<P: LoaderPorts> Merge<'_, P> {
    /// Adds a usable record of a topic to `known`, in place of the previous record from the same partition.
    fn add_topic_record(&mut self, known: &mut KeyRecords, next: SpooledRecord) -> Result<(), LoadError> {
        let old = known.usable.extract_if(.., |old| old.origin == next.origin).next();
        known.usable.push(next);
        match old {
            Some(old) if self.rules.versions != CopiedVersions::Last => {
                self.copy_version(old, &mut known.version_times)
            }
            Some(old) if enabled(Mutation::T8CopiesOldRecords) => self.push(RECORDS, &old.record),
            _ => Ok(()),
        }
    }

    /// Appends a replaced version. Within a partition, the times of a key's versions never decrease.
    fn copy_version(&mut self, row: SpooledRecord, times: &mut BTreeMap<u32, Timestamp>) -> Result<(), LoadError> {
        let time = times.entry(row.origin).or_insert(Timestamp::MIN);
        *time = self.backdated(row.time).max(*time);
        self.push_dated(row.record, *time)
    }

    /// Appends the version that determines the row, dated no earlier than any of the key's other versions.
    fn copy_last_version(&mut self, row: SpooledRecord, times: &BTreeMap<u32, Timestamp>) -> Result<(), LoadError> {
        let time = times.values().copied().fold(self.backdated(row.time), Timestamp::max);
        self.found.report.changed += u64::from(row.effect != RowEffect::Delete);
        if self.rules.versions == CopiedVersions::AllAndPresent {
            self.push_dated(row.record.clone(), time)?;
            return self.push(RECORDS, &row.record);
        }
        self.found.newest_version = self.found.newest_version.max(Some(time));
        self.push_dated(row.record, time)
    }

    fn handle_orphan(&mut self, row: SpooledRecord) -> Result<(), LoadError> {
        // The version that named the row's owner is gone from the topic, and an erasure may have deleted the row.
        if row.erasure == ErasureLink::KeyUnavailable && row.carried == CarriedValues::Lacking {
            return Ok(());
        }

        match self.rules.orphans {
            OrphanRule::Skip => {
                self.found.orphans.skipped += 1;
                return Ok(());
            }
            OrphanRule::LoadAndCount => self.found.orphans.loaded += 1,
            OrphanRule::Load => {}
        }
        if row.effect == RowEffect::Void {
            self.reject(&row.record)
        } else {
            self.put(row, /* is_new */ true)
        }
    }

    fn put(&mut self, SpooledRecord { time, record, .. }: SpooledRecord, is_new: bool) -> Result<(), LoadError> {
        self.found.report.changed += 1;
        if self.dates_back && is_new {
            self.push_dated(record, self.backdated(time))
        } else {
            self.push(RECORDS, &record)
        }
    }

    /// The time to which a first load dates a record with this timestamp.
    fn backdated(&self, timestamp: Timestamp) -> Timestamp {
        match timestamp {
            // No timestamp: `MIN` for the row of a file, and `MAX` for a topic record that lacks one.
            Timestamp::MIN | Timestamp::MAX => EPOCH,
            logged => logged.min(self.found.report.time),
        }
    }

    fn push_dated(&mut self, mut record: TableRecord, time: Timestamp) -> Result<(), LoadError> {
        record.add_header(RecordHeaders::FIRST_TIMESTAMP, time.to_string());
        self.push(RECORDS, &record)
    }

    fn delete(&mut self, record: &TableRecord) -> Result<(), LoadError> {
        self.found.report.deleted += 1;
        self.push(DELETIONS, record)
    }

    fn reject(&mut self, record: &TableRecord) -> Result<(), LoadError> {
        self.found.report.rejected += 1;
        self.push(RECORDS, record)
    }

    fn push(&mut self, order: u64, record: &TableRecord) -> Result<(), LoadError> {
        self.found.changes.push(order, &record_bytes(record))
    }

    /// Advances through the table to `key`, and returns the checksum of its row. The rows that are passed on the way
    /// are recorded as missing from the source. Without a key, all remaining rows are.
    fn advance_to(&mut self, key: Option<&[u8]>) -> Result<Option<u64>, LoadError> {
        let wanted = key.map(|key| (KeyHash::of(key), key));
        loop {
            let is_up_to_key = |row: &mut StoredKey| wanted.is_none_or(|wanted| (row.hash, &row.key[..]) <= wanted);
            while let Some(row) = self.stored.pop_front_if(is_up_to_key) {
                self.found.rows += 1;
                if key == Some(&row.key) {
                    return Ok(Some(row.checksum));
                }
                self.found.missing += 1;
                self.push(MISSING, &deletion(&row.key))?;
            }

            // Fetch the rows of the next range, unless that range begins after the key.
            let is_reached = |range: &mut RangeId| wanted.is_none_or(|(hash, _)| range.prefix <= hash.0);
            let Some(range) = self.ranges.pop_front_if(is_reached) else { return Ok(None) };
            self.stored = self.ports.stored_keys(range, self.end)?.into();
            self.stored.retain(|row| !(self.is_erased)(&row.key));
        }
    }
}
