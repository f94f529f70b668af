//! Compares a whole source with the rows of its table, and appends what differs (PROTOCOLS T, comparison).

use std::collections::{BTreeMap, VecDeque};

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::{SourcePosition, TableRecord};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::ByteReader;

use super::ports::{LoadError, LoaderPorts, RecordSort};
use super::spool::{SpooledRecord, record_bytes};
use super::trial::{RowEffect, VersionDecoder};
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader};
use crate::decode::RecordHeaders;
use crate::shard::StoredKey;

/// The order of the changes. Deletions of missing rows come last, so that they can be left out.
const RECORDS: u64 = 0;
const MISSING: u64 = 1;

/// The records of a source, sorted by the hashes of their keys.
pub(super) struct SortedSource<'a, P: LoaderPorts> {
    ports: &'a P,
    pub(super) decoder: VersionDecoder,
    records: P::Sort,
    changes: P::Sort,
}

/// The records of one key that count.
#[derive(Default)]
struct KeyRecords {
    /// The last usable one of each partition.
    usable: BTreeMap<u32, SpooledRecord>,
    /// The last dead letter, unless a usable record follows it.
    dead: Option<SpooledRecord>,
}

/// Walks through source and table in order of key hashes.
struct Merge<'a, P: LoaderPorts> {
    ports: &'a P,
    end: Offset,
    ranges: VecDeque<RangeId>,
    /// The rest of the current range.
    stored: VecDeque<StoredKey>,
    dates_back: bool,
    changes: P::Sort,
    rows: u64,
    missing: u64,
}

impl<'a, P: LoaderPorts> SortedSource<'a, P> {
    pub(super) fn new(ports: &'a P, loader: &TableLoader) -> Result<Self, LoadError> {
        let decoder = VersionDecoder::new(&loader.plan, loader.source);
        Ok(Self { ports, decoder, records: ports.sort()?, changes: ports.sort()? })
    }

    /// The records of a partition must be added in their order.
    pub(super) fn add(&mut self, partition: u32, logged: Timestamp, record: TableRecord) -> Result<(), LoadError> {
        let version = self.decoder.decode(self.ports, &record)?;
        let Some(key) = version.key else { return self.changes.push(RECORDS, &change_bytes(&record, false)) };
        let hash = KeyHash::of(&key);
        self.records.push(hash.0, &SpooledRecord { key, effect: version.effect, partition, logged, record }.to_bytes())
    }
}

impl TableLoader {
    /// `position` is the one after `source`, and `has_lost_records` tells whether retention has deleted some of it.
    pub(super) fn compare<P: LoaderPorts>(
        &mut self,
        SortedSource { ports, records, changes, .. }: SortedSource<'_, P>,
        (position, has_lost_records): (SourcePosition, bool),
        mode: LoadMode,
    ) -> Result<(), LoadError> {
        let cursor = &self.head.cursor;
        let mut merge = Merge {
            ports,
            end: self.head.end,
            ranges: if self.head.end == 0 { VecDeque::new() } else { RangeId::split_evenly(self.ranges).into() },
            stored: VecDeque::new(),
            dates_back: cursor.first_load.is_none() && !cursor.has_deletion,
            changes,
            rows: 0,
            missing: 0,
        };
        merge.run(records)?;
        let Merge { changes, rows, missing, .. } = merge;
        let keeps_missing = has_lost_records && mode != LoadMode::Accept && !enabled(Mutation::T17RetentionDeletes);
        if missing * 2 > rows && !keeps_missing && mode != LoadMode::Accept {
            let source = self.source_plan();
            return Err(LoadError::Refused(format!(
                "{} lacks {missing} of the {rows} rows of the table; correct it, or delete them with `featuregrid tables sync {} --accept`",
                source.origin(),
                source.name
            )));
        }
        let mut writer = SegmentWriter::new(ports, &mut self.head);
        writer.cursor.position = SourcePosition::Unknown;
        changes.finish(|order, mut item| {
            if order == MISSING && keeps_missing {
                return Ok(());
            }
            writer.cursor.has_deletion |= item.split_off_first() == Some(&1);
            writer.push(TableRecord::take(&mut ByteReader(item))?)
        })?;
        writer.cursor.position = position;
        writer.cursor.retained_rows = keeps_missing.then_some(missing);
        writer.finish(true)
    }
}

