//! Encodes the records of a table for sorting on disk, and reads them back key by key.
//!
//! A table's *loader* copies a source (files or a topic) to the *table log*. To find the rows that have changed, the
//! loader sorts the records of both by key. A *dead letter* is a record that cannot be used.

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::table_log::{LoadReport, TableRecord};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::ports::{LoadError, RecordSort};
use crate::decode::RecordHeaders;

/// An upper bound on the size of an encoded record, apart from its content and its key.
const OVERHEAD_BYTES: usize = 64;

/// What a record does to its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowEffect {
    Put {
        /// The checksum of the record.
        checksum: u64,
        /// A hash of the row's decoded values alone, which is the same in all file formats.
        values: u64,
    },
    Delete,
    /// The record is a dead letter, and leaves the row unchanged.
    Nothing,
    /// The record is a dead letter, but still replaces its row, in a source with `row_key`.
    Void,
}

impl RowEffect {
    pub(super) fn checksum(self) -> Option<u64> {
        if let Self::Put { checksum, .. } = self { Some(checksum) } else { None }
    }

    pub(super) fn count_in(self, report: &mut LoadReport) {
        match self {
            Self::Put { .. } => report.changed += 1,
            Self::Delete => report.deleted += 1,
            Self::Nothing | Self::Void => report.rejected += 1,
        }
    }

    pub(super) fn values(self) -> Option<u64> {
        if let Self::Put { values, .. } = self { Some(values) } else { None }
    }
}

/// Whether a record takes values from the previous version of its row, because Debezium has left them out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CarriedValues {
    NotNeeded,
    /// Some values are not carried yet, or were not found.
    Lacking,
    Complete,
}

/// How a record of a source with `row_key` relates to erasures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErasureLink {
    Unaffected,
    /// The record is the deletion that replaces an erased one.
    Erased,
    /// The record precedes an erasure, and Debezium has left out the column that tells whose row it is. So the record
    /// is erased if the row's previous version was.
    KeyUnavailable,
}

#[derive(Clone, Debug)]
pub(super) struct SpooledRecord {
    /// Canonical key bytes. Only those of a dead letter may be empty.
    pub(super) key: Vec<u8>,
    pub(super) effect: RowEffect,
    pub(super) carried: CarriedValues,
    pub(super) erasure: ErasureLink,
    /// Where the record comes from: a partition number, a file index, `OF_LOG` or `FOLLOWED_NEXT`.
    pub(super) origin: u32,
    /// When the row comes into force, in a table with a time column; or the record's timestamp in a topic. Otherwise
    /// [`Timestamp::MIN`].
    pub(super) time: Timestamp,
    /// Whether an earlier load has read this record of a topic.
    pub(super) was_read: bool,
    pub(super) record: TableRecord,
}

impl From<CorruptState> for LoadError {
    fn from(CorruptState(why): CorruptState) -> Self {
        Self::Waiting(format!("a temporary file is damaged ({why}); check the disk of TMPDIR"))
    }
}

/// The record that deletes the row of a canonical key.
pub(super) fn deletion(key: &[u8]) -> TableRecord {
    let mut record = TableRecord::default();
    record.add_header(RecordHeaders::ROW_KEY, key);
    record
}

pub(super) fn record_bytes(record: &TableRecord) -> Vec<u8> {
    let mut out = Vec::with_capacity(record.bytes() + OVERHEAD_BYTES);
    record.put(&mut out);
    out
}

impl SpooledRecord {
    /// The origin of a record that the table log has already.
    pub(super) const OF_LOG: u32 = u32::MAX;

    /// The origin of a topic record that lies beyond the loader's saved position. The loader first compares the whole
    /// topic with the table, and then follows the topic from that position. The second step will copy this record, so
    /// the comparison skips its key.
    pub(super) const FOLLOWED_NEXT: u32 = u32::MAX - 1;

