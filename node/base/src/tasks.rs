//! Supervises all work in the background: tasks, threads and actors.
//!
//! ```no_run
//! # use featuregrid_base::tasks::{self, TaskKind};
//! # async fn measure(budget: usize) {}
//! let handle = tasks::spawn(TaskKind::Memory, 1 << 30, measure); // runs until the handle is dropped
//! ```
//!
//! Work that returns successfully is finished. After a panic or an error, `failures` either restarts the work or stops
//! the node, as declared in `kind`. `thread` runs blocking work, and `plant` injects panics for tests.
//!
//! Supervision is global to the process, because gossip and sign-in run before the node has started.

mod failures;
mod kind;
mod plant;
mod thread;

use std::any::Any;
use std::panic::AssertUnwindSafe;

use featuregrid_actors::host::supervisor::{ChildStarter, SupervisedChild};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

use self::failures::TaskFailures;
pub use self::failures::{failure_count, fatal_failure};
pub use self::kind::{FailurePolicy, TaskKind, TaskPriority};
pub use self::plant::panic_if_requested;
pub use self::thread::{ThreadCancellation, ThreadHandle, spawn_thread, spawn_thread_once};
use crate::background;

/// The return types that supervised work may have.
pub trait TaskOutcome {
    /// # Errors
    /// The reason why the work has failed.
    fn into_result(self) -> Result<(), String>;
}

impl TaskOutcome for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl<E: std::fmt::Display> TaskOutcome for Result<(), E> {
    fn into_result(self) -> Result<(), String> {
        self.map_err(|error| format!("{error:#}"))
    }
}

/// The output of a subtask, or `None` if the runtime has cancelled the subtask because the process is ending.
///
/// # Errors
/// The subtask has panicked.
pub fn output_unless_cancelled<T>(ended: Result<T, JoinError>) -> Result<Option<T>, JoinError> {
    match ended {
        Err(error) if error.is_cancelled() => Ok(None),
        ended => ended.map(Some),
    }
}

/// Cancels its task on drop.
#[derive(Debug)]
#[must_use = "the task ends with its handle; keep it, or call `detach`"]
pub struct TaskHandle(Option<JoinHandle<()>>);

impl TaskHandle {
    /// Waits until the work is done, or has failed for good.
    pub async fn ended(&mut self) {
        if let Some(task) = &mut self.0 {
            let _ = task.await; // the only error is the end of the runtime
            self.0 = None;
        }
    }

    /// Lets the task outlive its handle. Meant for work that ends by itself.
    pub fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for TaskHandle {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// Runs `work` with a clone of `state`, and again after each failure that its kind allows. Must be called within a
/// tokio runtime, unless the priority is low.
pub fn spawn<S, F>(kind: TaskKind, state: S, work: impl Fn(S) -> F + Send + 'static) -> TaskHandle
where
    S: Clone + Send + 'static,
    F: Future<Output: TaskOutcome> + Send + 'static,
{
    supervise(kind, Box::new(move || Some(work(state.clone()).map(TaskOutcome::into_result).boxed())))
}

/// Like [`spawn`], for work that cannot be restarted. The policy of `kind` must be `EndNode`.
pub fn spawn_once(kind: TaskKind, work: impl Future<Output: TaskOutcome> + Send + 'static) -> TaskHandle {
    assert_eq!(kind.policy(), FailurePolicy::EndNode, "work that runs once cannot be restarted");
    let mut run = Some(work.map(TaskOutcome::into_result).boxed());
    supervise(kind, Box::new(move || run.take()))
}

/// Creates a child for the actor supervisor, with the failure policy of `kind`. `number` distinguishes it from its
/// siblings.
pub fn actor(kind: TaskKind, number: usize, start: ChildStarter) -> SupervisedChild {
    let mut failures = TaskFailures::new(kind, format!("{} {number}", kind.name()));
    SupervisedChild { start, should_restart: Box::new(move |why| failures.record(why).is_some()) }
}

/// Creates the future for the next attempt, or `None` if the work cannot run again.
type NextRun = Box<dyn FnMut() -> Option<BoxFuture<'static, Result<(), String>>> + Send>;

fn supervise(kind: TaskKind, mut next_run: NextRun) -> TaskHandle {
    let runtime = match kind.priority() {
        TaskPriority::Normal => Handle::current(),
        TaskPriority::Low => background::handle(),
    };

    #[expect(clippy::disallowed_methods, reason = "this is the supervisor")]
    let task = runtime.spawn(async move {
        let mut failures = TaskFailures::new(kind, kind.name().to_owned());
        while let Some(run) = next_run() {
            let ended = AssertUnwindSafe(plant::watch(kind, run)).catch_unwind().await;
            let why = match ended {
                Ok(Ok(())) => return,
                Ok(Err(why)) => why,
                Err(panic) => describe_panic(&*panic),
            };
            let Some(delay) = failures.record(&why) else { return };
            tokio::time::sleep(delay).await;
        }
    });
    TaskHandle(Some(task))
}

fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("panic: {}", text.unwrap_or("without a message"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;
    use crate::retry::wait_until;

    #[tokio::test]
    async fn work_begins_again_after_a_panic_and_after_an_error() {
        let runs = Arc::new(AtomicU32::new(0));
        let work = async |runs: Arc<AtomicU32>| match runs.fetch_add(1, Ordering::Relaxed) {
            0 => panic!("on purpose"),
            1 => Err("on purpose"),
            _ => Ok(()),
        };
        spawn(TaskKind::Clock, Arc::clone(&runs), work).ended().await;
        assert_eq!((runs.load(Ordering::Relaxed), failure_count(TaskKind::Clock)), (3, 2));
    }

    #[tokio::test]
    async fn a_subtask_fails_by_a_panic_but_not_by_cancellation() {
        let mut subtasks = tokio::task::JoinSet::<()>::new();
        subtasks.spawn(std::future::pending()).abort();
        assert!(matches!(output_unless_cancelled(subtasks.join_next().await.unwrap()), Ok(None)));
        subtasks.spawn(async { panic!("on purpose") });
        assert!(output_unless_cancelled(subtasks.join_next().await.unwrap()).is_err());
    }

    #[tokio::test]
    async fn a_task_ends_with_its_handle() {
        let state = Arc::new(());
        drop(spawn(TaskKind::Health, Arc::clone(&state), |_| std::future::pending::<()>()));
        wait_until(|| Arc::strong_count(&state) == 1).await;
    }

    #[tokio::test]
    async fn work_that_cannot_begin_again_ends_the_node() {
        let _task = spawn_once(TaskKind::Sinks, async { Err("on purpose") });
        assert_eq!(fatal_failure().await, "the task `sinks` has failed: on purpose");
    }
}
