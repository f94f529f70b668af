//! A low-priority thread pool for background work, so that it does not compete with reads and ingest.

use std::io;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// A tenth of the scheduling weight of other threads, so the work still progresses on a saturated machine.
const NICENESS: i32 = 10;

/// One per process, never shut down: it drives connections that other runtimes use too.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    // On Linux, niceness is per thread and inherited. If the call fails, the work runs at normal priority.
    let lower_priority = || {
        let _ = rustix::process::nice(NICENESS);
    };
    Builder::new_multi_thread().thread_name("background").enable_all().on_thread_start(lower_priority).build()
});

/// The background runtime. Must be called within a tokio runtime, which is the fallback if no threads can be spawned.
pub(crate) fn handle() -> Handle {
    RUNTIME.as_ref().map_or_else(|_| Handle::current(), |runtime| runtime.handle().clone())
}

/// Runs blocking work at low priority and returns its result.
///
/// # Errors
/// When the work panicked.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    handle().spawn_blocking(work).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_runs_at_low_priority_and_panics_are_errors() {
        let own = rustix::process::nice(0).unwrap();
        assert_eq!(run(|| rustix::process::nice(0).unwrap()).await.unwrap(), own + NICENESS);
        assert_eq!(rustix::process::nice(0).unwrap(), own);
        assert!(run(|| panic!("on purpose")).await.is_err());
    }
}
