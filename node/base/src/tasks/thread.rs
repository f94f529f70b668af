//! Runs supervised blocking work on a dedicated thread. A thread cannot be aborted, so the work must check a
//! cancellation flag.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::failures::TaskFailures;
use super::{FailurePolicy, TaskKind, TaskOutcome, TaskPriority, describe_panic, panic_if_requested};
use crate::background;

/// Tells a thread that its handle was dropped.
#[derive(Debug)]
pub struct ThreadCancellation {
    kind: TaskKind,
    is_cancelled: AtomicBool,
}

impl ThreadCancellation {
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        // Lets tests inject a panic into running work.
        panic_if_requested(self.kind);
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Parks the thread until the time has passed or it is woken, and returns whether the work continues.
    #[must_use]
    pub fn pause(&self, duration: Duration) -> bool {
        // Check before parking too: other blocking code on this thread may have consumed the cancellation's `unpark`.
        if !self.is_cancelled() {
            std::thread::park_timeout(duration);
        }
        !self.is_cancelled()
    }
}

/// Cancels its thread on drop, without waiting for it.
#[derive(Debug)]
#[must_use = "the thread is cancelled with its handle"]
pub struct ThreadHandle {
    cancellation: Arc<ThreadCancellation>,
    /// `None` after the join.
    thread: Option<JoinHandle<()>>,
}

impl ThreadHandle {
    /// Ends a [`ThreadCancellation::pause`].
    pub fn wake(&self) {
        if let Some(handle) = &self.thread {
            handle.thread().unpark();
        }
    }

    pub fn cancel(&self) {
        self.cancellation.is_cancelled.store(true, Ordering::Relaxed);
        self.wake();
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Cancels the thread, and blocks until it has ended.
    pub fn join(&mut self) {
        self.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the thread catches and logs its own panics
        }
    }
}

impl Drop for ThreadHandle {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Runs `work`, and again after each failure that its kind allows.
///
/// # Errors
/// The system has no thread left.
pub fn spawn_thread<T: TaskOutcome>(
    kind: TaskKind,
    mut work: impl FnMut(&ThreadCancellation) -> T + Send + 'static,
) -> io::Result<ThreadHandle> {
    let cancellation = Arc::new(ThreadCancellation { kind, is_cancelled: AtomicBool::new(false) });
    let shared = Arc::clone(&cancellation);
    #[expect(clippy::disallowed_methods, reason = "this is the supervisor")]
    let thread = std::thread::Builder::new()
        .name(kind.name().replace('_', "-"))
        .spawn(move || supervise(&shared, &mut || work(&shared).into_result()))?;
    Ok(ThreadHandle { cancellation, thread: Some(thread) })
}

/// Like [`spawn_thread`], for work that cannot be restarted. The policy of `kind` must be `EndNode`.
///
/// # Errors
/// The system has no thread left.
pub fn spawn_thread_once(
    kind: TaskKind,
    work: impl FnOnce(&ThreadCancellation) + Send + 'static,
) -> io::Result<ThreadHandle> {
    assert_eq!(kind.policy(), FailurePolicy::EndNode, "work that runs once cannot be restarted");
    let mut work = Some(work);
    spawn_thread(kind, move |cancellation| {
        if let Some(work) = work.take() {
            work(cancellation);
        }
    })
}

fn supervise(cancellation: &ThreadCancellation, work: &mut dyn FnMut() -> Result<(), String>) {
    let kind = cancellation.kind;
    // Low-priority work lowers the priority of this thread, and makes its async requests on the background runtime.
    let runtime = (kind.priority() == TaskPriority::Low).then(background::adopt_thread);
    let _context = runtime.as_ref().map(tokio::runtime::Handle::enter);

    // Reads the flag directly, because the method of that name may inject a panic, which nothing would catch.
    let is_cancelled = || cancellation.is_cancelled.load(Ordering::Relaxed);
    let mut failures = TaskFailures::new(kind, kind.name().to_owned());
    loop {
        let ended = catch_unwind(AssertUnwindSafe(|| {
            panic_if_requested(kind);
            work()
        }));
        let why = match ended {
            Ok(Ok(())) => return,
            Ok(Err(why)) => why,
            Err(panic) => describe_panic(&*panic),
        };
        if is_cancelled() {
            return tracing::warn!(task = kind.name(), error = why, "a task failed while stopping");
        }

        let Some(delay) = failures.record(&why) else { return };
        let restart_at = Instant::now() + delay;
        while let Some(left) = restart_at.checked_duration_since(Instant::now()) {
            std::thread::park_timeout(left);
            if is_cancelled() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use rustix::process::nice;

    use super::*;
    use crate::tasks::failure_count;

    #[test]
    fn a_thread_begins_again_at_its_priority_and_a_cancellation_ends_its_pause() {
        let (sender, priorities) = sync_channel(2);
        let mut has_failed = false;
        let work = move |cancellation: &ThreadCancellation| {
            sender.send(nice(0).unwrap()).unwrap();
            assert!(std::mem::replace(&mut has_failed, true), "on purpose");
            while cancellation.pause(Duration::from_secs(3600)) {}
        };
        let mut thread = spawn_thread(TaskKind::TableLoader, work).unwrap();
        assert!(priorities.iter().take(2).all(|niceness| niceness > nice(0).unwrap()));
        assert!(!thread.has_ended());
        thread.join();
        assert_eq!(failure_count(TaskKind::TableLoader), 1);
    }
}