/// Its first byte tells whether it deletes a row.
fn change_bytes(record: &TableRecord, deletes: bool) -> Vec<u8> {
    [&[u8::from(deletes)][..], &record_bytes(record)].concat()
}

impl<P: LoaderPorts> Merge<'_, P> {
    fn run(&mut self, records: P::Sort) -> Result<(), LoadError> {
        // Several keys only if their hashes collide.
        let mut open: BTreeMap<(KeyHash, Vec<u8>), KeyRecords> = BTreeMap::new();
        records.finish(|hash, item| {
            while let Some(first) = open.first_entry().filter(|first| first.key().0.0 != hash) {
                let (key, records) = first.remove_entry();
                self.take_key(&key, records)?;
            }
            let next = SpooledRecord::from_bytes(item)?;
            let known = open.entry((KeyHash(hash), next.key.clone())).or_default();
            if next.effect == RowEffect::Nothing {
                known.dead = Some(next);
                return Ok(());
            }
            known.dead = None;
            match known.usable.insert(next.partition, next) {
                Some(old) if enabled(Mutation::T8CopiesOldRecords) => {
                    self.changes.push(RECORDS, &change_bytes(&old.record, false))
                }
                _ => Ok(()),
            }
        })?;
        open.into_iter().try_for_each(|(key, records)| self.take_key(&key, records))?;
        self.find(None).map(drop)
    }

    fn take_key(&mut self, key: &(KeyHash, Vec<u8>), KeyRecords { usable, dead }: KeyRecords) -> Result<(), LoadError> {
        let stored = self.find(Some(key))?;
        let last = usable.into_values().max_by_key(|last| last.logged);
        let changed = last.filter(|last| last.effect != stored.map_or(RowEffect::Delete, RowEffect::Put));
        if let Some(SpooledRecord { effect, logged, mut record, .. }) = changed {
            if self.dates_back && stored.is_none() {
                let time = if logged == Timestamp::MAX { Timestamp(0) } else { logged.min(self.ports.now()) };
                record.headers.push((RecordHeaders::FIRST_TIMESTAMP.to_owned(), Some(time.to_string().into_bytes())));
            }
            self.changes.push(RECORDS, &change_bytes(&record, effect == RowEffect::Delete))?;
        }
        dead.map_or(Ok(()), |dead| self.changes.push(RECORDS, &change_bytes(&dead.record, false)))
    }

    /// The checksum of the row of a key. The rows before it are missing in the source; without a key, all are.
    fn find(&mut self, wanted: Option<&(KeyHash, Vec<u8>)>) -> Result<Option<u64>, LoadError> {
        loop {
            let is_due = |row: &mut StoredKey| wanted.is_none_or(|(hash, key)| (row.hash, &row.key) <= (*hash, key));
            while let Some(row) = self.stored.pop_front_if(is_due) {
                self.rows += 1;
                if wanted.is_some_and(|(_, key)| *key == row.key) {
                    return Ok(Some(row.checksum));
                }
                self.missing += 1;
                let headers = vec![(RecordHeaders::ROW_KEY.to_owned(), Some(row.key))];
                self.changes.push(MISSING, &change_bytes(&TableRecord { headers, ..TableRecord::default() }, true))?;
            }
            let is_reached = |range: &mut RangeId| wanted.is_none_or(|(hash, _)| range.prefix <= hash.0);
            let Some(range) = self.ranges.pop_front_if(is_reached) else { return Ok(None) };
            self.stored = self.ports.stored_keys(range, self.end)?.into();
        }
    }
}
