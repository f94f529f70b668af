//! Decides whether a failed task is restarted, and reports the failure in the log, the metric and the obstacles.
//!
//! An *obstacle* is an entry in the node's status that tells the operator what the node is waiting for.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::limits::CHILD_RESTARTS_MAX;
use featuregrid_protocol::time::Span;
use tokio::sync::SetOnce;

use super::{FailurePolicy, TaskKind};
use crate::clock;
use crate::obstacles::{ObstacleCause, ObstacleReporter};
use crate::retry::{RetryBackoff, RetryPolicy};

/// The number of failures in a series after which the task is reported as an obstacle. One or two may be chance.
const FAILURES_REPORTED: u32 = 3;
/// A series ends after this time without a failure. It is long, because a load may run for minutes before it fails.
const SERIES_GAP: Span = Span::seconds(600);
/// The obstacle ends if the task has run for this time, which is well above the longest pause before a restart.
const OBSTACLE_LIFETIME: Span = Span::seconds(30);

static COUNTS: [AtomicU64; TaskKind::ALL.len()] = [const { AtomicU64::new(0) }; TaskKind::ALL.len()];
static FATAL: SetOnce<String> = SetOnce::const_new();

/// How often work of this kind has failed in this process.
#[must_use]
pub fn failure_count(kind: TaskKind) -> u64 {
    COUNTS[kind as usize].load(Ordering::Relaxed)
}

/// Resolves with the reason when a failure ends the node.
pub async fn fatal_failure() -> String {
    FATAL.wait().await.clone()
}

/// The failures of one task.
pub(super) struct TaskFailures {
    kind: TaskKind,
    name: String,
    series: FailureSeries,
    obstacle: ObstacleReporter,
}

impl TaskFailures {
    pub(super) fn new(kind: TaskKind, name: String) -> Self {
        Self { kind, name, series: FailureSeries::new(), obstacle: ObstacleReporter::new(ObstacleCause::Task) }
    }

    /// Returns the pause before the restart, or `None` if the node ends.
    pub(super) fn record(&mut self, why: &str) -> Option<Duration> {
        COUNTS[self.kind as usize].fetch_add(1, Ordering::Relaxed);
        let delay = self.series.add(self.kind.policy(), clock::monotonic());

        let task = &self.name;
        let failures = self.series.failures;
        let times = if failures > 1 { format!(" {failures} times") } else { String::new() };
        if delay.is_none() {
            tracing::error!(task, failures, error = why, "a task has failed; the node stops");
            let _ = FATAL.set(format!("the task `{task}` has failed{times}: {why}")); // the first reason stays
            return None;
        }

        tracing::warn!(task, failures, error = why, "a task has failed; restarting");
        if failures >= FAILURES_REPORTED {
            // The obstacle omits the reason, which may quote a record.
            let waiting_for = format!("the task `{task}`, which has failed{times}");
            self.obstacle
                .report(waiting_for, "the task is being restarted; report this as a bug, with the log of this node");
            self.obstacle.expire_after(OBSTACLE_LIFETIME);
        }
        delay
    }
}

struct FailureSeries {
    failures: u32,
    last: Option<MonotonicTime>,
    backoff: RetryBackoff,
}

impl FailureSeries {
    fn new() -> Self {
        Self { failures: 0, last: None, backoff: RetryPolicy::OUTAGE.backoff() }
    }

    /// Counts a failure. Returns the pause before the restart, or `None` if the node must stop.
    fn add(&mut self, policy: FailurePolicy, now: MonotonicTime) -> Option<Duration> {
        // The series of `RestartAtOnce` never ends, so its limit applies to the whole run of the process.
        if policy == FailurePolicy::Restart && self.last.is_some_and(|last| now - last >= SERIES_GAP) {
            *self = Self::new();
        }
        self.failures += 1;
        self.last = Some(now);

        match policy {
            FailurePolicy::Restart => Some(self.backoff.next_delay()),
            FailurePolicy::RestartAtOnce => (self.failures <= CHILD_RESTARTS_MAX).then_some(Duration::ZERO),
            FailurePolicy::EndNode => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(policy: FailurePolicy, minutes: &[i64]) -> Vec<Option<u128>> {
        let mut series = FailureSeries::new();
        minutes.iter().map(|at| series.add(policy, MonotonicTime(at * 60_000_000)).map(|it| it.as_millis())).collect()
    }

    #[test]
    fn pauses_grow_within_a_series() {
        assert_eq!(delays(FailurePolicy::Restart, &[0, 1, 10, 20, 21]), [100, 200, 400, 100, 200].map(Some));
    }

    #[test]
    fn restarts_at_once_are_limited_for_the_life_of_the_node() {
        assert_eq!(delays(FailurePolicy::RestartAtOnce, &[0, 0, 0, 60, 120, 180])[4..], [Some(0), None]);
        assert_eq!(delays(FailurePolicy::EndNode, &[0]), [None]);
    }
}
