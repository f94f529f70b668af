//! Assigns each record of an undated table's topic the time from which its row is valid (`docs/internals/protocols.md`,
//! section T, rule R6). An *undated* table has no time column. Each record is a *version* of its row.

use std::collections::BTreeMap;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::Timestamp;

/// The clock of one load. A row is valid from the timestamp of its record, clamped to the period in which the record
/// can have arrived. So an event sees the rows that came before it, and a producer's wrong clock cannot hide an update
/// (trace T5 in `docs/internals/protocols.md`).
pub(super) struct VersionClock {
    /// The lower bound of the assigned times.
    earliest: Timestamp,
    now: Timestamp,
    /// The last assigned time by partition number. Times never decrease within a partition.
    last: BTreeMap<u32, Timestamp>,
}

impl VersionClock {
    /// `at_end` is when the loader was last at the end of the topic, so the new records arrived after it.
    pub(super) fn new(newest_version: Timestamp, at_end: Timestamp, now: Timestamp) -> Self {
        Self { earliest: newest_version.max(at_end.min(now)), now, last: BTreeMap::new() }
    }

    pub(super) fn time(&mut self, partition: u32, timestamp: Timestamp) -> Timestamp {
        let last = self.last.entry(partition).or_insert(self.earliest);
        // The mutation is a deliberate bug that only the simulator turns on.
        *last = if enabled(Mutation::T5ProducerClock) { timestamp } else { timestamp.min(self.now).max(*last) };
        *last
    }

    /// An upper bound on the times of all versions so far.
    pub(super) fn newest(&self) -> Timestamp {
        self.last.values().copied().fold(self.earliest, Timestamp::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_counts_from_its_timestamp_within_the_time_of_its_arrival() {
        let mut clock = VersionClock::new(Timestamp(5), Timestamp(10), Timestamp(20));
        let times =
            [(0, 1), (0, 15), (0, 12), (1, 12), (1, 99)].map(|(number, at)| clock.time(number, Timestamp(at)).0);
        assert_eq!((times, clock.newest().0), ([10, 15, 15, 12, 20], 20));
        // The previous loader's clock was ahead.
        assert_eq!(VersionClock::new(Timestamp(30), Timestamp(40), Timestamp(20)).time(0, Timestamp(15)).0, 30);
    }
}
