//! Replays the log for restored ranges on a dedicated thread until they are close behind the node's readers. Dead
//! letters are not written again, and records are not counted again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::offsets;
use featuregrid_protocol::range::RangeSet;

use super::Shown;
use crate::ingest::reader::stand;
use crate::ingest::surroundings::Surroundings;
use crate::ingest::worker::{Ears, Worker};
use crate::routing::Grid;
use crate::state::progress::Progress;

/// Maximum lag behind the node's readers at which ranges count as caught up.
const CLOSE: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Stops the thread on drop, including when the future is cancelled.
struct Ends(Arc<AtomicBool>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns once the ranges, already restored in their shards, have caught up.
///
/// # Errors
/// Usually because retention has deleted records that they need.
pub(super) async fn catch_up(
    around: &Surroundings,
    grid: &Arc<Grid>,
    ranges: &RangeSet,
    shown: &Shown,
) -> Result<(), String> {
    let partitions = around.progress.partitions().into_iter();
    let partitions: Vec<_> = partitions.filter(|partition| around.progress.halted(*partition).is_none()).collect();
    let (shards, groups) = stand(grid, &around.progress, &partitions, ranges).await;
    let begins = partitions.iter().map(|partition| (*partition, around.progress.begin(*partition)));
    let progress = Arc::new(Progress::new(begins));
    let ends = Ends(Arc::default());
    let own = Surroundings {
        others: None,
        letters: None,
        progress: Arc::clone(&progress),
        stop: Arc::clone(&ends.0),
        reading: Arc::default(),
        one_after_the_other: false,
        ..around.clone()
    };
    let mut reading = tokio::task::spawn_blocking(move || {
        // This worker receives no commands: changes in the meantime are handled when the ranges join.
        let (_told, commands) = sync_channel(0);
        let (_said, heard) = sync_channel(0);
        let worker = Worker::new(own, shards, Ears { commands, heard }, groups).map_err(|error| error.to_string())?;
        worker.run().map_err(|error| error.to_string())
    });
    loop {
        let mut target = shown();
        let since = Instant::now();
        target.0.retain(|partition, _| partitions.contains(partition));
        loop {
            let standing = grid.standing(ranges).await;
            if standing.len() < ranges.len() {
                return Err("a shard was restarted".to_owned());
            }
            if standing.iter().all(|(_, positions)| offsets(positions).covers(&target)) {
                break;
            }
            if let Some(why) = progress.any_halted() {
                return Err(why);
            }
            if let Ok(ended) = tokio::time::timeout(LOOK_EVERY, &mut reading).await {
                return Err(ended.map_err(|error| error.to_string()).flatten().err().unwrap_or_default());
            }
        }
        if since.elapsed() < CLOSE {
            break;
        }
    }
    drop(ends);
    reading.await.map_err(|error| error.to_string())?
}
