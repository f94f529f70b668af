//! Measures the memory of the process, lowers the memory limits of the shards while memory is scarce, and reports what
//! the memory is used for. The same task makes the shards free their expired entities.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::host::ShardStatus;
use featuregrid_actors::memory::{MemoryLoad, eviction_threshold};
use featuregrid_base::obstacles::{self, ObstacleCause};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_base::{clock, memory};

use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;
use crate::telemetry::names::MEMORY_USES;

/// At full speed, ingest allocates a few megabytes in this time.
const MEASURE_INTERVAL: Duration = Duration::from_millis(50);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The memory limit and usage of the process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryStatus {
    pub limit: u64,
    /// The higher limit that is needed if the node is waiting for memory, and otherwise 0.
    pub needed: u64,
    /// The usage by purpose, in the order of [`MEMORY_USES`].
    pub uses: [u64; MEMORY_USES.len()],
}

impl MemoryStatus {
    pub(super) fn of(shards: &[ShardStatus], progress: &IngestProgress, uploads: u64, budget: usize) -> Self {
        let sum = |bytes: fn(&ShardStatus) -> usize| shards.iter().map(bytes).sum::<usize>();
        let load = MemoryLoad { limit: memory::limit(), used: memory::used(), budget, state: sum(|shard| shard.bytes) };
        let is_waiting = obstacles::active().iter().any(|obstacle| obstacle.cause == ObstacleCause::Memory);
        let needed_limit = load.needed_limit();
        let needed = if is_waiting && needed_limit > load.limit { needed_limit } else { 0 };

        let index_bytes = sum(|shard| shard.index_bytes);
        let mut uses = [load.state - index_bytes, index_bytes, progress.frame_bytes(), uploads as usize, 0];
        // The last entry is whatever the others do not account for.
        uses[uses.len() - 1] = load.used.saturating_sub(uses.iter().sum());
        Self { limit: load.limit as u64, needed: needed as u64, uses: uses.map(|bytes| bytes as u64) }
    }
}

pub(super) fn start(router: Arc<ReadRouter>, budget: usize) -> TaskHandle {
    tasks::spawn(TaskKind::Memory, router, move |router| limit_shards(router, budget))
}

/// Periodically sets the size at which each shard evicts entities to disk. `budget` is the configured limit for entity
/// state, in bytes.
async fn limit_shards(router: Arc<ReadRouter>, budget: usize) {
    // An earlier run of this task may have lowered the limits.
    let mut was_lowered = true;
    let mut last_state = 0;
    let mut swept_at = Instant::now();
    loop {
        if swept_at.elapsed() >= SWEEP_INTERVAL {
            swept_at = Instant::now();
            for shard in router.handles() {
                // A stopped shard has no state.
                let _ = shard.sweep();
            }
        }

        let load = MemoryLoad { limit: memory::limit(), used: memory::measure(), budget, state: router.bytes() };
        let usual_limit = eviction_threshold(budget);
        let affordable_limit = load.state_allowed();
        let is_memory_scarce = affordable_limit < usual_limit;
        let is_near_limit = load.state >= affordable_limit / 2;
        let is_lowered = is_memory_scarce && is_near_limit;
        // Send a lowered limit at every tick, and the usual limit at the first tick after that.
        if is_lowered || was_lowered {
            let total_limit = if is_lowered { affordable_limit } else { usual_limit };
            let shards = router.handles();
            // A stopped shard has no state.
            for shard in &shards {
                let _ = shard.set_limit(total_limit / shards.len());
            }
        }
        was_lowered = is_lowered;

        let is_idle = load.state == last_state;
        last_state = load.state;
        clock::next_tick(if is_idle { 2 * MEASURE_INTERVAL } else { MEASURE_INTERVAL }).await;
    }
}
