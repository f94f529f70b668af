//! The stored format of a *table log* (`docs/internals/protocols.md`, section T, rule R1). A *loader* copies the rows
//! of a table from a topic or from files into this log in the object store.
//!
//! The log is a chain of *segments*. Each begins with a *head*, which has the segment's offsets and the loader's state
//! after its records:
//!
//! ```text
//! segment   length of the head, head as `codec` encodes it, records compressed with zstd
//! record    key, payload, number of headers, then the name and the value of each
//! ```
//!
//! Numbers are varints. Optional bytes are preceded by their length plus one, and a 0 means that they are absent.
//!
//! A *derived log* uses the same segments, for the events of a parent source together with looked-up values. Each of
//! its records is preceded by its *place* in the parent's log: its offset, its log timestamp, and whether it bypasses
//! the lateness check (`admit`).

mod ledger;
mod rejected_keys;
mod topic_ledger;
mod version;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::ledger::{
    FileFacts, LoadReport, LoadedFile, LoggedVersions, PathHash, PreparedErasure, StagedLoad, TableLedger,
};
pub use self::rejected_keys::RejectedKeys;
pub use self::topic_ledger::{AwaitedSnapshot, KeyChanges, OrphanedRecords, TopicLedger};
pub use self::version::RecordVersion;
use crate::codec::{self, CodecError, StoredRecord};
use crate::derived::{DerivedCursor, RecordPlace};
use crate::format_level::FormatLevel;
use crate::ids::{Offset, TopicId};
use crate::plan::KnownVersions;
use crate::position::RecordFingerprint;
use crate::time::{Span, Timestamp};
use crate::varint::{ByteReader, CorruptState, put, put_signed};

/// A record of the source as it was found, with the headers that the loader has added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableRecord {
    pub key: Option<Vec<u8>>,
    /// `None` deletes the row.
    pub payload: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// How far the source has been copied into the table log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourcePosition {
    /// There is no position, so the loader must compare the whole source with the table.
    #[default]
    Unknown,
    Topic {
        id: TopicId,
        /// The next offset, by partition number.
        next: BTreeMap<u32, Offset>,
        /// The last records before these offsets.
        last: BTreeMap<u32, RecordFingerprint>,
        /// When these offsets, or lower ones, were the end of the topic.
        at_end: Timestamp,
    },
    /// A hash of the name and the version of each file that is loaded.
    Files(BTreeSet<u64>),
    /// The cursor of a derived log. The end offset of that log is also the position in the parent.
    Parent(DerivedCursor),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstLoad {
    /// The offset after the first load.
    pub end: Offset,
    pub time: Timestamp,
}

/// All that a loader needs to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoaderCursor {
    pub position: SourcePosition,
    /// A hash of the definitions under which the position holds.
    pub rules: u64,
    /// `None` until the first load has ended.
    pub first_load: Option<FirstLoad>,
    /// Whether the log has a deletion. Until then, the first load backdates its rows, so that they also answer reads of
    /// the past.
    pub has_deletion: bool,
    /// In a *dated* table, whose rows have timestamps of their own, some rows have already expired when the loader
    /// finds them. This is their latest expiry time.
    pub expired_until: Option<Timestamp>,
    /// The number of rows that the table retained although the topic lacks them. Set if the last comparison found that
    /// retention had removed records.
    pub retained_rows: Option<u64>,
    /// How long after their newest timestamp the last files of a dated table were loaded.
    pub arrival_delay: Option<Span>,
    /// What the loader remembers about its loads and source files. From format level 4 on, `HeadWithLedger` stores this
    /// field. Below that, the ledger exists only on the loader's node.
    #[serde(skip)]
    pub ledger: TableLedger,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentHead {
    /// The offset of the first record, and the name of the segment.
    pub first: Offset,
    /// The first offset, and thus the name, of the next segment. In a table log, the offset before `end` has no record,
    /// so that even an empty segment has a unique name.
    pub end: Offset,
    /// When the segment was loaded; strictly later than the previous segment.
    pub load_time: Timestamp,
    pub cursor: LoaderCursor,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSegment {
    pub head: SegmentHead,
    pub records: Vec<TableRecord>,
    /// In a derived log, one for each record. Empty in a table log.
    pub places: Vec<RecordPlace>,
}

/// The head with the checksum of the compressed records.
#[derive(Serialize, Deserialize)]
struct SealedHead(SegmentHead, u32);

impl StoredRecord for SealedHead {
    const KIND: u16 = 24;
    const VERSION: u16 = 1;
    const NAME: &'static str = "segment of a table log";
}

#[derive(Serialize, Deserialize)]
struct HeadWithLedger(SealedHead, TableLedger);

impl StoredRecord for HeadWithLedger {
    const KIND: u16 = 61;
    const VERSION: u16 = 1;
    const NAME: &'static str = SealedHead::NAME;
}

#[derive(Serialize, Deserialize)]
struct HeadWithTopic(HeadWithLedger, TopicLedger);

impl StoredRecord for HeadWithTopic {
    const KIND: u16 = 90;
    const VERSION: u16 = 1;
    const NAME: &'static str = SealedHead::NAME;
}

impl LoaderCursor {
    /// For a table that is loaded from a topic; `None` until its first load has ended.
    #[must_use]
    pub fn known_versions(&self) -> Option<KnownVersions> {
        let first_load = self.first_load?.time;
        let topic = &self.ledger.topic;
        Some(KnownVersions { from: topic.versions_from.unwrap_or(first_load), first_load, gaps: topic.unfollowed })
    }
}

impl TableRecord {
    pub fn add_header(&mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) {
        self.headers.push((name.into(), Some(value.into())));
    }

    /// Roughly its size in a segment.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len) + 1;
        let headers = self.headers.iter().map(|(name, value)| name.len() + length(value));
        length(&self.key) + length(&self.payload) + headers.sum::<usize>()
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.key.as_deref(), out);
        put_bytes(self.payload.as_deref(), out);
        put(out, self.headers.len() as u128);
        for (name, value) in &self.headers {
            put_bytes(Some(name.as_bytes()), out);
            put_bytes(value.as_deref(), out);
        }
    }

    /// # Errors
    /// The bytes are not an output of [`Self::put`].
    pub fn take(input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        let mut record = Self { key: take_bytes(input)?, payload: take_bytes(input)?, headers: Vec::new() };
        for _ in 0..input.count()? {
            let name = take_bytes(input)?.and_then(|name| String::from_utf8(name).ok());
            record.headers.push((name.ok_or(CorruptState("a header has no name"))?, take_bytes(input)?));
        }
        Ok(record)
    }
}

