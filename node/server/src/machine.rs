//! Facts about the machine that size thread pools.

/// The cores that this process may use, within the limits of its container.
#[must_use]
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
