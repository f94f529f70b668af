//! Makes a kind of task panic on request, to test its supervision. Only test builds, in which `mutations::AVAILABLE` is
//! true, honour the request.

use std::path::PathBuf;
use std::sync::LazyLock;

use featuregrid_protocol::mutations;

use super::TaskKind;
use crate::retry::wait_until;

/// The environment variable that names a folder. When a file named after a task's kind appears there, the task removes
/// the file and panics.
const PANIC_FOLDER: &str = "FEATUREGRID_PANIC_FOLDER";

static FOLDER: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::var_os(PANIC_FOLDER).map(PathBuf::from));

fn folder() -> Option<&'static PathBuf> {
    if mutations::AVAILABLE { FOLDER.as_ref() } else { None }
}

/// Panics if a test has requested it. Actors, and threads that never check their [`super::ThreadCancellation`], call
/// this in their loop.
pub fn panic_if_requested(kind: TaskKind) {
    let Some(folder) = folder() else { return };
    let is_requested = std::fs::remove_file(folder.join(kind.name())).is_ok();
    assert!(!is_requested, "as requested");
}

/// Runs `work`, and polls for a panic request while the work is pending.
pub(super) async fn watch<T>(kind: TaskKind, work: impl Future<Output = T>) -> T {
    // The condition is never true, so this future polls until it panics or is dropped.
    let requests = wait_until(|| {
        panic_if_requested(kind);
        false
    });
    tokio::select! {
        biased;
        () = requests, if folder().is_some() => unreachable!("the condition never holds"),
        done = work => done,
    }
}
