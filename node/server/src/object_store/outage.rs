//! Reports an object store whose requests keep failing as an obstacle.

use featuregrid_actors::ports::{GetOutcome, ListOutcome, PutOutcome, StoreReply};
use parking_lot::Mutex;

use super::object::ObjectStore;
use crate::telemetry::obstacles::{ObstacleCause, ObstacleReporter};

/// Single failures are normal, and are retried unnoticed.
const FAILURES_IN_A_ROW: u32 = 4;

/// Reads and writes count separately: a full disk or a missing permission fails only one kind.
#[derive(Debug, Default)]
pub(super) struct OutageDetector {
    reads: Mutex<FailureStreak>,
    writes: Mutex<FailureStreak>,
}

#[derive(Debug, Default)]
struct FailureStreak {
    length: u32,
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
        streak.length = if has_failed { streak.length.saturating_add(1) } else { 0 };
        if streak.length >= FAILURES_IN_A_ROW {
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
