//! Schedules the snapshots of owned ranges. The caller reports the outcome of each attempt.
//!
//! The replay after a crash is bounded in time and records: a range is due once per interval, or earlier after a given
//! number of records.
//!
//! Snapshots are spread over the interval, and at most [`SNAPSHOT_SCANS_MAX`] run at once, which bounds the memory for
//! copied pages and pending parts. A failed snapshot is retried soon. While the store is unavailable, running snapshots
//! wait and block new ones.
//!
//! Idle ranges need no snapshot. The node instead writes one *node record* into its lease, which advances the offsets
//! of all idle ranges together. The node record is unrelated to log records.

use std::collections::BTreeMap;

use featuregrid_protocol::limits::{SNAPSHOT_RETRY_AFTER, SNAPSHOT_SCANS_MAX};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

/// Intervals without a snapshot before an alarm is raised; leaves room for a failure and its retry.
const ALARM_INTERVALS: i64 = 3;

#[derive(Clone, Debug)]
pub struct SnapshotScheduler {
    interval: Span,
    /// The number of log records after which a range is due regardless of time.
    records: u64,
    schedules: BTreeMap<RangeId, RangeSchedule>,
    /// When the node record is due.
    node_record_due: MonotonicTime,
    /// When the pending write of the node record started.
    node_record_begun: Option<MonotonicTime>,
}

#[derive(Clone, Copy, Debug)]
struct RangeSchedule {
    due: MonotonicTime,
    /// The earliest time for a retry after a failure.
    retry_at: MonotonicTime,
    /// When the running attempt started.
    begun: Option<MonotonicTime>,
    /// When the latest durable state was captured.
    durable: MonotonicTime,
    /// The number of applied log records at the start of the last completed attempt.
    applied: u64,
    /// The value of [`RangeSchedule::applied`] if the running attempt succeeds.
    applied_next: u64,
}

impl RangeSchedule {
    /// Completes an attempt and schedules the next one an interval later.
    fn done(&mut self, now: MonotonicTime, begun: MonotonicTime, interval: Span) {
        self.applied = self.applied_next;
        // Counting from the due time keeps the ranges spread out, even if an attempt began late. But an attempt may
        // also begin early, because of the number of log records. The interval then counts from its start.
        let interval_start = self.due.min(begun);
        self.due = now.max(interval_start + interval);
    }
}

/// Evenly spaced times within the next interval, the last at its end.
fn spread(now: MonotonicTime, interval: Span, schedules: usize) -> impl Iterator<Item = MonotonicTime> {
    let apart = interval.0 / schedules.max(1) as i64;
    (1..).map(move |place| now + Span(apart * place))
}

impl SnapshotScheduler {
    /// Each range is due once per `interval` and once per `records` log records.
    #[must_use]
    pub fn new(interval: Span, records: u64) -> Self {
        Self {
            interval,
            records,
            schedules: BTreeMap::new(),
            node_record_due: MonotonicTime::MIN,
            node_record_begun: None,
        }
    }

    /// Adds newly owned ranges. `applied` is the number of log records applied so far.
    fn add_ranges(&mut self, now: MonotonicTime, applied: u64, ranges: impl ExactSizeIterator<Item = RangeId>) {
        // Transferred ranges arrive one by one; they must not keep postponing the node record.
        if self.schedules.is_empty() {
            self.node_record_due = now + self.interval;
        }
        for (due, range) in spread(now, self.interval, ranges.len()).zip(ranges) {
            let schedule =
                RangeSchedule { due, retry_at: now, begun: None, durable: now, applied, applied_next: applied };
            self.schedules.insert(range, schedule);
        }
    }

    /// Schedules exactly these ranges from now on.
    pub fn set_ranges(&mut self, now: MonotonicTime, applied: u64, ranges: &RangeSet) {
        self.schedules.retain(|range, _| ranges.contains(*range));
        let new: Vec<RangeId> = ranges.iter().filter(|range| !self.schedules.contains_key(range)).collect();
        self.add_ranges(now, applied, new.into_iter());
    }

    /// Changes the interval and spreads the snapshots over it again.
    pub fn set_interval(&mut self, now: MonotonicTime, interval: Span) {
        self.interval = interval;
        self.node_record_due = now + interval;
        for (due, schedule) in spread(now, interval, self.schedules.len()).zip(self.schedules.values_mut()) {
            schedule.due = due;
        }
    }

