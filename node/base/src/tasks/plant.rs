//! Makes a kind of task panic on request, to test its supervision. Builds without mutations ignore the request.

use std::path::PathBuf;
use std::sync::LazyLock;

use featuregrid_protocol::mutations;

use super::TaskKind;
use crate::retry::wait_until;

/// A task panics when this folder has a file with the name of its kind, and removes that file.
const PANIC_FOLDER: &str = "FEATUREGRID_PANIC_FOLDER";

static FOLDER: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::var_os(PANIC_FOLDER).map(PathBuf::from));

fn folder() -> Option<&'static PathBuf> {
    if mutations::AVAILABLE { FOLDER.as_ref() } else { None }
}

/// For the loop of an actor or a thread that never asks its [`super::ThreadCancellation`].
pub fn panic_if_requested(kind: TaskKind) {
    let is_requested = folder().is_some_and(|folder| std::fs::remove_file(folder.join(kind.name())).is_ok());
    assert!(!is_requested, "as requested");
}

/// Runs the work, and looks for a request while it waits.
pub(super) async fn watch<T>(kind: TaskKind, work: impl Future<Output = T>) -> T {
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
