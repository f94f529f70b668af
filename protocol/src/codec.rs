//! Encoding of small stored records: manifests, leases, control entries and local tables.
//!
//! Layout: magic `FGR1`, kind u16, version u16, body length u32, crc32c of the body u32 (all little-endian), body in
//! bincode 2 `standard()`. Clients never see bincode.
//!
//! Some records contain positions in the log. A position may have a *fingerprint* of its last log record, which detects
//! a log that has changed. Fingerprints were added in format level 3, so they are not encoded with the other fields,
//! but appended to the body as a list.
//!
//! The list raises the version in the header. For example, a manifest with fingerprints has version 2. A manifest
//! without any has version 1, and exactly the bytes that earlier releases wrote.

use bincode::config;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::control::{ControlDecision, ControlEntry, PartitionStart};
use crate::erasure::{ErasureProgress, NodeErasureProgress};
use crate::format_level::FormatLevel;
use crate::history::{CompactionRecord, FirstBacklog, HistoryBookmark, HistoryCoverage, HistoryStarts};
use crate::import::ImportIndex;
use crate::lease::{Lease, LeaseRenewal, NodeName};
use crate::limits::{OBJECT_BYTES_MAX, READ_MESSAGE_BYTES_MAX};
use crate::log_ends::LogEnds;
use crate::manifest::Manifest;
use crate::mutations::{Mutation, enabled};
use crate::position::RecordFingerprint;
use crate::replay_marks::ReplayMarks;
use crate::schema::{KnownSchema, SubjectSchema};
use crate::sinks::{SinkDeadLetters, SinkPositions};
use crate::store_copy::{CopyRecord, RestoreHistory};
use crate::topics::KnownTopic;

const MAGIC: [u8; 4] = *b"FGR1";
const HEADER: usize = 16;

/// A record type that is stored. The meaning of a kind and version never changes.
pub trait StoredRecord: Serialize + DeserializeOwned {
    /// Unique type tag.
    const KIND: u16;
    /// The newest version that this release can decode, incremented with every layout change. A record with
    /// fingerprints is written in this version, and any other in the version that `version()` returns.
    const VERSION: u16;
    /// The name of the type in error messages.
    const NAME: &'static str;
    /// Whether the size limit is [`READ_MESSAGE_BYTES_MAX`] instead of [`OBJECT_BYTES_MAX`].
    const IS_LARGE: bool = false;

    /// The version in the header of a record without fingerprints. A type that has gained variants returns the lowest
    /// version with this variant, so that older releases can still read the variants that they know.
    fn version(&self) -> u16 {
        Self::VERSION
    }

    /// The fingerprints that follow the fields; `None` if the record needs no such list.
    fn fingerprints(&self) -> Option<FingerprintList> {
        None
    }

    /// The fields that receive the decoded [`Self::fingerprints`], in the same order. Only called if the body has the
    /// list.
    fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        Vec::new()
    }
}

pub type FingerprintList = Vec<Option<RecordFingerprint>>;

/// Collects the fingerprints, or returns `None` if none of them is known.
pub fn known_fingerprints(all: impl IntoIterator<Item = Option<RecordFingerprint>>) -> Option<FingerprintList> {
    let list = FingerprintList::from_iter(all);
    list.iter().any(Option::is_some).then_some(list)
}

macro_rules! stored {
    ($($kind:literal $version:literal $type:ty, $name:literal;)*) => {
        $(impl StoredRecord for $type {
            const KIND: u16 = $kind;
            const VERSION: u16 = $version;
            const NAME: &'static str = $name;
        })*
    };
}

// Each line has the kind, the version, the type and the name.
stored! {
    5 1 PartitionStart, "beginning of a partition";
    16 1 KnownTopic, "identity of a topic";
    18 1 LogEnds, "ends of the log";
    19 1 HistoryCoverage, "coverage of the event history";
    21 1 KnownSchema, "schema";
    22 1 SubjectSchema, "schema";
    23 1 ImportIndex, "index of an import";
    28 1 HistoryStarts, "starts of the event history";
    29 1 FirstBacklog, "ends of the log at the first start";
    40 1 SinkPositions, "positions of sinks";
    41 1 SinkDeadLetters, "dead letters of a sink";
    45 1 NodeName, "name of a node";
    60 1 CopyRecord, "record of a copy";
    62 1 RestoreHistory, "restores from copies";
    63 1 ReplayMarks, "replayed dead letters";
    80 1 ErasureProgress, "progress of erasures";
    81 1 NodeErasureProgress, "progress of erasures on a node";
}

