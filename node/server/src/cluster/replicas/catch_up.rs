//! Replays the log for restored ranges on a dedicated thread until they are close behind the node's readers. Dead
//! letters are not written again, and records are not counted again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::offsets;
use featuregrid_protocol::range::RangeSet;

use super::VisibleOffsetsFn;
use crate::ingest::context::IngestContext;
use crate::ingest::reader::shard_positions;
use crate::ingest::worker::{Inbox, IngestWorker};
use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;

/// Maximum lag behind the node's readers at which ranges count as caught up.
const LAG_MAX: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Stops the thread on drop, including when the future is cancelled.
struct StopGuard(Arc<AtomicBool>);

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns once the ranges, already restored in their shards, have caught up.
///
/// # Errors
/// Usually because retention has deleted records that they need.
pub(super) async fn catch_up(
    context: &IngestContext,
    router: &Arc<ReadRouter>,
    ranges: &RangeSet,
    visible_offsets: &VisibleOffsetsFn,
) -> Result<(), String> {
    let partitions = context.progress.partitions().into_iter();
    let partitions: Vec<_> = partitions.filter(|partition| context.progress.halted(*partition).is_none()).collect();
    let (shards, groups) = shard_positions(router, &context.progress, &partitions, ranges).await;
    let begins = partitions.iter().map(|partition| (*partition, context.progress.start_offset(*partition)));
    let progress = Arc::new(IngestProgress::new(begins));
    let stop_guard = StopGuard(Arc::default());
    let own = IngestContext {
        peers: None,
        dead_letters: None,
        progress: Arc::clone(&progress),
        stop: Arc::clone(&stop_guard.0),
        running_readers: Arc::default(),
        sequential_partitions: false,
        ..context.clone()
    };
    let mut reading = tokio::task::spawn_blocking(move || {
        // This worker receives no commands: changes in the meantime are handled when the ranges join.
        let (_command_sender, commands) = sync_channel(0);
        let (_message_sender, messages) = sync_channel(0);
        IngestWorker::new(own, shards, Inbox { commands, messages }, groups).run();
    });
    loop {
        let mut target = visible_offsets();
        let since = Instant::now();
        target.0.retain(|partition, _| partitions.contains(partition));
        loop {
            let standing = router.range_positions(ranges).await;
            if standing.len() < ranges.len() {
                return Err("a shard was restarted".to_owned());
            }
            if standing.iter().all(|(_, positions)| offsets(positions).covers(&target)) {
                break;
            }
            if let Some(why) = progress.any_halted() {
                return Err(why);
            }
            if let Ok(ended) = tokio::time::timeout(CHECK_INTERVAL, &mut reading).await {
                return Err(ended.map_err(|error| error.to_string()).err().unwrap_or_default());
            }
        }
        if since.elapsed() < LAG_MAX {
            break;
        }
    }
    drop(stop_guard);
    reading.await.map_err(|error| error.to_string())
}
