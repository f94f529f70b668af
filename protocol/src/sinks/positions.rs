//! The position of a sink in a range of keys: everything before it was acknowledged or is a dead letter.
//!
//! Each node has a *table* with one position for each range, and each position has a *version* that orders the writes.
//! A position is valid regardless of which node wrote it. So two tables are merged by taking the later version for each
//! range.
//!
//! A merge takes a position whole, never field by field. The reason is that a sink with `every` sends a record when an
//! interval closes, and a correction for each event that arrives later. To tell whether an event arrived before or
//! after the close, `cursors` and `interval` must be from the same moment.
//!
//! A restore takes the epochs of the ranges back, whereas Kafka still has the versions that the lost cluster has
//! committed. So the upper half of a version's epoch is a *generation*, which an owner raises to get past those.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::{ControlIndex, Epoch, NodeId, Offset, PartitionId, SourceId};
use crate::key::KeyHash;
use crate::mutations::{Mutation, enabled};
use crate::plan::Plan;
use crate::position::LogCursor;
use crate::range::RangeId;
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SinkPosition {
    /// How far each partition has been sent. A partition without an entry is at its start.
    pub cursors: BTreeMap<PartitionId, LogCursor>,
    /// The progress through the intervals of `every`; `None` without `every`, and before the first event.
    pub interval: Option<IntervalProgress>,
    /// The next entity of a `sinks resend`.
    pub resend: Option<KeyHash>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IntervalProgress {
    /// The end of the last interval that was sent for all entities.
    pub closed: Timestamp,
    /// The end of the interval that is being sent, and the next entity.
    pub closing: Option<(Timestamp, KeyHash)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PositionVersion {
    /// The generation, followed by the range's epoch, which rises with each new owner.
    pub epoch: Epoch,
    /// Rises within an epoch.
    pub sequence: u64,
    pub writer: NodeId,
}

/// The positions of one sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PositionTable(pub BTreeMap<RangeId, (PositionVersion, Arc<SinkPosition>)>);

/// All positions that a node has written or read, by the name of the sink and the index of the change that added it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkPositions(pub BTreeMap<(String, ControlIndex), PositionTable>);

const GENERATION_SHIFT: u32 = 32;

impl PositionVersion {
    fn generation(self) -> u64 {
        self.epoch.0 >> GENERATION_SHIFT
    }
}

fn in_generation(generation: u64, epoch: Epoch) -> Epoch {
    Epoch(generation << GENERATION_SHIFT | epoch.0)
}

impl SinkPosition {
    /// This position for a sink of `source`. Cursors of another source are those of a replaced one with the same
    /// offsets. Their event times are dropped, because the replacement may have changed how times are read.
    #[must_use]
    pub fn in_source(self: &Arc<Self>, source: SourceId) -> Arc<Self> {
        if self.cursors.keys().all(|partition| partition.source() == source) {
            return Arc::clone(self);
        }
        let moved =
            self.cursors.iter().map(|(partition, cursor)| (partition.in_source(source), LogCursor::start(cursor.next)));
        Arc::new(Self { cursors: moved.collect(), ..Self::clone(self) })
    }
}

impl PositionTable {
    /// The offset up to which a range has delivered `partition`, if that is stored.
    #[must_use]
    pub fn delivered(&self, range: RangeId, partition: PartitionId) -> Option<Offset> {
        let (_, position) = self.get(range)?;
        position.in_source(partition.source()).cursors.get(&partition).map(|cursor| cursor.next)
    }

    /// The position of a range, or else that of the range from which it was split (protocol H, rule 4 in
    /// docs/internals/protocols.md).
    #[must_use]
    pub fn get(&self, range: RangeId) -> Option<&(PositionVersion, Arc<SinkPosition>)> {
        // A deliberate bug that only the simulator enables.
        if enabled(Mutation::H4SinkIgnoresParent) {
            return self.0.get(&range);
        }
        // After a restore, a range may also have a position from a split that was lost, but of an earlier generation.
        let entries = range.and_ancestors().filter_map(|candidate| self.0.get(&candidate));
        entries.min_by_key(|(version, _)| Reverse(version.generation()))
    }

    /// Stores the position that `writer` has reached as the owner in `epoch`, unless a later owner has stored one.
    pub fn advance(&mut self, range: RangeId, epoch: Epoch, writer: NodeId, position: &Arc<SinkPosition>) {
        let before = self.0.get(&range).map(|(version, _)| *version);
        let sequence = before.map_or(0, |previous| previous.sequence + 1);
        let version = PositionVersion { epoch: self.version_epoch(range, epoch), sequence, writer };
        if before < Some(version) {
            self.0.insert(range, (version, Arc::clone(position)));
        }
    }

    fn version_epoch(&self, range: RangeId, epoch: Epoch) -> Epoch {
        in_generation(self.get(range).map_or(0, |(version, _)| version.generation()), epoch)
    }

    /// Raises the generation of a range if a lost cluster has written a version that its owner in `epoch` could not
    /// replace. Returns whether it did. The owner must still have had its lease after the table was read, because only
    /// that rules out that the version is its successor's (protocol S, rule 8).
    pub fn take_over(&mut self, range: RangeId, epoch: Epoch, writer: NodeId, position: &Arc<SinkPosition>) -> bool {
        let own = self.version_epoch(range, epoch);
        let overlapping = self.0.iter().filter(|(other, _)| range.includes(**other) || other.includes(range));
        let is_foreign = |other: RangeId, epoch: Epoch| epoch > own || (epoch == own && other.bits > range.bits);
        let foreign = overlapping.filter(|(other, (version, _))| is_foreign(**other, version.epoch));
        let Some(newest) = foreign.map(|(_, (version, _))| version.generation()).max() else { return false };

        let version = PositionVersion { epoch: in_generation(newest + 1, epoch), sequence: 0, writer };
        self.0.insert(range, (version, Arc::clone(position)));
        true
    }

    /// Whether the table has a position from after a split of `range`.
    #[must_use]
    pub fn has_parts_of(&self, range: RangeId) -> bool {
        self.0.keys().any(|other| *other != range && range.includes(*other))
    }

    pub fn merge(&mut self, other: Self) {
        for (range, (version, position)) in other.0 {
            if self.0.get(&range).is_none_or(|(known_version, _)| *known_version < version) {
                self.0.insert(range, (version, position));
            }
        }
    }
}

/// The positions that one node has committed in a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedPositions {
    /// The [`Plan::binding_id`] of the sink's source, which tells to which records the offsets refer.
    pub binding: Option<u64>,
    pub positions: SinkPositions,
}

impl SinkPositions {
    /// Drops the positions of the sinks that were removed up to `plan`. Sinks that a later plan adds are retained.
    pub fn retain_sinks_of(&mut self, plan: &Plan) {
        self.0.retain(|(name, since), _| {
            let is_added_later = *since > plan.index;
            is_added_later || plan.sink(name).is_some_and(|sink| sink.since == *since)
        });
    }

    /// Whether `other` contains no newer position.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|(sink, table)| {
            let known_version = |range: &RangeId| self.0.get(sink)?.0.get(range).map(|(version, _)| *version);
            table.0.iter().all(|(range, (version, _))| known_version(range).is_some_and(|known| known >= *version))
        })
    }

    pub fn merge(&mut self, other: Self) {
        for (sink, table) in other.0 {
            self.0.entry(sink).or_default().merge(table);
        }
    }
}

