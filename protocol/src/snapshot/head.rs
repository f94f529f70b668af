//! The head of a snapshot part: range, control index, positions, row counts and event ids.
//!
//! The snapshot of a range of keys consists of parts: a full base, followed by deltas. Besides its head, a part has
//! pages, the states of entities. The control index identifies the version of the definitions.
//!
//! All numbers are varints. `small` and `count` read unsigned ones, and `word` a signed one.
//!
//! ```text
//! range prefix, bits | control index
//! positions: count, then partition, next, max (signed), records, late, dead, tombstones, unmatched, routed,
//!            views: count, then view, rows, rejected
//! since:     0 for a base; else 1, count, then partition, next offset
//! rows:      count, then view, applied, duplicate
//! event ids: see ids.rs
//! ```

use std::collections::BTreeMap;

use super::ids::{IdList, put_lists, take_lists};
use crate::ids::{ControlIndex, PartitionId, ViewId};
use crate::key::KeyHash;
use crate::position::{
    OffsetVector, PartitionCounters, PartitionPosition, PartitionPositions, ViewCounters, all_offsets,
};
use crate::range::RangeId;
use crate::time::Timestamp;
use crate::varint::{ByteReader, CorruptState, put, put_signed};

/// Row counters of one view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    pub applied: u64,
    /// Rows that were skipped because they repeat an earlier event id.
    pub duplicate: u64,
}

/// A range at (control index, positions), without its pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeHead {
    pub range: RangeId,
    /// The control index of the plan that the pages were written under.
    pub index: ControlIndex,
    /// The positions, without the fingerprints of their last records, which only the manifest stores.
    pub positions: PartitionPositions,
    /// `None` for a base. A delta has the pages that changed after these offsets.
    pub since: Option<OffsetVector>,
    /// Rows by view; views without any are left out.
    pub rows: BTreeMap<ViewId, RowCounts>,
    /// The event ids that are known at `positions`, of records at or after `since`; in order of (partition, view).
    pub ids: Vec<IdList>,
}

impl RangeHead {
    /// Whether the part can be applied to state at the offsets and index of `before`. A base requires `None`.
    #[must_use]
    pub fn follows(&self, before: Option<(&OffsetVector, ControlIndex)>) -> bool {
        match (&self.since, before) {
            (None, None) => true,
            (Some(since), Some((state_offsets, state_index))) => {
                // The state must lie between the start and the end of the delta. `a.covers(b)` is `a >= b` in every
                // partition.
                state_offsets.covers(since)
                    && all_offsets(&self.positions).covers(state_offsets)
                    && state_index <= self.index
            }
            _ => false,
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put(out, self.range.prefix.into());
        put(out, self.range.bits.into());
        put(out, self.index.0.into());

        put(out, self.positions.len() as u128);
        for (partition, position) in &self.positions {
            put(out, partition.0.into());
            put(out, position.next.into());
            put_signed(out, position.max.0.into());
            put_counters(out, &position.counters);
        }

        put(out, self.since.is_some().into());
        if let Some(since) = &self.since {
            put(out, since.0.len() as u128);
            for (partition, next) in &since.0 {
                put(out, partition.0.into());
                put(out, (*next).into());
            }
        }

        put(out, self.rows.len() as u128);
        for (view, rows) in &self.rows {
            put(out, view.0.into());
            put(out, rows.applied.into());
            put(out, rows.duplicate.into());
        }
        put_lists(out, &self.ids);
    }

    pub(super) fn take(input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        let range = RangeId { prefix: input.small()?, bits: input.small()? };
        // A range contains its own prefix only if all bits after the first `bits` are zero.
        if range.bits > 63 || !range.contains(KeyHash(range.prefix)) {
            return Err(CorruptState("it has an invalid range"));
        }
        let index = ControlIndex(input.small()?);

        let mut positions = PartitionPositions::new();
        for _ in 0..input.count()? {
            let partition = PartitionId(input.small()?);
            let next = input.small()?;
            let max = Timestamp(input.word()?);
            positions.insert(partition, PartitionPosition { next, max, counters: take_counters(input)?, last: None });
        }

        let since = match input.small::<u8>()? {
            0 => None,
            1 => {
                let count = input.count()?;
                let offsets = (0..count).map(|_| Ok((PartitionId(input.small()?), input.small()?)));
                Some(OffsetVector(offsets.collect::<Result<_, CorruptState>>()?))
            }
            _ => return Err(CorruptState("it is not a base or a delta")),
        };

        let mut rows = BTreeMap::new();
        for _ in 0..input.count()? {
            let view = ViewId(input.small()?);
            rows.insert(view, RowCounts { applied: input.small()?, duplicate: input.small()? });
        }
        let ids = take_lists(input)?;
        Ok(Self { range, index, positions, since, rows, ids })
    }
}

fn put_counters(out: &mut Vec<u8>, counters: &PartitionCounters) {
    let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, views } = counters;
    for count in [records, late, dead_lettered, tombstones, unmatched, routed] {
        put(out, (*count).into());
    }
    put(out, views.len() as u128);
    for (view, counters) in views {
        put(out, view.0.into());
        put(out, counters.rows.into());
        put(out, counters.rejected.into());
    }
}

fn take_counters(input: &mut ByteReader<'_>) -> Result<PartitionCounters, CorruptState> {
    let mut counters = PartitionCounters {
        records: input.small()?,
        late: input.small()?,
        dead_lettered: input.small()?,
        tombstones: input.small()?,
        unmatched: input.small()?,
        routed: input.small()?,
        views: BTreeMap::new(),
    };
    for _ in 0..input.count()? {
        let view = ViewId(input.small()?);
        counters.views.insert(view, ViewCounters { rows: input.small()?, rejected: input.small()? });
    }
    Ok(counters)
}
