//! Links each record of a source with `row_key` to the version that it replaces, by copying that version into a header.
//! The shards can then subtract the old version from their aggregates (`docs/internals/protocols.md`, section U, rule
//! R2). While a topic is followed, the linker also carries the values that a record takes from that version, for tables
//! too (section T, rule R15).
//!
//! The loader appends the records to the *table log* in *segments*, and the replicas apply that log with some delay. A
//! record without a payload is a deletion.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::{LoadReport, RecordVersion, RejectedKeys, SegmentHead, TableRecord};

use super::TableLoader;
use super::ports::{LoadError, LoaderPorts};
use super::spool::{CarriedValues, ErasureLink, RowEffect, SpooledRecord};
use super::trial::VersionDecoder;
use crate::decode::{RawRecord, RecordHeaders, RowValues};

/// The number of segments by which the loader may be ahead of the replicas before it waits for them.
const SEGMENTS_AHEAD: usize = 2;

/// The last version of each row by canonical key, or `None` if the row was deleted.
type LastVersions = BTreeMap<Vec<u8>, Option<RecordVersion>>;
/// The rows of the replicas by canonical key: encoded versions with `row_key`, and packed results for a table.
type StoredVersions = BTreeMap<Vec<u8>, Vec<u8>>;
type KeyTest = Box<dyn Fn(&[u8]) -> bool>;

/// The linker of one load, which remembers the rows of its newest segments and asks the replicas for all others.
pub(super) struct RowLinker {
    /// The rows of the segment that is being filled.
    open: LastVersions,
    /// The recently written segments, newest first.
    written: VecDeque<WrittenSegment>,
    /// Where the oldest of all these segments begins.
    known_from: Offset,
    plan: Arc<Plan>,
    source: SourceId,
    /// Created when the first record lacks values.
    decoder: Option<VersionDecoder>,
    /// See [`TableLoader::just_erased`].
    is_erased: KeyTest,
    /// Whether compaction may have removed changes that this load would otherwise have read. The rows from before the
    /// load then pass on no values.
    pub(super) may_have_missed_changes: bool,
    /// The final effects of the followed records.
    pub(super) report: LoadReport,
}

struct WrittenSegment {
    end: Offset,
    versions: LastVersions,
}

/// A record on its way into a segment.
pub(super) enum UnlinkedRecord {
    /// From a comparison or an erasure, with all the values that it can get.
    Final(TableRecord),
    Followed(SpooledRecord),
}

impl UnlinkedRecord {
    pub(super) fn bytes(&self) -> usize {
        let (Self::Final(record) | Self::Followed(SpooledRecord { record, .. })) = self;
        record.bytes()
    }

    pub(super) fn into_record(self) -> TableRecord {
        let (Self::Final(record) | Self::Followed(SpooledRecord { record, .. })) = self;
        record
    }

    pub(super) fn record_mut(&mut self) -> &mut TableRecord {
        let (Self::Final(record) | Self::Followed(SpooledRecord { record, .. })) = self;
        record
    }
}

/// The row key of a record, or `None` for a dead letter that changes no row.
fn row_key(record: &TableRecord) -> Option<&[u8]> {
    RecordHeaders::new(&record.headers).last(RecordHeaders::ROW_KEY).filter(|key| !key.is_empty())
}

impl RowLinker {
    /// The number of rows per request, such that their stored records fit into a message between nodes.
    pub(super) const BATCH_RECORDS: usize = 512;

    pub(super) fn new(loader: &TableLoader) -> Self {
        Self {
            open: LastVersions::new(),
            written: VecDeque::new(),
            known_from: loader.head.end,
            plan: Arc::clone(&loader.plan),
            source: loader.source,
            decoder: None,
            is_erased: Box::new(loader.just_erased()),
            may_have_missed_changes: false,
            report: LoadReport::default(),
        }
    }

    /// Links the next records of the open segment. Deletions of rows that do not exist are dropped. `rejected` is
    /// updated with the followed records.
    pub(super) fn link(
        &mut self,
        ports: &impl LoaderPorts,
        records: Vec<UnlinkedRecord>,
        rejected: &mut RejectedKeys,
    ) -> Result<Vec<TableRecord>, LoadError> {
        // Fetch the rows that the remembered segments lack. Such a row last changed before `known_from`, so any replica
        // that has reached this offset has its last version.
        let unknown =
            records.iter().filter_map(|record| self.needed_row(record)).filter(|key| self.known(key).is_none());
        let hashes = Vec::from_iter(BTreeSet::from_iter(unknown.map(KeyHash::of)));
        let rows = if hashes.is_empty() { Vec::new() } else { ports.stored_records(&hashes, self.known_from)? };
        let stored = BTreeMap::from_iter(rows.into_iter().map(|row| (row.key, row.version)));

        let mut linked = Vec::with_capacity(records.len());
        for record in records {
            let record = match record {
                UnlinkedRecord::Final(record) => record,
                UnlinkedRecord::Followed(row) if self.continues_erased_row(&row, &stored)? => continue,
                UnlinkedRecord::Followed(row) => self.complete(ports, row, &stored, rejected)?,
            };
            let Some(key) = row_key(&record).filter(|_| self.has_row_key()).map(<[u8]>::to_vec) else {
                linked.push(record);
                continue;
            };
            let old = self.last_version(&key, &stored)?;
            let deletes_absent_row = old.is_none() && record.payload.is_none();
            if !deletes_absent_row {
                linked.push(self.replace(key, old, record));
            }
        }
        Ok(linked)
    }

