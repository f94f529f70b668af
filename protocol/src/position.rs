//! Positions in partitions: next offset, maximum event time, record counters and the last record.
//!
//! A backfill partition is virtual: its offset records how far a backfill has reread a real partition.
//! A format level is the version of the stored formats that all nodes of a cluster support.

mod point;

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::point::ActivationPoint;
use crate::format_level::FormatLevel;
use crate::ids::{Offset, PartitionId, SourceId, ViewId};
use crate::range::RangeId;
use crate::time::Timestamp;

/// Next offset per partition. A missing partition is at 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OffsetVector(pub BTreeMap<PartitionId, Offset>);

impl OffsetVector {
    /// The next offset of `partition`.
    #[must_use]
    pub fn get(&self, partition: PartitionId) -> Offset {
        self.0.get(&partition).copied().unwrap_or(0)
    }

    /// Whether every offset is at least that of `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|(partition, offset)| self.get(*partition) >= *offset)
    }

    /// Raises every partition to at least `other`'s.
    pub fn raise(&mut self, other: &Self) {
        for (partition, offset) in &other.0 {
            let mine = self.0.entry(*partition).or_default();
            *mine = (*mine).max(*offset);
        }
    }
}

/// The decoder's counters for one view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewCounters {
    /// Events that matched the view's filter: sent as rows, or rejected.
    pub rows: u64,
    /// Matching events that were unusable: null key, wrong type.
    pub rejected: u64,
}

/// The accounting of a prefix of one partition: records = late + dead_lettered + tombstones + unmatched + routed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCounters {
    /// Records read.
    pub records: u64,
    /// Behind the partition's maximum event time by more than the allowed lateness.
    pub late: u64,
    /// Undecodable, without a usable timestamp, in the future, or refused by every view they match.
    pub dead_lettered: u64,
    /// Null payloads.
    pub tombstones: u64,
    /// Matched by no view's filter.
    pub unmatched: u64,
    /// Accepted by at least one view.
    pub routed: u64,
    pub views: BTreeMap<ViewId, ViewCounters>,
}

impl PartitionCounters {
    /// Whether every record is counted in exactly one category.
    #[must_use]
    pub fn balanced(&self) -> bool {
        self.records == self.late + self.dead_lettered + self.tombstones + self.unmatched + self.routed
    }

    /// `self - earlier`; `None` if `earlier` cannot be the counters of a prefix of the same records.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Option<Self> {
        if earlier.views.keys().any(|view| !self.views.contains_key(view)) {
            return None;
        }

        let mut views = BTreeMap::new();
        for (view, now) in &self.views {
            let known = earlier.views.get(view);
            let before = known.copied().unwrap_or_default();
            let rows = now.rows.checked_sub(before.rows)?;
            let rejected = now.rejected.checked_sub(before.rejected)?;
            // Omit only the views that are unchanged. A new view is included even with zero counts, so that adding the
            // difference to `earlier` reproduces `self`.
            if known != Some(now) {
                views.insert(*view, ViewCounters { rows, rejected });
            }
        }

        Some(Self {
            records: self.records.checked_sub(earlier.records)?,
            late: self.late.checked_sub(earlier.late)?,
            dead_lettered: self.dead_lettered.checked_sub(earlier.dead_lettered)?,
            tombstones: self.tombstones.checked_sub(earlier.tombstones)?,
            unmatched: self.unmatched.checked_sub(earlier.unmatched)?,
            routed: self.routed.checked_sub(earlier.routed)?,
            views,
        })
    }
}

impl AddAssign<&Self> for PartitionCounters {
    fn add_assign(&mut self, other: &Self) {
        self.records += other.records;
        self.late += other.late;
        self.dead_lettered += other.dead_lettered;
        self.tombstones += other.tombstones;
        self.unmatched += other.unmatched;
        self.routed += other.routed;
        for (view, counters) in &other.views {
            let mine = self.views.entry(*view).or_default();
            mine.rows += counters.rows;
            mine.rejected += counters.rejected;
        }
    }
}

