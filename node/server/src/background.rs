//! A low-priority thread pool for background work, so that it does not compete with reads and ingest.

use std::io;
use std::sync::LazyLock;

use rustix::process::nice;
use tokio::runtime::{Builder, Handle, Runtime};

/// A tenth of the scheduling weight of other threads, so the work still progresses on a saturated machine.
const NICENESS: i32 = 10;

/// One per process, never shut down: it drives connections that other runtimes use too.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    // On Linux, niceness is per thread and inherited, so a thread that this pool starts has it already. If a call fails,
    // the work runs at normal priority.
    let wanted = nice(0).map(|own| own + NICENESS);
    let lower_priority = move || {
        let _ = wanted.and_then(|wanted| nice(wanted - nice(0)?));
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
        let own = nice(0).unwrap();
        assert_eq!(run(|| nice(0).unwrap()).await.unwrap(), own + NICENESS);
        assert_eq!(nice(0).unwrap(), own);
        assert!(run(|| panic!("on purpose")).await.is_err());
    }

    #[tokio::test]
    async fn nested_work_has_the_same_priority() {
        // Each level occupies a thread, so the pool starts new ones.
        fn deepest(levels: u32) -> i32 {
            let below = levels.checked_sub(1).map(|levels| handle().block_on(run(move || deepest(levels))).unwrap());
            below.unwrap_or_else(|| nice(0).unwrap())
        }
        assert_eq!(run(|| deepest(32)).await.unwrap(), nice(0).unwrap() + NICENESS);
    }
}