    fn has_row_key(&self) -> bool {
        self.plan.sources.has_row_key(self.source)
    }

    /// The key of the row whose last version a record needs.
    fn needed_row<'r>(&self, record: &'r UnlinkedRecord) -> Option<&'r [u8]> {
        match record {
            UnlinkedRecord::Followed(row) if row.carried == CarriedValues::Lacking => Some(&row.key),
            UnlinkedRecord::Followed(SpooledRecord { record, .. }) | UnlinkedRecord::Final(record) => {
                row_key(record).filter(|_| self.has_row_key())
            }
        }
    }

    fn continues_erased_row(&self, row: &SpooledRecord, stored: &StoredVersions) -> Result<bool, LoadError> {
        Ok(row.erasure == ErasureLink::KeyUnavailable && self.last_version(&row.key, stored)?.is_none())
    }

    /// Carries the values that a followed record lacks, and counts its effect.
    fn complete(
        &mut self,
        ports: &impl LoaderPorts,
        mut row: SpooledRecord,
        stored: &StoredVersions,
        rejected: &mut RejectedKeys,
    ) -> Result<TableRecord, LoadError> {
        if row.carried == CarriedValues::Lacking {
            let may_be_outdated =
                rejected.may_contain(&row.key) || (self.may_have_missed_changes && self.known(&row.key).is_none());
            let previous = if may_be_outdated { None } else { self.last_values(ports, &row.key, stored)? };
            row = self.decoder(ports).carry(ports, row.record, previous.as_ref())?;
        }
        row.effect.count_in(&mut self.report);
        if self.plan.sources[self.source].level >= FormatLevel::CARRIED_VALUES && !row.key.is_empty() {
            rejected.note(&row.key, row.effect == RowEffect::Nothing);
        }

        // With `row_key`, `replace` remembers the row.
        if !self.has_row_key() && row.effect != RowEffect::Nothing {
            let version = (row.effect != RowEffect::Delete)
                .then(|| RecordVersion { load_time: None, record: row.record.clone() });
            self.open.insert(row.key, version);
        }
        Ok(row.record)
    }

    fn last_values(
        &mut self,
        ports: &impl LoaderPorts,
        key: &[u8],
        stored: &StoredVersions,
    ) -> Result<Option<RowValues>, LoadError> {
        if !self.has_row_key() && self.known(key).is_none() {
            return Ok(stored.get(key).filter(|_| !(self.is_erased)(key)).cloned().map(RowValues::Results));
        }
        let Some(version) = self.last_version(key, stored)? else { return Ok(None) };
        self.decoder(ports).values_of(ports, &version.record)
    }

    fn last_version(&self, key: &[u8], stored: &StoredVersions) -> Result<Option<RecordVersion>, LoadError> {
        Ok(match self.known(key) {
            Some(known) => known.clone(),
            None => stored.get(key).map(|version| RecordVersion::decode(version)).transpose()?,
        })
    }

    fn decoder(&mut self, ports: &impl LoaderPorts) -> &mut VersionDecoder {
        self.decoder.get_or_insert_with(|| VersionDecoder::new(&self.plan, self.source, ports.now()))
    }

    /// The row's last version in the remembered segments: `None` if they lack the row, and `Some(None)` if it is
    /// deleted.
    fn known(&self, key: &[u8]) -> Option<&Option<RecordVersion>> {
        let mut all = [&self.open].into_iter().chain(self.written.iter().map(|segment| &segment.versions));
        all.find_map(|versions| versions.get(key)).filter(|_| !enabled(Mutation::U2StaleRecord))
    }

    /// Attaches `old` to the record, and remembers the record as the last version of its row.
    fn replace(&mut self, key: Vec<u8>, old: Option<RecordVersion>, mut record: TableRecord) -> TableRecord {
        // `close` sets the load time when the segment is written.
        let new = RecordVersion { load_time: None, record: RawRecord::from(&record).stored_version() };
        if let Some(old) = old {
            let omits_link = enabled(Mutation::U1TrustsRepeat) && old.record == new.record;
            if !omits_link {
                record.add_header(RecordHeaders::REPLACES, old.encode());
            }
        }
        self.open.insert(key, record.payload.is_some().then_some(new));
        record
    }

    /// Notes that the open segment was appended.
    pub(super) fn close(&mut self, head: &SegmentHead) {
        let mut versions = std::mem::take(&mut self.open);
        for version in versions.values_mut().flatten() {
            version.load_time = Some(head.load_time);
        }
        self.written.push_front(WrittenSegment { end: head.end, versions });
        if let Some(oldest) = self.written.remove(SEGMENTS_AHEAD) {
            self.known_from = oldest.end;
        }
    }
}