    /// Forgets the running attempts, whose results will not come. The ranges stay due.
    pub fn abandon_attempts(&mut self) {
        for schedule in self.schedules.values_mut() {
            schedule.begun = None;
        }
        self.node_record_begun = None;
    }

    /// Makes all ranges and the node record due now.
    pub fn make_all_due(&mut self, now: MonotonicTime) {
        for schedule in self.schedules.values_mut() {
            schedule.due = schedule.due.min(now);
        }
        self.node_record_due = self.node_record_due.min(now);
    }

    /// Returns the next due range and marks it as running. `applied` is the number of log records applied so far.
    pub fn begin(&mut self, now: MonotonicTime, applied: u64) -> Option<RangeId> {
        if self.in_progress() >= SNAPSHOT_SCANS_MAX {
            return None;
        }

        let records = self.records;
        let is_due = |schedule: &RangeSchedule| {
            schedule.retry_at <= now && (schedule.due <= now || applied.saturating_sub(schedule.applied) >= records)
        };
        let waiting = self.schedules.iter_mut().filter(|(_, schedule)| schedule.begun.is_none() && is_due(schedule));
        let (range, schedule) = waiting.min_by_key(|(range, schedule)| (schedule.due, **range))?;

        schedule.begun = Some(now);
        schedule.applied_next = applied;
        Some(*range)
    }

    /// Records the outcome of an attempt.
    pub fn finish(&mut self, now: MonotonicTime, range: RangeId, is_durable: bool) {
        let Some(schedule) = self.schedules.get_mut(&range) else { return };
        let Some(begun) = schedule.begun.take() else { return };
        if is_durable {
            schedule.durable = begun;
            schedule.done(now, begun, self.interval);
        } else {
            schedule.retry_at = now + SNAPSHOT_RETRY_AFTER.min(self.interval);
            schedule.due = schedule.retry_at;
        }
    }

    /// Ends an attempt for a range without new rows; the node record advances it.
    pub fn finish_idle(&mut self, now: MonotonicTime, range: RangeId) {
        if let Some(schedule) = self.schedules.get_mut(&range)
            && let Some(begun) = schedule.begun.take()
        {
            schedule.done(now, begun, self.interval);
        }
    }

    /// Returns whether the node record is due and, if so, marks its write as pending.
    pub fn begin_record(&mut self, now: MonotonicTime) -> bool {
        let begins = self.node_record_begun.is_none() && self.node_record_due <= now;
        if begins {
            self.node_record_begun = Some(now);
        }
        begins
    }

    /// Ends the write of the node record: `ranges` are durable as of its start. `None` means that it failed.
    pub fn finish_record(&mut self, now: MonotonicTime, ranges: Option<&[RangeId]>) {
        let Some(begun) = self.node_record_begun.take() else { return };
        let Some(ranges) = ranges else {
            self.node_record_due = now + SNAPSHOT_RETRY_AFTER.min(self.interval);
            return;
        };

        self.node_record_due = now + self.interval;
        for range in ranges {
            if let Some(schedule) = self.schedules.get_mut(range) {
                schedule.durable = schedule.durable.max(begun);
            }
        }
    }

    #[must_use]
    pub fn in_progress(&self) -> usize {
        self.schedules.values().filter(|schedule| schedule.begun.is_some()).count()
    }

    /// The age of the oldest durable state, a lower bound for the replay after a crash.
    #[must_use]
    pub fn oldest(&self, now: MonotonicTime) -> Span {
        self.schedules.values().map(|schedule| now - schedule.durable).max().unwrap_or(Span(0))
    }