fn put_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    put(out, bytes.map_or(0, |bytes| bytes.len() as u128 + 1));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn take_bytes(input: &mut ByteReader<'_>) -> Result<Option<Vec<u8>>, CorruptState> {
    match input.small::<usize>()? {
        0 => Ok(None),
        length_plus_one => Ok(Some(input.take(length_plus_one - 1)?.to_vec())),
    }
}

fn take_head(input: &mut ByteReader<'_>) -> Result<SealedHead, CodecError> {
    let bytes = take_bytes(input).ok().flatten().ok_or(CodecError::Foreign(SealedHead::NAME))?;
    let with_ledgers = match codec::decode(&bytes) {
        Err(CodecError::Kind { .. }) => codec::decode(&bytes).map(|head| HeadWithTopic(head, TopicLedger::default())),
        newest_form => newest_form,
    };
    match with_ledgers {
        Ok(HeadWithTopic(HeadWithLedger(mut sealed, ledger), topic)) => {
            sealed.0.cursor.ledger = TableLedger { topic, ..ledger };
            Ok(sealed)
        }
        // A segment from before format level 4 has no ledger.
        Err(CodecError::Kind { .. }) => codec::decode(&bytes),
        Err(error) => Err(error),
    }
}

impl SegmentHead {
    /// A prefix of this size contains the head of a segment, unless the table has thousands of files.
    pub const USUAL_BYTES: u64 = 256 << 10;

    /// The cursor of a derived log; `None` for a table log.
    #[must_use]
    pub fn derived(&self) -> Option<&DerivedCursor> {
        if let SourcePosition::Parent(cursor) = &self.cursor.position { Some(cursor) } else { None }
    }

    /// Whether the head is longer than these first bytes of its segment.
    #[must_use]
    pub fn exceeds(start: &[u8]) -> bool {
        take_bytes(&mut ByteReader(start)).is_err()
    }

    /// # Errors
    /// The object is damaged, or of a newer release.
    pub fn decode(start: &[u8]) -> Result<Self, CodecError> {
        take_head(&mut ByteReader(start)).map(|SealedHead(head, _)| head)
    }
}

impl TableSegment {
    /// # Errors
    /// The head is too large, or memory for the compression runs out.
    pub fn encode(&self, level: FormatLevel) -> Result<Vec<u8>, CodecError> {
        let mut records = Vec::new();
        for (at, record) in self.records.iter().enumerate() {
            if let Some(place) = self.places.get(at) {
                put(&mut records, place.offset.into());
                put_signed(&mut records, place.log_timestamp.0.into());
                records.push(place.admit.into());
            }
            record.put(&mut records);
        }
        let records = zstd::bulk::compress(&records, 1).map_err(|_| CodecError::Body(SealedHead::NAME))?;

        let sealed = SealedHead(self.head.clone(), crc32c::crc32c(&records));
        let ledger = &self.head.cursor.ledger;
        let head = if level >= FormatLevel::TOPIC_LEDGERS && ledger.topic != TopicLedger::default() {
            codec::encode(&HeadWithTopic(HeadWithLedger(sealed, ledger.clone()), ledger.topic.clone()))?
        } else if level >= FormatLevel::TABLE_LEDGERS {
            codec::encode(&HeadWithLedger(sealed, ledger.clone()))?
        } else {
            codec::encode(&sealed)?
        };

        let mut out = Vec::new();
        put_bytes(Some(&head), &mut out);
        out.extend(records);
        Ok(out)
    }

