//! Schedules the snapshots of owned ranges. The caller reports the outcome of each attempt.
//!
//! The replay after a crash is bounded in time and records: a range is due once per interval, or earlier after a given
//! number of records.
//!
//! Snapshots are spread over the interval, and at most [`SNAPSHOT_SCANS_MAX`] run at once, which bounds the memory for copied
//! pages and pending parts. A failed snapshot is retried soon. While the store is unavailable, running snapshots wait
//! and block new ones. Idle ranges need no snapshot: the node record advances all of them at once.

use std::collections::BTreeMap;

use featuregrid_protocol::limits::{SNAPSHOT_RETRY_AFTER, SNAPSHOT_SCANS_MAX};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

/// Intervals without a snapshot before an alarm is raised; leaves room for a failure and its retry.
const ALARM_INTERVALS: i64 = 3;

#[derive(Clone, Debug)]
pub struct Cadence {
    interval: Span,
    /// The number of log records after which a range is due regardless of time.
    records: u64,
    turns: BTreeMap<RangeId, Turn>,
    /// When the node's record is due.
    record_due: MonotonicTime,
    /// When the pending write of the node record started.
    recording: Option<MonotonicTime>,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    due: MonotonicTime,
    /// The earliest time for a retry after a failure.
    rests: MonotonicTime,
    /// When the running attempt started.
    begun: Option<MonotonicTime>,
    /// When the latest durable state was captured; `applied` is the record count at that time.
    durable: MonotonicTime,
    applied: u64,
    /// The value of [`Turn::applied`] if the running attempt succeeds.
    applied_next: u64,
}

impl Turn {
    /// Completes an attempt and schedules the next one an interval later.
    fn done(&mut self, now: MonotonicTime, begun: MonotonicTime, interval: Span) {
        self.applied = self.applied_next;
        // After an early snapshot the interval counts from its start, not from its due time.
        self.due = now.max(self.due.min(begun) + interval);
    }
}

/// Evenly spaced times within the next interval, the last at its end.
fn spread(now: MonotonicTime, interval: Span, turns: usize) -> impl Iterator<Item = MonotonicTime> {
    let apart = interval.0 / turns.max(1) as i64;
    (1..).map(move |place| now + Span(apart * place))
}

impl Cadence {
    /// Each range is due once per `interval` and once per `records` log records.
    #[must_use]
    pub fn new(interval: Span, records: u64) -> Self {
        Self { interval, records, turns: BTreeMap::new(), record_due: MonotonicTime::MIN, recording: None }
    }

    /// Adds newly owned ranges. `applied` is the number of log records applied so far.
    pub fn own(&mut self, now: MonotonicTime, applied: u64, ranges: impl ExactSizeIterator<Item = RangeId>) {
        // Transferred ranges arrive one by one; they must not keep postponing the node record.
        if self.turns.is_empty() {
            self.record_due = now + self.interval;
        }
        for (due, range) in spread(now, self.interval, ranges.len()).zip(ranges) {
            let turn = Turn { due, rests: now, begun: None, durable: now, applied, applied_next: applied };
            self.turns.insert(range, turn);
        }
    }

    /// Changes the interval and spreads the snapshots over it again.
    pub fn set_interval(&mut self, now: MonotonicTime, interval: Span) {
        (self.interval, self.record_due) = (interval, now + interval);
        for (due, turn) in spread(now, interval, self.turns.len()).zip(self.turns.values_mut()) {
            turn.due = due;
        }
    }

    pub fn disown(&mut self, range: RangeId) {
        self.turns.remove(&range);
    }

    /// Makes all ranges and the node record due now.
    pub fn hurry(&mut self, now: MonotonicTime) {
        self.turns.values_mut().for_each(|turn| turn.due = turn.due.min(now));
        self.record_due = self.record_due.min(now);
    }

    /// Returns the next due range and marks it as running. `applied` is the number of log records applied so far.
    pub fn begin(&mut self, now: MonotonicTime, applied: u64) -> Option<RangeId> {
        if self.under_way() >= SNAPSHOT_SCANS_MAX {
            return None;
        }
        let records = self.records;
        let is_due =
            |turn: &Turn| turn.rests <= now && (turn.due <= now || applied.saturating_sub(turn.applied) >= records);
        let waiting = self.turns.iter_mut().filter(|(_, turn)| turn.begun.is_none() && is_due(turn));
        let (range, turn) = waiting.min_by_key(|(range, turn)| (turn.due, **range))?;
        (turn.begun, turn.applied_next) = (Some(now), applied);
        Some(*range)
    }

    /// Records the outcome of an attempt.
    pub fn ended(&mut self, now: MonotonicTime, range: RangeId, is_durable: bool) {
        let Some(turn) = self.turns.get_mut(&range) else { return };
        let Some(begun) = turn.begun.take() else { return };
        if is_durable {
            turn.durable = begun;
            turn.done(now, begun, self.interval);
        } else {
            turn.rests = now + SNAPSHOT_RETRY_AFTER.min(self.interval);
            turn.due = turn.rests;
        }
    }

    /// Ends an attempt for a range without new rows; the node record advances it.
    pub fn was_quiet(&mut self, now: MonotonicTime, range: RangeId) {
        if let Some(turn) = self.turns.get_mut(&range)
            && let Some(begun) = turn.begun.take()
        {
            turn.done(now, begun, self.interval);
        }
    }

    /// Returns whether the node record is due and, if so, marks its write as pending.
    pub fn begin_record(&mut self, now: MonotonicTime) -> bool {
        let begins = self.recording.is_none() && self.record_due <= now;
        if begins {
            self.recording = Some(now);
        }
        begins
    }

