//! Low-priority threads for background work, so that it does not compete with reads and ingest.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustix::process::nice;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// A tenth of the scheduling weight of other threads, so the work still progresses on a saturated machine.
const NICENESS: i32 = 10;
/// How long an idle blocking thread is retained. The threads are used in turn, so with tokio's default of ten seconds,
/// a trickle of work would keep all threads of a burst alive, along with the allocator's memory for each.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// The process's background runtime. Never shut down, because it drives connections that other runtimes use too.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    LazyLock::force(&LOW_NICENESS);
    Builder::new_multi_thread()
        .thread_name("background")
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .on_thread_start(lower_priority)
        .build()
});

/// The niceness of background threads. On Linux, niceness is per thread and inherited, so the value is computed before
/// any thread lowers its priority.
static LOW_NICENESS: LazyLock<rustix::io::Result<i32>> = LazyLock::new(|| nice(0).map(|current| current + NICENESS));

/// Lowers the priority of the calling thread. If a system call fails, the work runs at normal priority.
fn lower_priority() {
    // `nice(n)` adds `n` to the niceness and returns the result, so `nice(0)` reads it.
    let _ = LOW_NICENESS.and_then(|wanted| nice(wanted - nice(0)?));
}

/// Gives the calling thread the low priority, and returns the runtime for its requests.
pub(crate) fn adopt_thread() -> Handle {
    lower_priority();
    handle()
}

/// The background runtime. Must be called within a tokio runtime, which is the fallback if no threads can be spawned.
pub fn handle() -> Handle {
    RUNTIME.as_ref().map_or_else(|_| Handle::current(), |runtime| runtime.handle().clone())
}

/// Runs blocking work at low priority and returns its result.
///
/// # Errors
/// When the work panicked.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    #[expect(clippy::disallowed_methods, reason = "the caller awaits the result")]
    handle().spawn_blocking(work).await.map_err(io::Error::other)
}

/// Like [`run`], for long work. Dropping the future sets the flag passed to `work`, which must check it periodically.
///
/// # Errors
/// When the work panicked.
pub async fn run_cancellable<T: Send + 'static>(work: impl FnOnce(&AtomicBool) -> T + Send + 'static) -> io::Result<T> {
    let guard = CancelOnDrop::default();
    let is_cancelled = guard.flag();
    run(move || work(&is_cancelled)).await
}

/// Sets a flag on drop, and so carries the cancellation of a future to blocking work.
#[derive(Debug, Default)]
pub struct CancelOnDrop(Arc<AtomicBool>);

impl CancelOnDrop {
    #[must_use]
    pub fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Like [`run`], but the work and the threads that it starts yield to any other thread immediately, and hardly progress
/// on a saturated machine. The work must not hold a lock that reads wait for.
///
/// # Errors
/// When the work panicked, or no thread can be spawned.
pub async fn run_on_idle_cores<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    // A pool thread cannot be used, because restoring its priority afterwards would need privileges.
    #[expect(clippy::disallowed_methods, reason = "the caller awaits the result")]
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        set_idle_policy();
        let _ = sender.send(work());
    })?;
    result.await.map_err(|_| io::Error::other(format!("the thread `{name}` panicked")))
}

/// Switches the calling thread to `SCHED_IDLE`. With niceness alone, it would keep its core for a whole time slice
/// while reads wait. If the call fails, or on another system, the thread keeps the priority of its parent.
fn set_idle_policy() {
    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "scheduling policies have no safe binding")]
    // SAFETY: the parameters are integers, for which zero is valid, and outlive the call. 0 is the calling thread.
    unsafe {
        let parameters: libc::sched_param = std::mem::zeroed();
        libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn idle_work_passes_its_policy_to_its_threads_only() {
        fn policy() -> i32 {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            // Field 41, counted from the third, which follows the name.
            stat.rsplit_once(") ").unwrap().1.split(' ').nth(38).unwrap().parse().unwrap()
        }
        let own = policy();
        let both =
            run_on_idle_cores("idle", || [policy(), std::thread::scope(|scope| scope.spawn(policy).join().unwrap())]);
        assert_eq!(both.await.unwrap(), [libc::SCHED_IDLE; 2]);
        assert_eq!([policy(), run(policy).await.unwrap()], [own; 2]);
        assert!(run_on_idle_cores("idle", || panic!("on purpose")).await.is_err());
    }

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
