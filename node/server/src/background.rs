//! Threads for work that gives way: where there is not enough of the machine for everybody, reads and rows go first. Knows no work.

use std::io;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// A tenth of the weight of other threads: a machine that is never idle still gets on with it.
const NICENESS: i32 = 10;

/// One for the process, and never ended: connections that others use as well are carried by it.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    // Linux keeps it for each thread, and threads inherit it. Where it is refused, the work is done all the same.
    let gives_way = || {
        let _ = rustix::process::nice(NICENESS);
    };
    Builder::new_multi_thread().thread_name("background").enable_all().on_thread_start(gives_way).build()
});

/// Where such tasks run. To be called within a tokio runtime, which takes them where there are no threads left.
pub(crate) fn handle() -> Handle {
    RUNTIME.as_ref().map_or_else(|_| Handle::current(), |runtime| runtime.handle().clone())
}

/// Does the work, and returns what it came to.
///
/// # Errors
/// When the work panicked.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    handle().spawn_blocking(work).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    //! The result comes back, and a panic is an error.
    use super::*;

    #[tokio::test]
    async fn work_gives_way_and_panics_are_errors() {
        let own = rustix::process::nice(0).unwrap();
        assert_eq!(run(|| rustix::process::nice(0).unwrap()).await.unwrap(), own + NICENESS);
        assert_eq!(rustix::process::nice(0).unwrap(), own);
        assert!(run(|| panic!("on purpose")).await.is_err());
    }
}