    /// Ends the write of the node record: `ranges` are durable as of its start. `None` means that it failed.
    pub fn recorded(&mut self, now: MonotonicTime, ranges: Option<&[RangeId]>) {
        let Some(begun) = self.recording.take() else { return };
        self.record_due = now + ranges.map_or(SNAPSHOT_RETRY_AFTER.min(self.interval), |_| self.interval);
        for range in ranges.unwrap_or_default() {
            if let Some(turn) = self.turns.get_mut(range) {
                turn.durable = turn.durable.max(begun);
            }
        }
    }

    #[must_use]
    pub fn under_way(&self) -> usize {
        self.turns.values().filter(|turn| turn.begun.is_some()).count()
    }

    /// The age of the oldest durable state, a lower bound for the replay after a crash.
    #[must_use]
    pub fn oldest(&self, now: MonotonicTime) -> Span {
        self.turns.values().map(|turn| now - turn.durable).max().unwrap_or(Span(0))
    }

    /// Whether a range has had no snapshot for `ALARM_INTERVALS` intervals.
    #[must_use]
    pub fn is_alarming(&self, now: MonotonicTime) -> bool {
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
        let mut cadence = Cadence::new(INTERVAL, u64::MAX);
        cadence.own(at(0), 0, RangeId::split_evenly(64).into_iter());
        let mut begun = Vec::new();
        for second in 1..=192 {
            while let Some(range) = cadence.begin(at(second), 0) {
                begun.push((second, range.index()));
                cadence.ended(at(second), range, true);
            }
        }
        let expected: Vec<(i64, usize)> = (1..=192).map(|second| (second, (second as usize - 1) % 64)).collect();
        assert_eq!(begun, expected);
        assert!(!cadence.is_alarming(at(192)));
    }

    #[test]
    fn unavailable_store_blocks_new_attempts() {
        let mut cadence = Cadence::new(INTERVAL, u64::MAX);
        cadence.own(at(0), 0, RangeId::split_evenly(16).into_iter());
        let begun: Vec<RangeId> = std::iter::from_fn(|| cadence.begin(at(100), 0)).collect();
        assert_eq!((begun.len(), cadence.under_way()), (SNAPSHOT_SCANS_MAX, SNAPSHOT_SCANS_MAX));
        assert!(!cadence.is_alarming(at(192)));
        assert!(cadence.is_alarming(at(193)));
        for range in &begun {
            cadence.ended(at(200), *range, false);
        }
        // Those that failed come after the ones that have waited longer.
        let next: Vec<RangeId> = std::iter::from_fn(|| cadence.begin(at(201), 0)).collect();
        assert!(next.iter().all(|range| !begun.contains(range)));
        for range in next {
            cadence.ended(at(201), range, true);
        }
        cadence.disown(begun[0]);
        let again: Vec<RangeId> = std::iter::from_fn(|| cadence.begin(at(202), 0)).collect();
        assert!(!again.contains(&begun[0]));
        assert_eq!(cadence.oldest(at(202)), Span::seconds(202));
    }

    #[test]
    fn idle_ranges_are_as_old_as_the_node_record() {
        let mut cadence = Cadence::new(INTERVAL, u64::MAX);
        let ranges = RangeId::split_evenly(2);
        cadence.own(at(0), 0, ranges.iter().copied());
        for second in [32, 64] {
            let range = cadence.begin(at(second), 0).unwrap();
            cadence.was_quiet(at(second), range);
        }
        assert_eq!((cadence.under_way(), cadence.oldest(at(64))), (0, INTERVAL));
        assert!(!cadence.begin_record(at(63)) && cadence.begin_record(at(64)) && !cadence.begin_record(at(65)));
        cadence.recorded(at(66), Some(&ranges));
        assert_eq!(cadence.oldest(at(66)), Span::seconds(2));
        assert!(!cadence.begin_record(at(129)) && cadence.begin_record(at(130)));
        // A failed write is retried soon and does not reduce the age.
        cadence.recorded(at(131), None);
        assert_eq!(cadence.oldest(at(131)), Span::seconds(67));
        assert!(cadence.begin_record(at(132)));
    }

    #[test]
    fn make_all_due_starts_snapshots_immediately() {
        let mut cadence = Cadence::new(INTERVAL, u64::MAX);
        cadence.own(at(0), 0, RangeId::split_evenly(2).into_iter());
        assert_eq!(cadence.begin(at(1), 0), None);
        cadence.hurry(at(1));
        assert!(cadence.begin(at(1), 0).is_some() && cadence.begin(at(1), 0).is_some());
    }

    #[test]
    fn record_limit_triggers_an_early_snapshot() {
        let mut cadence = Cadence::new(INTERVAL, 1_000);
        cadence.own(at(0), 500, RangeId::split_evenly(1).into_iter());
        assert_eq!(cadence.begin(at(1), 1_499), None);
        let range = cadence.begin(at(1), 1_500).unwrap();
        cadence.ended(at(2), range, false);
        assert_eq!(cadence.begin(at(2), 2_000), None, "a retry waits for the backoff");
        assert_eq!(cadence.begin(at(3), 2_000), Some(range));
        cadence.ended(at(4), range, true);
        assert_eq!((cadence.begin(at(4), 2_999), cadence.begin(at(4), 3_000)), (None, Some(range)));
        cadence.ended(at(5), range, true);
        assert_eq!(cadence.begin(at(67), 3_001), None);
        assert_eq!(cadence.begin(at(68), 3_001), Some(range), "an interval after the last one began");
    }
}
