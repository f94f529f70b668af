//! Ranges without news move on together, in the record that the node's lease carries (PROTOCOLS C5): no object is written for
//! them. Knows no page; the shell says to which ranges no row came.

use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::{OffsetVector, Positions, common, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::Steward;
use crate::ownership::{Effect, Tenure};
use crate::ports::Monotonic;

/// Why no range moved on. What was durable still is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StandError {
    /// No effect without a valid lease.
    #[error("the lease of this node is not valid; try again when it is renewed")]
    NotLeased,
    /// One record is on its way at a time.
    #[error("the previous write of the lease is not finished; try again when it is")]
    Undecided,
    /// The grid has so many partitions and views that a renewal would be too large.
    #[error("the offsets of all ranges are too large for the lease; commit the ranges one by one")]
    TooLarge,
}

impl Steward {
    /// Moves ranges on to which no row came since their parts, with the next renewal of the lease; answered by
    /// [`Effect::Recorded`]. `stands` says where their states stand.
    ///
    /// They go to what all of them have reached, so that one vector of offsets says where they stand. Who is behind what is
    /// durable of others is still being rebuilt, and does not hold them up; a range whose manifest is being written waits.
    ///
    /// # Errors
    /// See [`StandError`].
    pub fn stand(&mut self, now: Monotonic, stands: &[(RangeId, Positions)]) -> Result<(), StandError> {
        if !self.is_running() || !self.is_leased(now) {
            return Err(StandError::NotLeased);
        }
        if self.standing.is_some() {
            return Err(StandError::Undecided);
        }
        let may_stand = |(range, _): &&(RangeId, Positions)| self.tenure(*range).is_some_and(Tenure::may_stand);
        let mut level: Vec<&(RangeId, Positions)> = stands.iter().filter(may_stand).collect();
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

    /// Says so once the record stands.
    pub(super) fn recorded(&mut self, out: &mut Vec<Effect>) {
        if self.standing.is_some() && self.lease.as_ref().is_some_and(|lease| lease.has_recorded()) {
            out.extend(self.standing.take().map(|ranges| Effect::Recorded { ranges }));
        }
    }
}
