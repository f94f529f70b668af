//! Assigns each record of an undated table's topic the time from which its row is valid (`docs/internals/protocols.md`,
//! section T, rule R6). An *undated* table has no time column. Each record is a *version* of its row.

use std::collections::BTreeMap;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::{Span, Timestamp};

/// How long a record may take from its producer to the topic, and still be valid from its own timestamp.
pub(super) const USUAL_TRANSIT: Span = Span::seconds(2);

/// The clock of one load. A row is valid from the timestamp of its record, clamped to the period in which the record
/// can have been sent. So an event sees the rows that came before it, and a producer's wrong clock cannot hide an
/// update (trace T5 in `docs/internals/protocols.md`).
pub(super) struct VersionClock {
    /// The time of the newest version from earlier loads.
    newest_version: Timestamp,
    /// When the loader was last at the end of the topic, so the new records arrived after it.
    at_end: Timestamp,
    /// A record may have been on its way for this long at `at_end`.
    transit: Span,
    now: Timestamp,
    /// The last assigned time by partition number. Times never decrease within a partition.
    last: BTreeMap<u32, Timestamp>,
}

impl VersionClock {
    pub(super) fn new(newest_version: Timestamp, at_end: Timestamp, transit: Span, now: Timestamp) -> Self {
        Self { newest_version, at_end: at_end.min(now), transit, now, last: BTreeMap::new() }
    }

    pub(super) fn time(&mut self, partition: u32, timestamp: Timestamp) -> Timestamp {
        let is_plausible = timestamp >= self.at_end - self.transit;
        let sent = if is_plausible { timestamp.min(self.now) } else { self.at_end };
        let last = self.last.entry(partition).or_insert(self.newest_version);
        // The mutation is a deliberate bug that only the simulator turns on.
        *last = if enabled(Mutation::T5ProducerClock) { timestamp } else { sent.max(*last) };
        *last
    }

    /// The time of the newest version so far.
    pub(super) fn newest(&self) -> Timestamp {
        self.last.values().copied().fold(self.newest_version, Timestamp::max)
    }

    /// The time of a version whose record has no plausible timestamp.
    pub(super) fn earliest_arrival(&self) -> Timestamp {
        self.newest().max(self.at_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_counts_from_its_timestamp_within_the_time_of_its_arrival() {
        let mut clock = VersionClock::new(Timestamp(5), Timestamp(10), Span(0), Timestamp(20));
        let times =
            [(0, 1), (0, 15), (0, 12), (1, 12), (1, 99)].map(|(number, at)| clock.time(number, Timestamp(at)).0);
        assert_eq!((times, clock.newest().0), ([10, 15, 15, 12, 20], 20));
        // The previous loader's clock was ahead.
        let mut clock = VersionClock::new(Timestamp(30), Timestamp(40), Span(0), Timestamp(20));
        assert_eq!(clock.time(0, Timestamp(15)).0, 30);
    }

    #[test]
    fn a_record_that_was_on_its_way_during_a_poll_keeps_its_timestamp() {
        let mut clock = VersionClock::new(Timestamp(5), Timestamp(10), Span(3), Timestamp(20));
        assert_eq!((clock.time(0, Timestamp(7)).0, clock.newest().0), (7, 7));
        assert_eq!(clock.time(0, Timestamp(6)).0, 10);
    }
}
