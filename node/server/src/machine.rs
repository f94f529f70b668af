//! Facts about the machine that size thread pools and budgets.

/// The cores that this process may use, within the limits of its container.
#[must_use]
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The configured budget, or half of the memory that this process may take: a container's, or the machine's.
#[must_use]
pub fn memory_budget(configured: Option<usize>) -> usize {
    const UNKNOWN: usize = 4 << 30;
    let total = || {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory();
        let container = system.cgroup_limits().map_or(u64::MAX, |limits| limits.total_memory);
        usize::try_from(system.total_memory().min(container)).ok()
    };
    configured.unwrap_or_else(|| total().map_or(UNKNOWN, |total| total / 2))
}
