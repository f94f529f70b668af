//! Gives the records of a topic the times from which their rows count, in an undated table (PROTOCOLS T R6).

use std::collections::BTreeMap;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::Timestamp;

/// For one load. A row counts from the timestamp of its record, as far as the record can have arrived then. So an event
/// sees the rows that came before it, and the clock of a producer cannot hide an update (trace T5).
pub(super) struct VersionClock {
    earliest: Timestamp,
    now: Timestamp,
    /// By the number of a partition, in which times never fall.
    last: BTreeMap<u32, Timestamp>,
}

impl VersionClock {
    /// The topic did not have these records at `at_end`.
    pub(super) fn new(newest_version: Timestamp, at_end: Timestamp, now: Timestamp) -> Self {
        Self { earliest: newest_version.max(at_end.min(now)), now, last: BTreeMap::new() }
    }

    pub(super) fn time(&mut self, partition: u32, timestamp: Timestamp) -> Timestamp {
        let last = self.last.entry(partition).or_insert(self.earliest);
        *last = if enabled(Mutation::T5ProducerClock) { timestamp } else { timestamp.min(self.now).max(*last) };
        *last
    }

    /// No version so far has a later time.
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
