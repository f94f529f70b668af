//! Detects an object store whose requests keep failing, and reports it as an obstacle: a condition that the node waits
//! for and shows in its status.

use std::time::{Duration, Instant};

use featuregrid_actors::ports::{GetOutcome, ListOutcome, PutOutcome, StoreReply};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use parking_lot::Mutex;

use super::object::ObjectStore;

/// Shorter series of failures are normal, such as those of concurrent writers, and are retried unnoticed.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);

/// Reads and writes count separately: a full disk or a missing permission fails only one kind.
#[derive(Debug, Default)]
pub(super) struct OutageDetector {
    reads: Mutex<FailureStreak>,
    writes: Mutex<FailureStreak>,
}

#[derive(Debug, Default)]
struct FailureStreak {
    /// The time of the first failure since the last success.
    since: Option<Instant>,
    obstacle: Option<ObstacleReporter>,
}

impl OutageDetector {
    pub(super) fn record(&self, store: &dyn ObjectStore, reply: &StoreReply) {
        let (streak, verb, has_failed) = match reply {
            StoreReply::Get { outcome, .. } => (&self.reads, "read", matches!(outcome, GetOutcome::Unavailable)),
            StoreReply::List { outcome, .. } => (&self.reads, "read", matches!(outcome, ListOutcome::Unavailable)),
            StoreReply::Put { outcome, .. } => {
                (&self.writes, "written", matches!(outcome, PutOutcome::Retry | PutOutcome::Unknown))
            }
            StoreReply::Delete { .. } => return,
        };

        let mut streak = streak.lock();
        if !has_failed {
            streak.since = None;
        } else if streak.since.is_none() {
            streak.since = Some(Instant::now());
        }

        if streak.since.is_some_and(|since| since.elapsed() >= OUTAGE_AFTER) {
            let why = store.last_failure().unwrap_or_else(|| "see the log".to_owned());
            streak.obstacle.get_or_insert_with(|| ObstacleReporter::new(ObstacleCause::Store)).report(
                format!("the object store {}, which cannot be {verb}: {why}", store.location()),
                "check its address, credentials and free space with `featuregrid doctor`",
            );
        } else if let Some(obstacle) = streak.obstacle.take() {
            obstacle.clear();
        }
    }
}