impl StoredRecord for Manifest {
    const KIND: u16 = 1;
    const VERSION: u16 = 2;
    const NAME: &'static str = "manifest";

    fn version(&self) -> u16 {
        1
    }

    fn fingerprints(&self) -> Option<FingerprintList> {
        known_fingerprints(self.positions.values().map(|position| position.last))
    }

    fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        self.positions.values_mut().map(|position| &mut position.last).collect()
    }
}

// The holder of a lease renews it either by rewriting it or, with `LeaseRenewal::Read`, by only reading it. An older
// release would take a lease that is not rewritten for expired, and so must be unable to decode it. Such a lease
// therefore always has the list of fingerprints, even if none is known, which makes it version 3.
impl StoredRecord for Lease {
    const KIND: u16 = 2;
    const VERSION: u16 = 3;
    const NAME: &'static str = "lease";

    fn version(&self) -> u16 {
        2
    }

    fn fingerprints(&self) -> Option<FingerprintList> {
        if self.renewal != LeaseRenewal::Read {
            return None;
        }
        // The mutation is a deliberate bug that only tests enable: it omits the fingerprints.
        let lasts =
            self.record.positions().map(|position| position.last.filter(|_| !enabled(Mutation::A9LeaseLacksLast)));
        Some(lasts.collect())
    }

    fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        // The renewal mode is not a stored field: the presence of the list implies it.
        self.renewal = LeaseRenewal::Read;
        self.record.positions_mut().map(|position| &mut position.last).collect()
    }
}

impl StoredRecord for CompactionRecord {
    const KIND: u16 = 92;
    const VERSION: u16 = 1;
    const NAME: &'static str = "state of the history's compaction";
}

impl StoredRecord for HistoryBookmark {
    const KIND: u16 = 17;
    const VERSION: u16 = 2;
    const NAME: &'static str = "bookmark of the event history";

    fn version(&self) -> u16 {
        1
    }

    fn fingerprints(&self) -> Option<FingerprintList> {
        known_fingerprints([self.last])
    }

    fn fingerprint_slots(&mut self) -> Vec<&mut Option<RecordFingerprint>> {
        vec![&mut self.last]
    }
}

// The version of a control log record is its format level. Every node reads the control log before it acts, so a
// release that is too old for the cluster stops there.
impl StoredRecord for ControlEntry {
    const KIND: u16 = 3;
    const VERSION: u16 = FormatLevel::NEWEST.0 as u16;
    const NAME: &'static str = "control entry";

    fn version(&self) -> u16 {
        self.change.level().0 as u16
    }
}

impl StoredRecord for ControlDecision {
    const KIND: u16 = 4;
    const VERSION: u16 = FormatLevel::NEWEST.0 as u16;
    const NAME: &'static str = "control decision";

    fn version(&self) -> u16 {
        match self {
            Self::Active(_) | Self::Aborted => 1,
            Self::ActiveAt { level, .. } => level.0 as u16,
        }
    }
}

