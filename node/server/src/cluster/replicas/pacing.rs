//! Limits how many snapshots are installed into shards concurrently, because each installation keeps a thread busy.

use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;

use crate::machine::affordable;

/// Ranges per shard that are fetched or installed at a time.
const PREFETCH: usize = 3;

pub struct InstallPacer {
    /// Limits the CPU use of installations that are not urgent.
    permits: Semaphore,
    /// Limits all installations, because each holds the event ids of a whole range before the shard accounts for that
    /// memory.
    memory: Semaphore,
}

impl InstallPacer {
    /// Leaves half of the threads to reads and ingest.
    #[must_use]
    pub fn new(threads: usize) -> Self {
        // `affordable` lowers a concurrency limit to what the node's memory allows, which is the only limit here.
        Self { permits: Semaphore::new((threads / 2).max(1)), memory: Semaphore::new(affordable(usize::MAX)) }
    }

    /// Installs the snapshots of one shard sequentially, while prefetching the next ones. A snapshot for which
    /// `can_wait` returns `true` first waits for a CPU permit.
    pub(super) async fn run<T, E, Installing: Future<Output = Result<(), E>>>(
        &self,
        fetches: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
        can_wait: impl Fn(&T) -> bool,
        install: impl Fn(T) -> Installing,
    ) -> Result<(), E> {
        let mut fetched = stream::iter(fetches).buffer_unordered(PREFETCH);
        while let Some(snapshot) = fetched.next().await.transpose()? {
            let _permit = if can_wait(&snapshot) { self.permits.acquire().await.ok() } else { None };
            let _memory = self.memory.acquire().await.ok();
            install(snapshot).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::future::ready;

    use futures_util::future::try_join_all;

    use super::*;

    /// Installs five snapshots in each shard, and returns how many installations ran at once.
    async fn most_at_once(threads: usize, shards: usize, can_wait: bool) -> usize {
        let pacer = InstallPacer::new(threads);
        let running = &Cell::new(0);
        let seen = &RefCell::new(Vec::new());
        let install = |_| async move {
            running.set(running.get() + 1);
            seen.borrow_mut().push(running.get());
            tokio::task::yield_now().await;
            running.set(running.get() - 1);
            Ok::<_, ()>(())
        };
        let shard = |_| pacer.run((0..5).map(|range| ready(Ok(range))), move |_| can_wait, install);
        try_join_all((0..shards).map(shard)).await.unwrap();
        assert_eq!(seen.borrow().len(), 5 * shards);
        seen.take().into_iter().max().unwrap()
    }

    #[tokio::test]
    async fn a_shard_gets_one_snapshot_at_a_time() {
        assert_eq!(most_at_once(8, 1, false).await, 1);
        assert_eq!(most_at_once(8, 1, true).await, 1);
    }

    #[tokio::test]
    async fn only_urgent_installations_take_all_threads() {
        assert_eq!(most_at_once(4, 8, false).await, 8);
        assert_eq!(most_at_once(4, 8, true).await, 2);
        assert_eq!(most_at_once(1, 8, true).await, 1);
    }

    #[tokio::test]
    async fn a_failure_ends_the_run_and_returns_its_permit() {
        let pacer = InstallPacer::new(1);
        let failed = pacer.run((0..5).map(|range| ready(Ok(range))), |_| true, |range| ready(Err(range)));
        assert_eq!(failed.await, Err(0));
        assert_eq!(pacer.permits.available_permits(), 1);
    }
}
