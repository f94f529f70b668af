//! The list of obstacles. An obstacle is something that the process waits for and retries, such as unreachable brokers,
//! together with advice for the operator. `status`, `/readyz` and the metric `featuregrid_obstacle` show the list.
//!
//! The list is global to the process, like its log, because a node can also be waiting before it has started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::diagnostics::quotation::{QuotationPolicy, QuotingMessage};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use parking_lot::{Mutex, MutexGuard};

use crate::clock;

/// The obstacles, by the id of their reporter.
static ACTIVE: Mutex<BTreeMap<u64, ActiveObstacle>> = Mutex::new(BTreeMap::new());

/// Locks the list, and removes its expired entries.
fn listed() -> MutexGuard<'static, BTreeMap<u64, ActiveObstacle>> {
    let mut all = ACTIVE.lock();
    all.retain(|_, obstacle| obstacle.expires.is_none_or(|at| clock::monotonic() < at));
    all
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObstacleCause {
    /// Records, offsets or metadata cannot be read from the log.
    Log,
    Append,
    DeadLetters,
    OffsetCommit,
    /// There is no valid token for Kafka.
    SignIn,
    Store,
    Schema,
    Memory,
    TraceCollector,
    /// The destination or the model of a sink.
    Sink,
    /// The seeds and the store belong to different clusters.
    Cluster,
    /// A file of the data folder cannot be written.
    Disk,
    /// The clock differs from that of the object store.
    Clock,
    /// Work in the background keeps failing.
    Task,
    /// The loader of a derived source cannot go on.
    Lookup,
}

impl ObstacleCause {
    /// The values of the label `cause`, in the order of the variants.
    pub const NAMES: [&str; 15] = [
        "log",
        "append",
        "dead_letters",
        "offset_commit",
        "sign_in",
        "store",
        "schema",
        "memory",
        "trace_collector",
        "sink",
        "cluster",
        "disk",
        "clock",
        "task",
        "lookup",
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveObstacle {
    pub cause: ObstacleCause,
    pub since: Timestamp,
    /// The awaited resource and the latest error, worded to complete "waiting for ...".
    pub waiting_for: QuotingMessage,
    /// What an operator can do.
    pub help: String,
    expires: Option<MonotonicTime>,
}

/// Formats an obstacle as a line for `status` and `/readyz`.
#[must_use]
pub fn describe(obstacle: &v1::Obstacle) -> String {
    // Show whole seconds.
    let since = Timestamp(obstacle.since_micros - obstacle.since_micros % 1_000_000);
    format!("waiting for {} (since {since}); {}", obstacle.waiting_for, obstacle.help)
}

/// All obstacles, oldest first.
#[must_use]
pub fn active() -> Vec<ActiveObstacle> {
    let mut all: Vec<_> = listed().values().cloned().collect();
    all.sort_by_key(|obstacle| obstacle.since);
    all
}

/// The [`active`] obstacles as protobuf messages. `policy` decides whether they may quote record contents.
#[must_use]
pub fn visible(policy: QuotationPolicy) -> Vec<v1::Obstacle> {
    let convert = |ActiveObstacle { cause, since, waiting_for, help, .. }| v1::Obstacle {
        cause: cause.name().to_owned(),
        since_micros: since.0,
        waiting_for: waiting_for.text_for(policy),
        help,
    };
    active().into_iter().map(convert).collect()
}

/// One entry of the list, owned by the code that retries. Dropping it removes the entry.
#[derive(Debug)]
pub struct ObstacleReporter {
    id: u64,
    cause: ObstacleCause,
}

impl ObstacleReporter {
    #[must_use]
    pub fn new(cause: ObstacleCause) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), cause }
    }

    /// Lists the obstacle or replaces its texts. Only the first report of an outage is logged, and sets its start.
    pub fn report(&self, waiting_for: impl Into<QuotingMessage>, help: impl Into<String>) {
        let waiting_for = waiting_for.into();
        let help = help.into();

        let earlier = listed().get(&self.id).map(|obstacle| obstacle.since);
        if earlier.is_none() {
            tracing::warn!(cause = self.cause.name(), help, "waiting for {waiting_for}");
        }

        let since = earlier.unwrap_or_else(clock::wall);
        listed().insert(self.id, ActiveObstacle { cause: self.cause, since, waiting_for, help, expires: None });
    }

    /// Ends the outage after `lifetime` without another report. Used where no successful attempt marks the end.
    pub fn expire_after(&self, lifetime: Span) {
        if let Some(obstacle) = listed().get_mut(&self.id) {
            obstacle.expires = Some(clock::monotonic() + lifetime);
        }
    }

    /// Ends the outage, if there is one. Takes a lock: call it per attempt, not per record.
    pub fn clear(&self) {
        let ended = listed().remove(&self.id);
        if let Some(obstacle) = ended {
            tracing::info!(cause = self.cause.name(), "no longer waiting for {}", obstacle.waiting_for);
        }
    }
}

impl Drop for ObstacleReporter {
    fn drop(&mut self) {
        listed().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_keeps_its_start_and_ends_with_clear_expiry_or_drop() {
        let listed = || active().into_iter().find(|obstacle| obstacle.help == "a test");
        let reporter = ObstacleReporter::new(ObstacleCause::TraceCollector);
        reporter.report("first", "a test");
        let first = listed().unwrap();
        reporter.report("second", "a test");
        assert_eq!(listed(), Some(ActiveObstacle { waiting_for: "second".into(), ..first }));
        reporter.clear();
        assert_eq!(listed(), None);
        reporter.report("third", "a test");
        reporter.expire_after(Span::seconds(3600));
        assert!(listed().is_some());
        reporter.expire_after(Span(0));
        assert_eq!(listed(), None);
        reporter.report("fourth", "a test");
        drop(reporter);
        assert_eq!(listed(), None);
    }
}