/// Identifies a record of a log that may lose its end and be refilled. In Kafka, equal offset and leader epoch imply an
/// equal log up to that record (protocol A, rule 6 in docs/internals/protocols.md).
#[derive(Clone, Copy, Debug, Eq, Serialize, Deserialize)]
pub struct RecordFingerprint {
    pub offset: Offset,
    pub leader_epoch: i32,
    /// Distinguishes the records of a re-created topic, whose leader epochs repeat. The lower 32 bits hash the
    /// timestamp, key and payload. From format level 4 on, the upper 32 bits hash only the key and payload, and are
    /// never zero. Before level 4 they are zero, and the checksum is encoded like a 32-bit number.
    pub checksum: u64,
}

/// Two fingerprints of format level 4 are compared without the timestamp, because Redpanda's compaction may shift the
/// timestamps of retained records. Fingerprints of the levels 3 and 4 are never equal; `matches` compares those.
impl PartialEq for RecordFingerprint {
    fn eq(&self, other: &Self) -> bool {
        let has_same_checksum = match (self.content_hash(), other.content_hash()) {
            (Some(mine), Some(theirs)) => mine == theirs,
            _ => self.checksum == other.checksum,
        };
        let epochs = [self.leader_epoch, other.leader_epoch];
        let has_same_epoch = self.leader_epoch == other.leader_epoch || epochs.contains(&Self::ANY_EPOCH);
        self.offset == other.offset && has_same_epoch && has_same_checksum
    }
}

impl RecordFingerprint {
    /// Equals every leader epoch. Marks the records of a mirror that other ranges have read from the original topic
    /// (trace M6).
    pub const ANY_EPOCH: i32 = i32::MIN;

    /// `parts` are the key and the payload of the record.
    #[must_use]
    pub fn new(
        offset: Offset,
        leader_epoch: i32,
        timestamp: Timestamp,
        parts: [Option<&[u8]>; 2],
        level: FormatLevel,
    ) -> Self {
        let hash = |seed| parts.into_iter().flatten().fold(seed, |seed, part| xxh3_64_with_seed(part, seed)) as u32;
        let content_hash = if level >= FormatLevel::CONTENT_FINGERPRINTS { hash(0).max(1) } else { 0 };
        let hash_with_time = hash(timestamp.0 as u64);
        Self { offset, leader_epoch, checksum: (u64::from(content_hash) << 32) | u64::from(hash_with_time) }
    }

    /// The hash of the key and payload alone; `None` before format level 4.
    fn content_hash(self) -> Option<u64> {
        Some(self.checksum >> 32).filter(|half| *half != 0)
    }

    /// The same fingerprint as format level 3 would have it: without the upper half. This form is stricter, because the
    /// remaining hash includes the timestamp.
    fn strict(self) -> Self {
        Self { checksum: u64::from(self.checksum as u32), ..self }
    }

    /// Whether both fingerprints identify the same record, by the rule of the lower of their format levels.
    ///
    /// ```text
    /// levels    compared by              hash that decides
    /// 4 and 4   ==                       key and payload
    /// 3 and 3   ==                       timestamp, key and payload
    /// 4 and 3   == after `strict`        timestamp, key and payload
    /// ```
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        // Either side may be the one of level 4, so each is converted in turn.
        self == other || self.strict() == other || self == other.strict()
    }

    /// Whether `copy`, at any offset of any topic, has the timestamp, key and payload of this record.
    #[must_use]
    pub fn is_copied_by(self, copy: Self) -> bool {
        self.checksum == copy.checksum || self.checksum == copy.strict().checksum
    }

    /// Compares two fingerprints of the last record before the same offset. Returns the offset of `one` if both are
    /// known and they differ.
    #[must_use]
    pub fn conflict(one: Option<Self>, other: Option<Self>) -> Option<Offset> {
        match (one, other) {
            (Some(one), Some(other)) if !one.matches(other) => Some(one.offset),
            _ => None,
        }
    }
}

