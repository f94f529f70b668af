//! Advances the durable offsets of idle ranges, which have received no rows since their last snapshot (PROTOCOLS C5).
//!
//! A range's offsets are normally stored in its own object, the *manifest*. To save one write per idle range, their
//! offsets are stored together in the *node record*, a field of the node's lease. The caller determines which ranges
//! are idle.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector, PartitionPositions, all_offsets, common};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::OwnershipEngine;
use crate::ownership::{OwnershipEffect, RangeOwnership};
use crate::ports::MonotonicTime;

/// Why no range was advanced. Durable state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum IdleAdvanceError {
    #[error("the lease of this node is not valid; try again when it is renewed")]
    NotLeased,
    /// Only one node record can be pending.
    #[error("the previous write of the lease is not finished; try again when it is")]
    Undecided,
    /// There are so many partitions and views that the lease object would be too large.
    #[error("the offsets of all ranges are too large for the lease; commit the ranges one by one")]
    TooLarge,
}

impl OwnershipEngine {
    /// Advances ranges that have no new rows since their last snapshot, with the next lease renewal; confirmed by
    /// [`OwnershipEffect::Recorded`]. `current` lists their current positions.
    ///
    /// The ranges advance to the positions that all of them have reached, so that one offset vector describes them. A
    /// range behind the durable offsets of another is still being rebuilt and is skipped, as is a range with a pending
    /// manifest write.
    ///
    /// For example, ranges A, B and C have reached the offsets 120, 110 and 40, and A is durable up to 100. C is
    /// skipped, and both A and B advance to 110.
    pub fn advance_idle(
        &mut self,
        now: MonotonicTime,
        current: &[(RangeId, PartitionPositions)],
    ) -> Result<(), IdleAdvanceError> {
        if !self.is_running() || !self.is_leased(now) {
            return Err(IdleAdvanceError::NotLeased);
        }
        // After a split, the stored record must retain the positions of the parent ranges while any child is still
        // inheriting, that is, has no manifest of its own (PROTOCOLS H2).
        if self.pending_idle.is_some() || self.ownerships.iter().any(RangeOwnership::is_inheriting) {
            return Err(IdleAdvanceError::Undecided);
        }

        let (ranges, positions) = self.advancing_ranges(current);
        let record = self.node_record(&ranges, &positions);
        let is_accepted = self.lease.as_mut().is_some_and(|lease| lease.set_record(record));
        if !is_accepted {
            return Err(IdleAdvanceError::TooLarge);
        }

        for range in &ranges {
            if let Some(ownership) = self.ownership_mut(*range) {
                ownership.advance_idle(&positions);
            }
        }
        self.committed.raise(&ActivationPoint::furthest(&positions));
        self.pending_idle = Some(ranges);
        Ok(())
    }

    /// Selects the ranges of `current` that may advance, and the positions that all of them have reached.
    fn advancing_ranges(&self, current: &[(RangeId, PartitionPositions)]) -> (Vec<RangeId>, PartitionPositions) {
        let may_advance = |range: RangeId| self.ownership(range).is_some_and(RangeOwnership::may_advance_idle);
        let mut eligible: Vec<_> = current.iter().filter(|(range, _)| may_advance(*range)).collect();

        // A range that is still catching up would pull the common positions below what another range has stored.
        let mut furthest_durable = OffsetVector::default();
        for manifest in eligible.iter().filter_map(|(range, _)| self.manifest(*range)) {
            furthest_durable.raise(&all_offsets(&manifest.positions));
        }
        eligible.retain(|(_, reached)| all_offsets(reached).covers(&furthest_durable));

        let positions = common(eligible.iter().map(|(_, reached)| reached));
        (eligible.into_iter().map(|(range, _)| *range).collect(), positions)
    }

    /// Builds the node record in which the `advancing` ranges are at `positions`.
    fn node_record(&self, advancing: &[RangeId], positions: &PartitionPositions) -> NodeRecord {
        let mut record = NodeRecord::default();
        if !advancing.is_empty() {
            record.add(positions, advancing.iter().filter_map(|range| self.manifest(*range)));
        }

        // The new record replaces the stored one, so it must repeat the other ranges whose positions only that record
        // has.
        let in_stored_record = self.ownerships.iter().filter_map(RangeOwnership::recorded);
        for manifest in in_stored_record.filter(|manifest| !advancing.contains(&manifest.range)) {
            record.add(&manifest.positions, [manifest]);
        }
        record
    }

    /// Emits [`OwnershipEffect::Recorded`] once the node record is stored.
    pub(super) fn confirm_record(&mut self, out: &mut Vec<OwnershipEffect>) {
        if self.pending_idle.is_some() && self.lease.as_ref().is_some_and(|lease| lease.has_recorded()) {
            out.extend(self.pending_idle.take().map(|ranges| OwnershipEffect::Recorded { ranges }));
        }
    }
}
