//! Links each record of a source with `row_key` to the version that it replaces, by copying that version into a header.
//! The shards can then subtract the old version from their aggregates (`docs/internals/protocols.md`, section U, rule
//! R2).
//!
//! The loader appends the records to the *table log* in *segments*, and the replicas apply that log with some delay. A
//! record without a payload is a deletion.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::table_log::{RecordVersion, SegmentHead, TableRecord};

use super::ports::{LoadError, LoaderPorts};
use crate::decode::{RawRecord, RecordHeaders};

/// The number of segments by which the loader may be ahead of the replicas before it waits for them.
const SEGMENTS_AHEAD: usize = 2;

/// The last version of each row by canonical key, or `None` if the row was deleted.
type LastVersions = BTreeMap<Vec<u8>, Option<RecordVersion>>;

/// The linker of one load, which remembers the rows of its newest segments and asks the replicas for all others.
pub(super) struct RowLinker {
    /// The rows of the segment that is being filled.
    open: LastVersions,
    /// The recently written segments, newest first.
    written: VecDeque<WrittenSegment>,
    /// Where the oldest of all these segments begins.
    known_from: Offset,
}

struct WrittenSegment {
    end: Offset,
    versions: LastVersions,
}

/// The row key of a record, or `None` for a dead letter that changes no row.
fn row_key(record: &TableRecord) -> Option<&[u8]> {
    RecordHeaders::new(&record.headers).last(RecordHeaders::ROW_KEY).filter(|key| !key.is_empty())
}

impl RowLinker {
    /// The number of rows per request, such that their stored records fit into a message between nodes.
    pub(super) const BATCH_RECORDS: usize = 512;

    /// `end` is the end offset of the table log.
    pub(super) fn new(end: Offset) -> Self {
        Self { open: LastVersions::new(), written: VecDeque::new(), known_from: end }
    }

    /// Links the next records of the open segment. Deletions of rows that do not exist are dropped.
    pub(super) fn link(
        &mut self,
        ports: &impl LoaderPorts,
        records: Vec<TableRecord>,
    ) -> Result<Vec<TableRecord>, LoadError> {
        // Fetch the rows that the remembered segments lack. Such a row last changed before `known_from`, so any replica
        // that has reached this offset has its last version.
        let unknown = records.iter().filter_map(row_key).filter(|key| self.known(key).is_none());
        let hashes = Vec::from_iter(BTreeSet::from_iter(unknown.map(KeyHash::of)));
        let rows = if hashes.is_empty() { Vec::new() } else { ports.stored_records(&hashes, self.known_from)? };
        let stored = BTreeMap::from_iter(rows.into_iter().map(|row| (row.key, row.version)));

        let mut linked = Vec::with_capacity(records.len());
        for record in records {
            let Some(key) = row_key(&record).map(<[u8]>::to_vec) else {
                linked.push(record);
                continue;
            };
            let old = match self.known(&key) {
                Some(known) => known.clone(),
                None => stored.get(&key).map(|version| RecordVersion::decode(version)).transpose()?,
            };
            let deletes_absent_row = old.is_none() && record.payload.is_none();
            if !deletes_absent_row {
                linked.push(self.replace(key, old, record));
            }
        }
        Ok(linked)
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
        let new = RecordVersion { load_time: None, record: RawRecord::from(&record).without_loader_headers() };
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
