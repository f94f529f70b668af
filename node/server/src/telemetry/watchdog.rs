//! Detects threads whose loop no longer iterates, for `/livez`.
//!
//! A loop that waits for a known obstacle is not reported, because a restart fixes neither a full disk nor a wrong
//! password.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_base::clock;
use featuregrid_base::obstacles::{self, ObstacleCause};
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

const STALLED_AFTER: Span = Span::seconds(60);

static LOOPS: Mutex<Vec<Weak<WatchedLoop>>> = Mutex::new(Vec::new());

/// The loop of one thread, which is watched until this value is dropped.
pub(crate) struct WatchedLoop {
    thread: String,
    blocked_by: &'static [ObstacleCause],
    last_iteration: AtomicI64,
}

impl WatchedLoop {
    /// `blocked_by` are the obstacles for which the loop may wait within one iteration.
    pub(crate) fn of_this_thread(blocked_by: &'static [ObstacleCause]) -> Arc<Self> {
        let thread = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let watched = Arc::new(Self { thread, blocked_by, last_iteration: AtomicI64::new(clock::monotonic().0) });
        let mut loops = LOOPS.lock();
        loops.retain(|other| other.strong_count() > 0);
        loops.push(Arc::downgrade(&watched));
        watched
    }

    pub(crate) fn mark_iteration(&self) {
        self.last_iteration.store(clock::monotonic().0, Ordering::Relaxed);
    }

    /// Describes the stall, if the loop has been idle for too long and none of the active `obstacles` explains it.
    fn stall(&self, now: MonotonicTime, obstacles: &[ObstacleCause]) -> Option<String> {
        let idle = now - MonotonicTime(self.last_iteration.load(Ordering::Relaxed));
        let has_reason = self.blocked_by.iter().any(|cause| obstacles.contains(cause));
        (idle >= STALLED_AFTER && !has_reason)
            .then(|| format!("the thread {} has made no progress for {} s", self.thread, idle.0 / 1_000_000))
    }
}

/// A sentence for each stalled thread.
pub(crate) fn stalls() -> Vec<String> {
    let causes: Vec<_> = obstacles::active().iter().map(|obstacle| obstacle.cause).collect();
    let now = clock::monotonic();
    LOOPS.lock().iter().filter_map(|watched| watched.upgrade()?.stall(now, &causes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_stalls_after_a_minute_unless_its_own_obstacle_is_listed() {
        let watched =
            WatchedLoop { thread: "reader-0".to_owned(), blocked_by: &[ObstacleCause::Log], last_iteration: 0.into() };
        let minute = MonotonicTime(60_000_000);
        assert_eq!(watched.stall(MonotonicTime(59_999_999), &[]), None);
        assert_eq!(watched.stall(minute, &[]).unwrap(), "the thread reader-0 has made no progress for 60 s");
        assert_eq!(watched.stall(minute, &[ObstacleCause::Log]), None);
        assert!(watched.stall(minute, &[ObstacleCause::TraceCollector]).is_some());
    }
}
