//! Idle ranges advance their durable offsets in one batch, stored in the node record of the lease (PROTOCOLS C5). The
//! caller determines which ranges are idle.

use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, common, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::Steward;
use crate::ownership::{Effect, Tenure};
use crate::ports::Monotonic;

/// Why no range was advanced. Durable state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StandError {
    #[error("the lease of this node is not valid; try again when it is renewed")]
    NotLeased,
    /// Only one node record can be pending.
    #[error("the previous write of the lease is not finished; try again when it is")]
    Undecided,
    /// There are so many partitions and views that the lease object would be too large.
    #[error("the offsets of all ranges are too large for the lease; commit the ranges one by one")]
    TooLarge,
}

impl Steward {
    /// Advances ranges that have no new rows since their last part, with the next lease renewal; confirmed by
    /// [`Effect::Recorded`]. `stands` lists their current positions.
    ///
    /// They advance to the positions that all of them have reached, so that one offset vector describes them. A range
    /// behind the durable offsets of another is still being rebuilt and is skipped, as is a range with a pending
    /// manifest write.
    pub fn stand(&mut self, now: Monotonic, stands: &[(RangeId, PartitionPositions)]) -> Result<(), StandError> {
        if !self.is_running() || !self.is_leased(now) {
            return Err(StandError::NotLeased);
        }
        if self.standing.is_some() {
            return Err(StandError::Undecided);
        }
        let may_stand =
            |(range, _): &&(RangeId, PartitionPositions)| self.tenure(*range).is_some_and(Tenure::may_stand);
        let mut level: Vec<&(RangeId, PartitionPositions)> = stands.iter().filter(may_stand).collect();
        let mut durable = OffsetVector::default();
        let manifests = level.iter().filter_map(|(range, _)| self.manifest(*range));
        manifests.for_each(|manifest| durable.raise(&offsets(&manifest.positions)));
        level.retain(|(_, stands)| offsets(stands).covers(&durable));
        let positions = common(level.iter().map(|(_, stands)| stands));
        let ranges: Vec<RangeId> = level.into_iter().map(|(range, _)| *range).collect();

        let mut record = NodeRecord::default();
        if !ranges.is_empty() {
            record.add(&positions, ranges.iter().filter_map(|range| self.manifest(*range)));
        }
        let others = self.tenures.iter().filter_map(Tenure::recorded);
        for manifest in others.filter(|manifest| !ranges.contains(&manifest.range)) {
            record.add(&manifest.positions, [manifest]);
        }
        if !self.lease.as_mut().is_some_and(|lease| lease.carry(record)) {
            return Err(StandError::TooLarge);
        }
        for range in &ranges {
            self.tenure_mut(*range).into_iter().for_each(|tenure| tenure.stand(&positions));
        }
        self.standing = Some(ranges);
        Ok(())
    }

    /// Emits [`Effect::Recorded`] once the node record is stored.
    pub(super) fn recorded(&mut self, out: &mut Vec<Effect>) {
        if self.standing.is_some() && self.lease.as_ref().is_some_and(|lease| lease.has_recorded()) {
            out.extend(self.standing.take().map(|ranges| Effect::Recorded { ranges }));
        }
    }
}