/// A record cannot be encoded or decoded. The caller reads the object again or treats it as corrupt.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CodecError {
    /// Truncated header, wrong magic or wrong length.
    #[error("{0}: not a featuregrid object")]
    Foreign(&'static str),
    /// The record has an unexpected type tag.
    #[error("{name}: the object has an unexpected type ({found})")]
    Kind { name: &'static str, found: u16 },
    /// Written by a newer release.
    #[error("{name}: version {found} was written by a newer release; upgrade first")]
    Version { name: &'static str, found: u16 },
    /// Checksum mismatch: corrupted at rest or in transit.
    #[error("{0}: the object is damaged (wrong checksum)")]
    Damaged(&'static str),
    /// The body does not decode, or is larger than allowed.
    #[error("{0}: the object is damaged and cannot be decoded")]
    Body(&'static str),
    /// Another object refers to this one, but it is absent or has another length.
    #[error("{0}: the object is missing or truncated")]
    Incomplete(&'static str),
}

/// Encodes a record with its header.
///
/// # Errors
/// [`CodecError::Body`] if it is larger than its limit.
pub fn encode<T: StoredRecord>(record: &T) -> Result<Vec<u8>, CodecError> {
    let (version, body) = match record.fingerprints() {
        Some(fingerprints) => (T::VERSION, encode_body(&(record, fingerprints), T::NAME)?),
        None if T::IS_LARGE => (record.version(), encode_within(record, READ_MESSAGE_BYTES_MAX, T::NAME)?),
        None => (record.version(), encode_body(record, T::NAME)?),
    };

    let mut bytes = Vec::with_capacity(HEADER + body.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&T::KIND.to_le_bytes());
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

/// Verifies the header and checksum, and decodes the record.
pub fn decode<T: StoredRecord>(bytes: &[u8]) -> Result<T, CodecError> {
    let foreign = CodecError::Foreign(T::NAME);
    let (magic, rest) = bytes.split_first_chunk::<4>().ok_or_else(|| foreign.clone())?;
    let (kind, rest) = rest.split_first_chunk::<2>().ok_or_else(|| foreign.clone())?;
    let (version, rest) = rest.split_first_chunk::<2>().ok_or_else(|| foreign.clone())?;
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(|| foreign.clone())?;
    let (checksum, body) = rest.split_first_chunk::<4>().ok_or_else(|| foreign.clone())?;
    if *magic != MAGIC || u32::from_le_bytes(*length) as usize != body.len() {
        return Err(foreign);
    }

    let kind = u16::from_le_bytes(*kind);
    let version = u16::from_le_bytes(*version);
    if kind != T::KIND {
        return Err(CodecError::Kind { name: T::NAME, found: kind });
    }
    if version > T::VERSION {
        return Err(CodecError::Version { name: T::NAME, found: version });
    }
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return Err(CodecError::Damaged(T::NAME));
    }

    let (mut record, trailer): (T, _) = match T::IS_LARGE {
        // bincode's limit counts each variable-length integer at its full width, which is up to 16 bytes.
        true => decode_prefix::<_, { 16 * READ_MESSAGE_BYTES_MAX }>(body, T::NAME)?,
        false => decode_prefix::<_, OBJECT_BYTES_MAX>(body, T::NAME)?,
    };
    if !trailer.is_empty() {
        restore_fingerprints(&mut record, version, trailer)?;
    }
    Ok(record)
}

/// Decodes the list of fingerprints in `trailer`, the rest of the body, and puts each into its position in `record`.
fn restore_fingerprints<T: StoredRecord>(
    record: &mut T,
    header_version: u16,
    trailer: &[u8],
) -> Result<(), CodecError> {
    let fingerprints: FingerprintList = decode_body(trailer, T::NAME)?;
    // A list is only valid if the header has a higher version than the record would have without it.
    let allows_list = header_version > record.version();
    let slots = record.fingerprint_slots();
    if !allows_list || slots.len() != fingerprints.len() {
        return Err(CodecError::Body(T::NAME));
    }

    for (slot, fingerprint) in slots.into_iter().zip(fingerprints) {
        *slot = fingerprint;
    }
    Ok(())
}

/// Encodes a value without a header, for a file that has its own frames and checksums. `name` is for messages.
///
/// # Errors
/// [`CodecError::Body`] if it is larger than [`OBJECT_BYTES_MAX`].
pub fn encode_body(value: &impl Serialize, name: &'static str) -> Result<Vec<u8>, CodecError> {
    encode_within(value, OBJECT_BYTES_MAX, name)
}

fn encode_within(value: &impl Serialize, limit: usize, name: &'static str) -> Result<Vec<u8>, CodecError> {
    let body = encode_unbounded(value, name)?;
    if body.len() <= limit { Ok(body) } else { Err(CodecError::Body(name)) }
}

/// The inverse of [`encode_body`].
///
/// # Errors
/// [`CodecError::Body`] unless `body` is exactly one value.
pub fn decode_body<'a, T: Deserialize<'a>>(body: &'a [u8], name: &'static str) -> Result<T, CodecError> {
    let (value, rest) = decode_prefix::<_, OBJECT_BYTES_MAX>(body, name)?;
    if rest.is_empty() { Ok(value) } else { Err(CodecError::Body(name)) }
}

/// Like [`encode_body`], without a limit. It is for temporary data that only this release of the program reads.
///
/// # Errors
/// [`CodecError::Body`] if the type has no such encoding.
pub fn encode_unbounded(value: &impl Serialize, name: &'static str) -> Result<Vec<u8>, CodecError> {
    bincode::serde::encode_to_vec(value, config::standard()).map_err(|_| CodecError::Body(name))
}

/// The inverse of [`encode_unbounded`].
///
/// # Errors
/// [`CodecError::Body`] unless `body` is exactly one value.
pub fn decode_unbounded<T: DeserializeOwned>(body: &[u8], name: &'static str) -> Result<T, CodecError> {
    match bincode::serde::decode_from_slice(body, config::standard()) {
        Ok((value, used)) if used == body.len() => Ok(value),
        _ => Err(CodecError::Body(name)),
    }
}

/// Decodes the first value, and returns it with the remaining bytes.
fn decode_prefix<'a, T: Deserialize<'a>, const LIMIT: usize>(
    body: &'a [u8],
    name: &'static str,
) -> Result<(T, &'a [u8]), CodecError> {
    let decoded = bincode::serde::borrow_decode_from_slice(body, config::standard().with_limit::<LIMIT>());
    decoded.map(|(value, used)| (value, &body[used..])).map_err(|_| CodecError::Body(name))
}

#[cfg(test)]
mod golden;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::HistoryLink;
    use crate::position::OffsetVector;
    use crate::time::Timestamp;

    fn decision(offsets: Vec<(u32, u64)>) -> ControlDecision {
        ControlDecision::Active(OffsetVector(
            offsets.into_iter().map(|(p, o)| (crate::ids::PartitionId(p), o)).collect(),
        ))
    }

    #[test]
    fn the_layout_is_fixed() {
        let bytes = encode(&ControlDecision::Aborted).unwrap();
        assert_eq!(bytes[..12], *b"FGR1\x04\0\x01\0\x01\0\0\0");
        assert_eq!(decode::<Lease>(&bytes), Err(CodecError::Kind { name: "lease", found: 4 }));
    }

    #[test]
    fn decision_has_the_version_of_its_level_and_a_newer_one_is_refused() {
        for level in 1..=FormatLevel::NEWEST.0 + 1 {
            let decision = ControlDecision::active(FormatLevel(level), OffsetVector::default().into());
            let bytes = encode(&decision).unwrap();
            assert_eq!(bytes[6..8], [level as u8, 0]);
            let refused = CodecError::Version { name: "control decision", found: level as u16 };
            assert_eq!(decode(&bytes), if level <= FormatLevel::NEWEST.0 { Ok(decision) } else { Err(refused) });
        }
    }

    #[test]
    fn only_a_record_with_a_fingerprint_has_the_newest_version() {
        let time = Timestamp(5);
        let link = HistoryLink { next: 8, max: time, logged: time, applied: time };
        for (last, version) in
            [(None, 1), (Some(RecordFingerprint::new(7, 2, time, [None, Some(b"{}")], FormatLevel::THREE)), 2)]
        {
            let bookmark = HistoryBookmark { partition: crate::ids::PartitionId(0), link, last };
            let mut bytes = encode(&bookmark).unwrap();
            assert_eq!((bytes[6], decode(&bytes)), (version, Ok(bookmark)));
            bytes[6] = 1;
            assert_eq!(decode::<HistoryBookmark>(&bytes).is_ok(), last.is_none());
        }
    }

    #[test]
    fn checksum_of_a_record_is_fixed() {
        let fingerprint = RecordFingerprint::new(7, 2, Timestamp(5), [Some(b"u1"), Some(b"{}")], FormatLevel::THREE);
        assert_eq!(fingerprint.checksum, 3_088_715_086);
        assert_eq!(encode_body(&fingerprint, "test"), encode_body(&(7_u64, 2_i32, 3_088_715_086_u32), "test"));
    }

    #[test]
    fn timestamp_of_a_record_counts_unless_both_fingerprints_are_of_level_four() {
        let of = |time, payload: &[u8], level| {
            RecordFingerprint::new(7, 2, Timestamp(time), [None, Some(payload)], FormatLevel(level))
        };
        for (stored, found) in [(3, 3), (3, 4), (4, 3), (4, 4)] {
            let others = [of(5, b"a", found), of(6, b"a", found), of(5, b"b", found)];
            assert_eq!(others.map(|it| of(5, b"a", stored).matches(it)), [true, stored + found == 8, false]);
        }
    }

    proptest! {
        #[test]
        fn records_round_trip_and_corruption_is_detected(offsets: Vec<(u32, u64)>, at: usize, flip in 1u8..) {
            let record = decision(offsets);
            let mut bytes = encode(&record).unwrap();
            prop_assert_eq!(decode::<ControlDecision>(&bytes), Ok(record.clone()));
            let at = at % bytes.len();
            bytes[at] ^= flip;
            // A flip that lowers the version is accepted, because old objects stay readable.
            prop_assert!(at == 6 || at == 7 || decode::<ControlDecision>(&bytes).is_err());
        }
    }
}
