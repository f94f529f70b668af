//! The place in the log at which a change of the definitions takes effect: offsets, and the maximum event times before
//! them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{OffsetVector, PartitionPosition};
use crate::ids::{Offset, PartitionId, SourceId};
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivationPoint {
    pub offsets: OffsetVector,
    /// The maximum event time before each offset. Absent for offsets that were reported or stored at format level 1.
    pub maxima: BTreeMap<PartitionId, Timestamp>,
}

impl ActivationPoint {
    /// The start offsets of partitions, before which no event counts.
    #[must_use]
    pub fn start(offsets: OffsetVector) -> Self {
        let maxima = offsets.0.keys().map(|partition| (*partition, Timestamp::MIN)).collect();
        Self { offsets, maxima }
    }

    /// The furthest of these positions in each partition. Ignores the virtual partitions that track backfill progress.
    #[must_use]
    pub fn furthest<'p>(positions: impl IntoIterator<Item = (&'p PartitionId, &'p PartitionPosition)>) -> Self {
        let mut point = Self::default();
        for (partition, position) in positions.into_iter().filter(|(partition, _)| !partition.is_backfill()) {
            point.raise_partition(*partition, position.next, Some(position.max));
        }
        point
    }

    /// Raises every partition to at least `other`'s offset.
    pub fn raise(&mut self, other: &Self) {
        for (partition, next) in &other.offsets.0 {
            self.raise_partition(*partition, *next, other.maxima.get(partition).copied());
        }
    }

    /// Raises each partition of `source` to the one with the same number in `other`.
    pub(crate) fn raise_source(&mut self, source: SourceId, other: SourceId) {
        for (partition, next) in self.offsets.0.clone().into_iter().filter(|(id, _)| id.source() == other) {
            self.raise_partition(partition.in_source(source), next, self.maxima.get(&partition).copied());
        }
    }

    fn raise_partition(&mut self, partition: PartitionId, next: Offset, max: Option<Timestamp>) {
        let offset = self.offsets.0.entry(partition).or_default();
        let current_max = self.maxima.get(&partition).copied();
        // At equal offsets, a known maximum wins, because `Some` is greater than `None`.
        if next > *offset || (next == *offset && max > current_max) {
            *offset = next;
            match max {
                Some(max) => self.maxima.insert(partition, max),
                None => self.maxima.remove(&partition),
            };
        }
    }

    /// The time of the source's newest event before this point: [`Timestamp::MIN`] if it has none, `None` if unknown.
    #[must_use]
    pub fn max_event_time(&self, source: SourceId) -> Option<Timestamp> {
        let mut newest = Timestamp::MIN;
        for partition in self.offsets.0.keys().filter(|partition| partition.source() == source) {
            newest = newest.max(*self.maxima.get(partition)?);
        }
        Some(newest)
    }
}

impl From<OffsetVector> for ActivationPoint {
    fn from(offsets: OffsetVector) -> Self {
        Self { offsets, maxima: BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn maximum_is_that_of_the_furthest_offset_or_unknown(
            reports in prop::collection::vec((0u64..5, any::<bool>()), 1..6),
        ) {
            let max_before = |next: u64| Timestamp(next as i64 * 10);
            let mut point = ActivationPoint::default();
            for (next, is_known) in &reports {
                point.raise_partition(PartitionId(0), *next, is_known.then(|| max_before(*next)));
            }
            let furthest = reports.iter().map(|(next, _)| *next).max().unwrap();
            let expected = reports.contains(&(furthest, true)).then(|| max_before(furthest));
            prop_assert_eq!(point.offsets.get(PartitionId(0)), furthest);
            prop_assert_eq!(point.max_event_time(SourceId(0)), expected);
            prop_assert_eq!(point.max_event_time(SourceId(1)), Some(Timestamp::MIN));
        }
    }
}
