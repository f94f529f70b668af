//! Tracks and logs why a reader thread has paused consumption.
//!
//! Two reasons can apply at once: memory is full, or a shard accepts no more rows.
//! Consumption resumes when neither applies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::memory::MemoryLoad;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};

use crate::state::progress::IngestProgress;

/// A shard that accepts no batch of rows for this long is overloaded: a batch takes less than a millisecond, and the
/// shard's queue is short.
pub(super) const PAUSE_AFTER: Duration = Duration::from_millis(100);
/// How often a paused thread checks its stop flag.
pub(super) const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum PauseReason {
    Memory(MemoryLoad),
    Shard(usize),
}

/// The pause state of one thread.
pub(super) struct PauseState {
    progress: Arc<IngestProgress>,
    memory: bool,
    shard: bool,
    /// When the latest pause began.
    since: Instant,
    memory_obstacle: ObstacleReporter,
}

impl PauseState {
    pub(super) fn new(progress: Arc<IngestProgress>) -> Self {
        Self {
            progress,
            memory: false,
            shard: false,
            since: Instant::now(),
            memory_obstacle: ObstacleReporter::new(ObstacleCause::Memory),
        }
    }

    pub(super) fn is_memory_full(&self) -> bool {
        self.memory
    }

    pub(super) fn is_paused(&self) -> bool {
        self.memory || self.shard
    }

    /// Sets or clears a reason, and returns whether the consumer must now be paused or resumed. `partitions` is for the
    /// log message.
    pub(super) fn change(&mut self, reason: PauseReason, applies: bool, partitions: &str) -> bool {
        let was_paused = self.is_paused();
        match reason {
            PauseReason::Memory(_) => self.memory = applies,
            PauseReason::Shard(_) => self.shard = applies,
        }

        let is_paused = self.is_paused();
        let changed = is_paused != was_paused;
        if changed {
            self.progress.set_paused(is_paused);
            if is_paused {
                self.since = Instant::now();
            }
        }
        self.log_change(reason, applies, partitions);
        changed
    }

    fn log_change(&self, cause: PauseReason, applies: bool, partitions: &str) {
        let after_ms = self.since.elapsed().as_millis() as u64;
        match (cause, applies) {
            (PauseReason::Memory(load @ MemoryLoad { state: bytes, budget, .. }), true) => {
                let reason = memory_advice(load);
                tracing::warn!(partitions, reason, bytes, budget, "consumption paused");
                self.memory_obstacle.report(format!("memory to read {partitions}"), reason);
            }
            (PauseReason::Memory(MemoryLoad { state: bytes, budget, .. }), false) => {
                let reason = "entity state is below the memory budget, and the process below its limit";
                tracing::info!(partitions, reason, bytes, budget, after_ms, "consumption resumed");
                self.memory_obstacle.clear();
            }
            (PauseReason::Shard(shard), true) => {
                tracing::info!(partitions, reason = "a shard is overloaded", shard, "consumption paused");
            }
            (PauseReason::Shard(shard), false) => {
                tracing::info!(
                    partitions,
                    reason = "the shard accepts rows again",
                    shard,
                    after_ms,
                    "consumption resumed"
                );
            }
        }
    }
}

/// Describes which memory limit was reached, and what the operator can do about it.
pub(crate) fn memory_advice(load: MemoryLoad) -> String {
    let [limit, used, needed] = [load.limit, load.used, load.needed_limit()].map(|bytes| bytes >> 20);
    let raise = format!("raise the memory limit from {limit}MiB to at least {needed}MiB");
    if load.state < load.budget {
        format!("the process uses {used}MiB; {raise}, or add nodes")
    } else if load.budget == load.limit / 2 {
        // The default budget is half of the limit, and so rises with it.
        format!("entity state has reached the memory budget; {raise}, or add nodes")
    } else {
        "entity state has reached the memory budget; increase --memory-budget or add nodes".to_owned()
    }
}

/// An exited thread no longer counts as paused.
impl Drop for PauseState {
    fn drop(&mut self) {
        if self.is_paused() {
            self.progress.set_paused(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumption_resumes_when_no_reason_is_left() {
        let progress = Arc::new(IngestProgress::default());
        let memory = PauseReason::Memory(MemoryLoad { limit: 100, used: 50, state: 2, budget: 1 });
        let mut pauses = PauseState::new(Arc::clone(&progress));
        assert!(pauses.change(memory, true, "p0"));
        assert!(!pauses.change(PauseReason::Shard(3), true, "p0"), "paused already");
        assert!(!pauses.change(memory, false, "p0"), "a shard still holds it up");
        assert!(progress.is_paused());
        assert!(pauses.change(PauseReason::Shard(3), false, "p0"));
        assert!(!progress.is_paused());
        assert!(pauses.change(memory, true, "p0"));
        drop(pauses);
        assert_eq!((progress.is_paused(), progress.pauses()), (false, 2));
    }
}
