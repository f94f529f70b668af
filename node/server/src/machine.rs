//! Facts about the machine that size thread pools and budgets.

use featuregrid_base::memory;
use featuregrid_protocol::limits::PENDING_UPLOAD_BYTES_MAX;

/// The memory for the buffers of one log reader, its shards, and a restore or snapshot.
const WORKER_BYTES: usize = 256 << 20;

/// The cores that this process may use, within the limits of its container.
#[must_use]
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// How many of `wanted` readers, restores or snapshots the memory allows at a time. The number of cores is not enough
/// as a bound, because a small container without a CPU limit sees all cores of its machine.
#[must_use]
pub fn affordable(wanted: usize) -> usize {
    // The memory limit divided by `WORKER_BYTES`, but at most `wanted`.
    memory::share(WORKER_BYTES, wanted)
}

/// The configured budget, or half of the memory that this process may take.
#[must_use]
pub fn memory_budget(configured: Option<usize>) -> usize {
    configured.unwrap_or_else(|| memory::limit() / 2)
}

/// The bound for snapshots that wait for their upload: 1/16 of the memory limit, up to `PENDING_UPLOAD_BYTES_MAX`.
#[must_use]
pub fn pending_upload_bytes_max() -> usize {
    memory::share(16, PENDING_UPLOAD_BYTES_MAX)
}
