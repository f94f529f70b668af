//! Decides which key ranges a sink scans next.
//!
//! A *scan* sends a record for each entity of a range, in slices and in order of key hash. There are two reasons for a
//! scan: a sink with `every` has reached the end of an interval, or a user has requested a *resend*.
//!
//! The sink's *position* in a range records the progress, so there are no timers to restore. For example, with `every:
//! 1m` and `wait: 10s`:
//!
//! ```text
//!                                        closed   closing
//! the interval up to 12:00 is sent       12:00    none
//! all partitions have passed 12:01:10    12:00    12:01, from hash 0
//! a slice is scanned                     12:00    12:01, from the next hash
//! the last slice is scanned              12:01    none
//! ```
//!
//! A `RangeCursor` has the position of one range, and the right to send for it (`grant`). The *feed* tells how far this
//! node has read and applied each partition. `Timestamp::MIN` as an event time means that there has been no event.

use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::sink::SinkInterval;
use featuregrid_protocol::sinks::{IntervalProgress, SinkPosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::{PlannedStep, RangeCursor, SinkRunner, cursor_in};
use crate::decode::trigger::chunk_span;
use crate::sinks::SinkFeed;
use crate::sinks::engine::TickContext;
use crate::sinks::evaluator::{EntityScan, RangeWork};

/// The maximum number of scan slices per evaluation.
const SCANS_MAX: usize = 16;

impl SinkRunner {
    /// Returns the next *steps*. Each has the grant of a range, its new position, and the scan to run, if any.
    pub(super) fn plan_scans(&mut self, context: &TickContext<'_>) -> Vec<PlannedStep> {
        let mut steps = Vec::new();
        // Starting a resend is a step of its own, so that the request soon becomes part of the stored position.
        for cursor in self.cursors.values_mut().filter(|cursor| cursor.wants_resend) {
            cursor.wants_resend = false;
            steps.push((
                cursor.grant,
                SinkPosition { resend: Some(KeyHash(0)), ..SinkPosition::clone(&cursor.position) },
                None,
            ));
        }
        if !steps.is_empty() {
            return steps;
        }

        for cursor in self.cursors.values() {
            let needs_scans = self.sink().interval.is_some() || cursor.position.resend.is_some();
            if needs_scans && has_caught_up(cursor, context.feed) {
                steps.extend(self.close(cursor, context.feed).or_else(|| resend(cursor)));
            }
        }

        // Take all steps that need no scan, and the scans of the oldest intervals.
        steps.sort_by_key(|(_, position, work)| (work.is_some(), position.interval.map(|progress| progress.closed)));
        let without_scan = steps.partition_point(|(_, _, work)| work.is_none());
        steps.truncate(without_scan + SCANS_MAX);
        steps
    }

    /// The next step in closing a range's interval, or `None` if no interval is due.
    fn close(&self, cursor: &RangeCursor, feed: &SinkFeed) -> Option<PlannedStep> {
        let sink = self.sink();
        let SinkInterval { every, wait } = sink.interval?;
        let step = |progress: IntervalProgress, work: Option<RangeWork>| {
            (cursor.grant, SinkPosition { interval: Some(progress), ..SinkPosition::clone(&cursor.position) }, work)
        };
        let close_without_scan = |closed| step(IntervalProgress { closed, closing: None }, None);

        let newest = feed.applied_time(cursor.grant.range, sink.source);
        let Some(IntervalProgress { closed, closing }) = cursor.position.interval else {
            // There is no progress yet, so treat all intervals before the first as closed.
            return Some(close_without_scan(self.first_time(newest, feed)?.floor(every)));
        };

        let (end, next_hash) = match closing {
            Some(closing) => closing,
            None => {
                let next_end = closed.floor(every) + every;
                let due_until = self.passed(cursor, feed)? - wait;
                if due_until < next_end {
                    return None;
                }
                let last_due_end = due_until.floor(every);
                // If all windows are empty, no entity has a record, and all due intervals close without a scan.
                if sink.own_views().all(|view| newest < self.evaluator.window_start(view, closed)) {
                    return Some(close_without_scan(last_due_end));
                }
                // A cache (Redis) needs only the newest values, so it skips to the last due interval.
                (if sink.is_cache() { last_due_end } else { next_end }, KeyHash(0))
            }
        };
        let scan = EntityScan { from: next_hash, interval: Some(closed..end), expired: Arc::clone(&cursor.expired) };
        Some(step(IntervalProgress { closed, closing: Some((end, next_hash)) }, Some(RangeWork::Scan(scan))))
    }

    /// A time in the first interval: that of the sink's activation, or else one before the first events. `None` until
    /// there is an event.
    fn first_time(&self, newest: Timestamp, feed: &SinkFeed) -> Option<Timestamp> {
        let sink = self.sink();
        // The time of the oldest batch of rows that this node has applied.
        let oldest = feed.sources.get(&sink.source).and_then(|pace| pace.admitted).map_or(newest, |(oldest, _)| oldest);
        let first = match sink.start.max_event_time(sink.source) {
            Some(activated) if activated > Timestamp::MIN => activated,
            // The source had no events at the activation. A batch advances the event time by at most a quarter of
            // `slack`, so going back by half of it leaves a margin before the oldest batch.
            _ if newest > Timestamp::MIN => oldest - Span(sink.slack.0 / 2),
            _ => return None,
        };
        // Values cannot be computed for times more than `slack` before the newest event.
        Some(first.max(newest - sink.slack))
    }

    /// The time that all partitions have passed: by their events, or by the clock if they have no more.
    fn passed(&self, cursor: &RangeCursor, feed: &SinkFeed) -> Option<Timestamp> {
        let times = feed.of_source(self.sink().source).filter(|(_, log)| !log.is_halted).map(|(partition, log)| {
            let at = cursor_in(&cursor.position, partition, feed);
            let mut passed = at.max;
            // Ingest may be holding back the partition's next batch of rows until this sink has advanced. The partition
            // has then passed the start of that batch. Estimate the start from the batch's newest time and the most
            // event time that a batch may cover.
            if let Some(newest_held) = feed.held_at(partition, at.next) {
                passed = passed.max(newest_held - chunk_span(self.sink().slack));
            }
            // The sink has all records that the log had at `sampled_at`, so an idle partition delays no interval.
            if at.next >= log.end {
                passed = passed.max(log.sampled_at);
            }
            passed
        });
        times.min()
    }
}

/// Whether the range's state has reached the sink's position, which a scan requires.
fn has_caught_up(cursor: &RangeCursor, feed: &SinkFeed) -> bool {
    // `position.cursors` has the sink's offset (`next`) and newest event time (`max`) in each partition.
    let mut with_events = cursor.position.cursors.iter().filter(|(_, at)| at.max > Timestamp::MIN);
    with_events.all(|(partition, at)| at.next <= feed.applied(cursor.grant.range, *partition).next)
}

/// The next slice of the range's resend, if one is running.
fn resend(cursor: &RangeCursor) -> Option<PlannedStep> {
    let scan = EntityScan { from: cursor.position.resend?, interval: None, expired: Arc::default() };
    Some((cursor.grant, SinkPosition::clone(&cursor.position), Some(RangeWork::Scan(scan))))
}
