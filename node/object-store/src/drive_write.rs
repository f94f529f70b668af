//! Drives a conditional [`ConditionalWrite`] against the store until its outcome is known.

use std::time::{Duration, Instant};

use featuregrid_actors::ports::RequestIdAllocator;
use featuregrid_actors::ports::write::{ConditionalWrite, WriteVerdict};
use featuregrid_base::clock;

use super::object::ObjectStore;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Retries a write until its outcome is known. Returns `None` at the deadline; the write may then still take effect.
pub async fn drive_write(
    store: &dyn ObjectStore,
    requests: &mut RequestIdAllocator,
    mut write: ConditionalWrite,
    deadline: Instant,
) -> Option<WriteVerdict> {
    while write.verdict().is_none() {
        if let Some(request) = write.poll(clock::monotonic(), requests) {
            let reply = store.perform(request).await;
            write.accept(clock::monotonic(), &reply);
        } else if Instant::now() >= deadline {
            return None;
        } else {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    write.verdict().cloned()
}