    /// Whether a range has had no snapshot for `ALARM_INTERVALS` intervals.
    #[must_use]
    pub fn is_overdue(&self, now: MonotonicTime) -> bool {
        self.oldest(now).0 > self.interval.0.saturating_mul(ALARM_INTERVALS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Span = Span::seconds(64);

    fn at(seconds: i64) -> MonotonicTime {
        MonotonicTime(0) + Span::seconds(seconds)
    }

    #[test]
    fn snapshots_are_spread_over_the_interval() {
        let mut scheduler = SnapshotScheduler::new(INTERVAL, u64::MAX);
        scheduler.add_ranges(at(0), 0, RangeId::split_evenly(64).into_iter());
        let mut begun = Vec::new();
        for second in 1..=192 {
            while let Some(range) = scheduler.begin(at(second), 0) {
                begun.push((second, range.index()));
                scheduler.finish(at(second), range, true);
            }
        }
        let expected: Vec<(i64, usize)> = (1..=192).map(|second| (second, (second as usize - 1) % 64)).collect();
        assert_eq!(begun, expected);
        assert!(!scheduler.is_overdue(at(192)));
    }

    #[test]
    fn unavailable_store_blocks_new_attempts() {
        let mut scheduler = SnapshotScheduler::new(INTERVAL, u64::MAX);
        scheduler.add_ranges(at(0), 0, RangeId::split_evenly(16).into_iter());
        let begun: Vec<RangeId> = std::iter::from_fn(|| scheduler.begin(at(100), 0)).collect();
        assert_eq!((begun.len(), scheduler.in_progress()), (SNAPSHOT_SCANS_MAX, SNAPSHOT_SCANS_MAX));
        assert!(!scheduler.is_overdue(at(192)));
        assert!(scheduler.is_overdue(at(193)));
        for range in &begun {
            scheduler.finish(at(200), *range, false);
        }
        // Those that failed come after the ones that have waited longer.
        let next: Vec<RangeId> = std::iter::from_fn(|| scheduler.begin(at(201), 0)).collect();
        assert!(next.iter().all(|range| !begun.contains(range)));
        for range in next {
            scheduler.finish(at(201), range, true);
        }
        scheduler.set_ranges(
            at(201),
            0,
            &RangeId::split_evenly(16).into_iter().filter(|range| *range != begun[0]).collect(),
        );
        let again: Vec<RangeId> = std::iter::from_fn(|| scheduler.begin(at(202), 0)).collect();
        assert!(!again.contains(&begun[0]));
        assert_eq!(scheduler.oldest(at(202)), Span::seconds(202));
    }

    #[test]
    fn idle_ranges_are_as_old_as_the_node_record() {
        let mut scheduler = SnapshotScheduler::new(INTERVAL, u64::MAX);
        let ranges = RangeId::split_evenly(2);
        scheduler.add_ranges(at(0), 0, ranges.iter().copied());
        for second in [32, 64] {
            let range = scheduler.begin(at(second), 0).unwrap();
            scheduler.finish_idle(at(second), range);
        }
        assert_eq!((scheduler.in_progress(), scheduler.oldest(at(64))), (0, INTERVAL));
        assert!(!scheduler.begin_record(at(63)) && scheduler.begin_record(at(64)) && !scheduler.begin_record(at(65)));
        scheduler.finish_record(at(66), Some(&ranges));
        assert_eq!(scheduler.oldest(at(66)), Span::seconds(2));
        assert!(!scheduler.begin_record(at(129)) && scheduler.begin_record(at(130)));
        // A failed write is retried soon and does not reduce the age.
        scheduler.finish_record(at(131), None);
        assert_eq!(scheduler.oldest(at(131)), Span::seconds(67));
        assert!(scheduler.begin_record(at(132)));
    }

    #[test]
    fn make_all_due_starts_snapshots_immediately() {
        let mut scheduler = SnapshotScheduler::new(INTERVAL, u64::MAX);
        scheduler.add_ranges(at(0), 0, RangeId::split_evenly(2).into_iter());
        assert_eq!(scheduler.begin(at(1), 0), None);
        scheduler.make_all_due(at(1));
        assert!(scheduler.begin(at(1), 0).is_some() && scheduler.begin(at(1), 0).is_some());
    }

    #[test]
    fn record_limit_triggers_an_early_snapshot() {
        let mut scheduler = SnapshotScheduler::new(INTERVAL, 1_000);
        scheduler.add_ranges(at(0), 500, RangeId::split_evenly(1).into_iter());
        assert_eq!(scheduler.begin(at(1), 1_499), None);
        let range = scheduler.begin(at(1), 1_500).unwrap();
        scheduler.finish(at(2), range, false);
        assert_eq!(scheduler.begin(at(2), 2_000), None, "a retry waits for the backoff");
        assert_eq!(scheduler.begin(at(3), 2_000), Some(range));
        scheduler.finish(at(4), range, true);
        assert_eq!((scheduler.begin(at(4), 2_999), scheduler.begin(at(4), 3_000)), (None, Some(range)));
        scheduler.finish(at(5), range, true);
        assert_eq!(scheduler.begin(at(67), 3_001), None);
        assert_eq!(scheduler.begin(at(68), 3_001), Some(range), "an interval after the last one began");
    }
}
