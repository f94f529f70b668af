//! Assigns each record of an undated table's topic the time from which its row is valid (`docs/internals/protocols.md`,
//! section T, rule R6). An *undated* table has no time column. Each record is a *version* of its row.

use std::collections::BTreeMap;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::{Span, Timestamp};

/// How long a record may take from its producer to the topic, and still be valid from its own timestamp.
pub(super) const USUAL_TRANSIT: Span = Span::seconds(2);
/// The number of rows whose times are remembered, which takes about 2 MB.
const RECENT_ROWS_MAX: usize = 1 << 16;
/// How far a producer's clock may be ahead of the loader's without a warning.
const USUAL_SKEW: Span = Span::millis(100);

/// Whether a version's `time` is notably different from the `timestamp` of its record, if that has one.
pub(super) fn is_redated(timestamp: Timestamp, time: Timestamp) -> bool {
    timestamp != Timestamp::MAX && (timestamp > time + USUAL_SKEW || timestamp < time - USUAL_TRANSIT)
}

/// The times of a table's newest versions, which the loader keeps in memory between loads. With these, a record that
/// another row's record has overtaken can keep its timestamp, while the times of each row still never decrease.
#[derive(Debug)]
pub(super) struct RecentVersions {
    by_row: BTreeMap<KeyHash, Timestamp>,
    /// An upper bound on the times of all other rows.
    floor: Timestamp,
    newest: Timestamp,
}

impl RecentVersions {
    /// For a loader that only knows the time of the table's newest version.
    pub(super) fn up_to(newest: Timestamp) -> Self {
        Self { by_row: BTreeMap::new(), floor: newest, newest }
    }

    /// Adds a version, and returns its time.
    fn add(&mut self, row: KeyHash, sent: Timestamp) -> Timestamp {
        if self.by_row.len() == RECENT_ROWS_MAX {
            self.forget_older_half();
        }
        let time = self.by_row.entry(row).or_insert(self.floor);
        *time = sent.max(*time);
        self.newest = self.newest.max(*time);
        *time
    }

    fn forget_older_half(&mut self) {
        let mut times = Vec::from_iter(self.by_row.values().copied());
        let (_, median, _) = times.select_nth_unstable(self.by_row.len() / 2);
        self.forget_until(*median);
    }

    fn forget_until(&mut self, time: Timestamp) {
        self.floor = self.floor.max(time.min(self.newest));
        self.by_row.retain(|_, version| *version > time);
    }
}

/// The clock of one load. A row is valid from the timestamp of its record, clamped to the period in which the record
/// can have been sent. So an event sees the rows that came before it, and a producer's wrong clock cannot hide an
/// update (trace T5 in `docs/internals/protocols.md`).
pub(super) struct VersionClock {
    versions: RecentVersions,
    /// When the loader was last at the end of the topic, so the new records arrived after it.
    at_end: Timestamp,
    /// How long a record may have been on its way.
    transit: Span,
    now: Timestamp,
    /// By partition number, a time after which the next record arrived.
    arrivals: BTreeMap<u32, Timestamp>,
}

impl VersionClock {
    pub(super) fn new(mut versions: RecentVersions, at_end: Timestamp, transit: Span, now: Timestamp) -> Self {
        let at_end = at_end.min(now);
        // No new version is dated before this time.
        versions.forget_until(at_end - transit);
        Self { versions, at_end, transit, now, arrivals: BTreeMap::new() }
    }

    /// The time of the next version in a partition. `key` is the canonical key of its row.
    pub(super) fn time(&mut self, partition: u32, key: &[u8], timestamp: Timestamp) -> Timestamp {
        let arrived_after = self.arrivals.entry(partition).or_insert(self.at_end);
        let is_plausible = timestamp >= *arrived_after - self.transit;
        let sent = if is_plausible { timestamp.min(self.now) } else { *arrived_after };
        *arrived_after = sent.max(*arrived_after);

        let time = self.versions.add(KeyHash::of(key), sent);
        // The mutation is a deliberate bug that only the simulator turns on.
        if enabled(Mutation::T5ProducerClock) { timestamp } else { time }
    }

    /// The time of the newest version so far.
    pub(super) fn newest(&self) -> Timestamp {
        self.versions.newest
    }

    pub(super) fn into_versions(self) -> RecentVersions {
        self.versions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(versions: RecentVersions, at_end: i64, transit: i64, now: i64) -> VersionClock {
        VersionClock::new(versions, Timestamp(at_end), Span(transit), Timestamp(now))
    }

    fn time(clock: &mut VersionClock, partition: u32, key: &str, timestamp: i64) -> i64 {
        clock.time(partition, key.as_bytes(), Timestamp(timestamp)).0
    }

    #[test]
    fn a_row_counts_from_its_timestamp_within_the_time_of_its_arrival() {
        let mut load = clock(RecentVersions::up_to(Timestamp(5)), 10, 0, 20);
        let records = [(0, "a", 1), (0, "b", 15), (0, "c", 12), (1, "d", 12), (1, "e", 99)];
        let times = records.map(|(partition, key, timestamp)| time(&mut load, partition, key, timestamp));
        assert_eq!((times, load.newest().0), ([10, 15, 15, 12, 20], 20));
        // The previous loader's clock was ahead.
        let mut load = clock(RecentVersions::up_to(Timestamp(30)), 40, 0, 20);
        assert_eq!(time(&mut load, 0, "a", 15), 30);
    }

    #[test]
    fn a_record_that_was_on_its_way_during_a_poll_keeps_its_timestamp() {
        let mut load = clock(RecentVersions::up_to(Timestamp(5)), 10, 3, 20);
        assert_eq!((time(&mut load, 0, "a", 7), load.newest().0), (7, 7));
        assert_eq!(time(&mut load, 0, "b", 6), 10);
    }

    #[test]
    fn an_overtaken_record_keeps_its_timestamp_unless_its_own_row_has_overtaken_it() {
        let mut first = clock(RecentVersions::up_to(Timestamp(0)), 10, 8, 20);
        assert_eq!([time(&mut first, 0, "a", 19), time(&mut first, 0, "b", 18)], [19, 18]);

        let mut second = clock(first.into_versions(), 20, 8, 30);
        assert_eq!([time(&mut second, 1, "c", 15), time(&mut second, 1, "a", 16)], [15, 19]);
    }

    #[test]
    fn the_times_of_a_forgotten_row_do_not_decrease() {
        let rows = 2 * RECENT_ROWS_MAX as i64;
        let mut load = clock(RecentVersions::up_to(Timestamp(0)), 0, rows, rows);
        for row in 0..rows {
            assert_eq!(time(&mut load, 0, &row.to_string(), row), row);
            assert!(load.versions.by_row.len() <= RECENT_ROWS_MAX);
        }
        assert!(time(&mut load, 1, "1000", 1) >= 1000);
    }
}