    /// # Errors
    /// The object is damaged, or of a newer release.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = ByteReader(bytes);
        let SealedHead(head, checksum) = take_head(&mut input)?;
        if crc32c::crc32c(input.0) != checksum {
            return Err(CodecError::Damaged(SealedHead::NAME));
        }

        let unreadable = CodecError::Body(SealedHead::NAME);
        let plain = zstd::decode_all(input.0).map_err(|_| unreadable.clone())?;
        Self::take(head, ByteReader(&plain)).map_err(|_| unreadable)
    }

    fn take(head: SegmentHead, mut input: ByteReader<'_>) -> Result<Self, CorruptState> {
        let is_derived = head.derived().is_some();
        let mut segment = Self { head, ..Self::default() };
        while !input.0.is_empty() {
            if is_derived {
                segment.places.push(RecordPlace {
                    offset: input.small()?,
                    log_timestamp: Timestamp(input.word()?),
                    admit: input.take(1)? != [0],
                });
            }
            segment.records.push(TableRecord::take(&mut input)?);
        }

        // A table log has a record at each offset but the last. The offsets of a derived log may have gaps.
        let offset_count = segment.head.end.saturating_sub(segment.head.first);
        let is_whole = is_derived || segment.records.len() as Offset == offset_count.saturating_sub(1);
        is_whole.then_some(segment).ok_or(CorruptState("a segment's record count does not match its header"))
    }

    /// The records from an offset on.
    pub fn records_from(&self, offset: Offset) -> impl Iterator<Item = (RecordPlace, &TableRecord)> {
        let SegmentHead { first, load_time, .. } = self.head;
        let skipped = match self.head.derived() {
            Some(_) => self.places.partition_point(|place| place.offset < offset),
            None => offset.saturating_sub(first) as usize,
        };
        self.records.iter().enumerate().skip(skipped).map(move |(at, record)| {
            let of_table = RecordPlace { offset: first + at as Offset, log_timestamp: load_time, admit: false };
            (self.places.get(at).copied().unwrap_or(of_table), record)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment() -> TableSegment {
        let row = TableRecord {
            key: Some(b"u1".to_vec()),
            payload: Some(Vec::new()),
            headers: vec![("a".to_owned(), None), ("b".to_owned(), Some(vec![0]))],
        };
        let cursor = LoaderCursor {
            position: SourcePosition::Topic {
                id: TopicId([7; 16]),
                next: [(2, 9)].into(),
                last: BTreeMap::new(),
                at_end: Timestamp(5),
            },
            rules: 3,
            first_load: Some(FirstLoad { end: 4, time: Timestamp(6) }),
            has_deletion: true,
            expired_until: Some(Timestamp(1)),
            retained_rows: Some(2),
            arrival_delay: Some(Span(3)),
            ledger: TableLedger { stale_rows: 4, ..TableLedger::default() },
        };
        let head = SegmentHead { first: 10, end: 13, load_time: Timestamp(8), cursor };
        TableSegment { head, records: vec![row, TableRecord::default()], places: Vec::new() }
    }

    #[test]
    fn segment_keeps_empty_and_absent_bytes_apart_and_shows_all_damage() {
        let bytes = segment().encode(FormatLevel::FOUR).unwrap();
        assert_eq!(TableSegment::decode(&bytes).unwrap(), segment());
        for at in 0..bytes.len() {
            assert!(TableSegment::decode(&bytes[..at]).is_err(), "cut at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            assert!(TableSegment::decode(&changed).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn segment_of_level_three_has_no_ledger() {
        let mut segment = segment();
        let bytes = segment.encode(FormatLevel::THREE).unwrap();
        segment.head.cursor.ledger = TableLedger::default();
        assert_eq!(TableSegment::decode(&bytes).unwrap(), segment);
        assert!(SegmentHead::exceeds(&bytes[..20]) && !SegmentHead::exceeds(&bytes));
    }

    #[test]
    fn topic_ledger_is_stored_only_at_level_five() {
        let mut with_topic = segment();
        with_topic.head.cursor.ledger.topic.id = Some(TopicId([7; 16]));
        assert_eq!(with_topic.encode(FormatLevel::FOUR), segment().encode(FormatLevel::FOUR));
        assert_eq!(TableSegment::decode(&with_topic.encode(FormatLevel::FIVE).unwrap()).unwrap(), with_topic);
    }

    #[test]
    fn stored_layout_stays() {
        let mut records = Vec::new();
        segment().records.iter().for_each(|record| record.put(&mut records));
        assert_eq!(records, b"\x03u1\x01\x02\x02a\0\x02b\x02\0\0\0\0");
        let head = codec::encode_body(&segment().head, "").unwrap();
        assert_eq!(
            head,
            [&[10, 13, 16, 1][..], &[7; 16], &[1, 2, 9, 0, 10, 3, 1, 4, 12, 1, 1, 2, 1, 2, 1, 6]].concat()
        );
    }
}