    pub(super) fn key_order(&self) -> u64 {
        KeyHash::of(&self.key).0
    }

    /// The time as an unsigned sort key with the same order.
    pub(super) fn time_order(&self) -> u64 {
        self.time.0.abs_diff(i64::MIN)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.key.len() + self.record.bytes() + OVERHEAD_BYTES);
        put(&mut out, self.key.len() as u128);
        out.extend_from_slice(&self.key);
        out.push(self.carried as u8);
        out.push(self.erasure as u8);
        match self.effect {
            RowEffect::Nothing => out.push(0),
            RowEffect::Delete => out.push(1),
            RowEffect::Void => out.push(3),
            RowEffect::Put { checksum, values } => {
                out.push(2);
                out.extend_from_slice([checksum, values].map(u64::to_le_bytes).as_flattened());
            }
        }
        put(&mut out, self.origin.into());
        put_signed(&mut out, self.time.0.into());
        out.push(self.was_read.into());
        self.record.put(&mut out);
        out
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, CorruptState> {
        let input = &mut ByteReader(bytes);
        let key = take_key(input)?.to_vec();
        let carried = match input.array()? {
            [0] => CarriedValues::NotNeeded,
            [1] => CarriedValues::Lacking,
            _ => CarriedValues::Complete,
        };
        let erasure = match input.array()? {
            [0] => ErasureLink::Unaffected,
            [1] => ErasureLink::Erased,
            _ => ErasureLink::KeyUnavailable,
        };
        let effect = match input.array()? {
            [0] => RowEffect::Nothing,
            [1] => RowEffect::Delete,
            [3] => RowEffect::Void,
            _ => RowEffect::Put {
                checksum: u64::from_le_bytes(input.array()?),
                values: u64::from_le_bytes(input.array()?),
            },
        };
        Ok(Self {
            key,
            carried,
            erasure,
            effect,
            origin: input.small()?,
            time: Timestamp(input.word()?),
            was_read: input.array()? != [0],
            record: TableRecord::take(input)?,
        })
    }
}

fn take_key<'b>(input: &mut ByteReader<'b>) -> Result<&'b [u8], CorruptState> {
    let length = input.count()?;
    input.take(length)
}

/// Re-sorts records from time order into key order. The sort is stable, so the versions of each key stay in time order,
/// and need not fit into memory.
pub(super) fn sort_by_key<S: RecordSort>(by_time: S, mut by_key: S) -> Result<S, LoadError> {
    by_time.finish(|_, item| by_key.push(KeyHash::of(take_key(&mut ByteReader(item))?).0, item))?;
    Ok(by_key)
}

/// Visits sorted records, key by key.
pub(super) trait KeyVisitor {
    /// The visitor's state for one key.
    type State: Default;

    fn record(&mut self, state: &mut Self::State, record: SpooledRecord) -> Result<(), LoadError>;

    /// Called after the last record of a key. Keys end in the order of their hashes, and then of their bytes.
    fn end(&mut self, key: &[u8], state: Self::State) -> Result<(), LoadError>;

    fn visit(&mut self, by_key: impl RecordSort) -> Result<(), LoadError> {
        // The keys with the current hash. There are several only if hashes collide.
        let mut open: Vec<(Vec<u8>, Self::State)> = Vec::new();
        let mut current = 0;
        by_key.finish(|hash, item| {
            if hash != current {
                current = hash;
                for (key, state) in open.drain(..) {
                    self.end(&key, state)?;
                }
            }

            let record = SpooledRecord::from_bytes(item)?;
            let at = match open.binary_search_by(|(key, _)| key.cmp(&record.key)) {
                Ok(at) => at,
                Err(at) => {
                    open.insert(at, (record.key.clone(), Self::State::default()));
                    at
                }
            };
            self.record(&mut open[at].1, record)
        })?;

        open.into_iter().try_for_each(|(key, state)| self.end(&key, state))
    }
}