/// The state from which reading a partition resumes. An offset alone is not enough, because the maximum event time
/// decides which records are late (trace A5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPosition {
    /// Next offset to apply.
    pub next: Offset,
    /// Maximum event time so far, ignoring dead-lettered, late and future records; [`Timestamp::MIN`] if none.
    pub max: Timestamp,
    /// The counters of the records before `next`.
    pub counters: PartitionCounters,
    /// The last record before `next`, if it was read from Kafka at format level 3 or higher. The fingerprint is encoded
    /// after the object that has the position
    /// ([`StoredRecord::fingerprints`](crate::codec::StoredRecord::fingerprints)).
    #[serde(skip)]
    pub last: Option<RecordFingerprint>,
}

impl PartitionPosition {
    /// The position of a reader that starts at `next` and has read nothing.
    #[must_use]
    pub fn start(next: Offset) -> Self {
        Self { next, max: Timestamp::MIN, counters: PartitionCounters::default(), last: None }
    }
}

/// All that a decoder needs to continue in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogCursor {
    pub next: Offset,
    /// The maximum event time before `next`.
    pub max: Timestamp,
}

impl LogCursor {
    /// A cursor at `next` with no earlier events.
    #[must_use]
    pub fn start(next: Offset) -> Self {
        Self { next, max: Timestamp::MIN }
    }
}

impl From<LogCursor> for PartitionPosition {
    fn from(LogCursor { next, max }: LogCursor) -> Self {
        Self { max, ..Self::start(next) }
    }
}

/// Positions of all partitions. Together with the control log they determine the state.
pub type PartitionPositions = BTreeMap<PartitionId, PartitionPosition>;

pub type RangePositions = BTreeMap<RangeId, PartitionPositions>;

/// The offsets of the log's partitions, as in a token. Backfill partitions are omitted.
#[must_use]
pub fn offsets(positions: &PartitionPositions) -> OffsetVector {
    let live = positions.iter().filter(|(partition, _)| !partition.is_backfill());
    OffsetVector(live.map(|(partition, position)| (*partition, position.next)).collect())
}

/// Like [`offsets`], but including backfill partitions. Snapshots are ordered by these offsets.
#[must_use]
pub fn all_offsets(positions: &PartitionPositions) -> OffsetVector {
    OffsetVector(positions.iter().map(|(partition, position)| (*partition, position.next)).collect())
}

/// Advances each partition to its position in `to`, if that is later. A position depends only on its own partition, so
/// positions from different times can be combined.
pub fn advance(positions: &mut PartitionPositions, to: &PartitionPositions) {
    for (partition, further) in to {
        let mine = positions.entry(*partition).or_insert_with(|| further.clone());
        if mine.next < further.next {
            mine.clone_from(further);
        }
    }
}

/// The minimum position of each partition that occurs in all inputs.
#[must_use]
pub fn common<'a>(all: impl IntoIterator<Item = &'a PartitionPositions>) -> PartitionPositions {
    let mut all = all.into_iter();
    let mut common = all.next().cloned().unwrap_or_default();
    for other in all {
        common.retain(|partition, mine| {
            let Some(theirs) = other.get(partition) else { return false };
            if theirs.next < mine.next {
                mine.clone_from(theirs);
            }
            true
        });
    }
    common
}

/// The largest accepted event time in the partitions of a source. The state of its views follows only this clock.
#[must_use]
pub fn t_max(positions: &PartitionPositions, source: SourceId) -> Timestamp {
    let of_source = positions.iter().filter(|(partition, _)| partition.source() == source);
    of_source.map(|(_, position)| position.max).max().unwrap_or(Timestamp::MIN)
}