/// Most ranges of a node have the same position, so each distinct position is stored once, with its ranges.
impl Serialize for PositionTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut groups: BTreeMap<&SinkPosition, Vec<_>> = BTreeMap::new();
        for (range, (version, position)) in &self.0 {
            groups.entry(position).or_default().push((range, version));
        }
        serializer.collect_seq(groups)
    }
}

impl<'de> Deserialize<'de> for PositionTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut table = BTreeMap::new();
        for (position, ranges) in Vec::<(SinkPosition, Vec<(RangeId, PositionVersion)>)>::deserialize(deserializer)? {
            let position = Arc::new(position);
            table.extend(ranges.into_iter().map(|(range, version)| (range, (version, Arc::clone(&position)))));
        }
        Ok(Self(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_epoch(epoch: u64) -> SinkPositions {
        let version = PositionVersion { epoch: Epoch(epoch), sequence: 0, writer: NodeId(1) };
        let table = PositionTable([(RangeId::WHOLE, (version, Arc::default()))].into());
        SinkPositions([(("scores".to_owned(), ControlIndex(0)), table)].into())
    }

    #[test]
    fn owner_gets_past_the_versions_of_a_lost_cluster_and_of_its_splits() {
        let child = RangeId::split_evenly(2)[0];
        let position = |next| {
            Arc::new(SinkPosition {
                cursors: [(PartitionId(0), LogCursor::start(next))].into(),
                ..SinkPosition::default()
            })
        };
        for lost_range in [RangeId::WHOLE, child] {
            let mut lost = PositionTable::default();
            lost.advance(lost_range, Epoch(7), NodeId(1), &position(50));
            let mut table = lost.clone();
            assert!(table.take_over(RangeId::WHOLE, Epoch(3), NodeId(2), &position(50)));
            assert!(!table.take_over(RangeId::WHOLE, Epoch(4), NodeId(3), &position(50)));
            table.advance(RangeId::WHOLE, Epoch(4), NodeId(3), &position(60));
            table.advance(RangeId::WHOLE, Epoch(3), NodeId(2), &position(55));
            table.merge(lost);
            assert_eq!(table.delivered(child, PartitionId(0)), Some(60));
            table.advance(child, Epoch(5), NodeId(3), &position(70));
            assert_eq!(table.delivered(child, PartitionId(0)), Some(70));
        }
    }

    #[test]
    fn positions_cover_only_equal_and_older_ones() {
        assert_eq!([1, 2, 3].map(|epoch| at_epoch(2).covers(&at_epoch(epoch))), [true, true, false]);
        assert!(!SinkPositions::default().covers(&at_epoch(1)));
    }
}
