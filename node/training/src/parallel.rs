//! Spreads independent parts of a training set over several threads.

use std::panic::resume_unwind;
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::{Context, ensure};
use parking_lot::Mutex;

/// Transforms each item and returns the results in their order. Each thread has a worker of its own, and takes the next
/// item when it is free.
pub(crate) fn map<T, R: Send, W: FnMut(T) -> R>(
    threads: usize,
    items: impl Iterator<Item = T> + Send,
    new_worker: impl Fn() -> W + Sync,
) -> Vec<R> {
    let items = Mutex::new(items.enumerate());
    let run = || {
        let mut work = new_worker();
        std::iter::from_fn(|| items.lock().next()).map(|(at, item)| (at, work(item))).collect::<Vec<_>>()
    };

    let mut results = std::thread::scope(|scope| {
        // If no thread can be spawned, the calling thread does all the work.
        let spawn = |_| std::thread::Builder::new().name("training".to_owned()).spawn_scoped(scope, run).ok();
        let helpers: Vec<_> = (1..threads).filter_map(spawn).collect();
        let mut results = run();
        for thread in helpers {
            results.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    });

    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Passes items through three stages that run at the same time: one thread produces them, `workers` threads transform
/// them, and this thread consumes the results in the order of the items. About two items for each worker are in memory.
///
/// # Errors
/// The first error in the order of the items. `produce` must return when its callback fails.
pub(crate) fn pipeline<T: Send, R: Send, W: FnMut(T) -> R>(
    workers: usize,
    produce: impl FnOnce(&mut dyn FnMut(T) -> anyhow::Result<()>) -> anyhow::Result<()> + Send,
    new_worker: impl Fn() -> W + Sync,
    mut consume: impl FnMut(R) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // Each item has a one-shot channel for its result. The sending half goes to a worker, together with the item. The
    // receiving half goes to the consumer through this queue, which preserves the order of the items.
    let (to_consumer, result_receivers) = sync_channel(2 * workers);
    // This queue never blocks: it has room for all items of the queue above, and for the one being consumed.
    let (to_workers, jobs) = sync_channel::<(T, SyncSender<R>)>(2 * workers + 1);
    let jobs = Mutex::new(jobs);

    let work = || {
        let mut transform = new_worker();
        for (item, result_sender) in std::iter::from_fn(|| jobs.lock().recv().ok()) {
            let _ = result_sender.send(transform(item));
        }
    };
    let run_producer = move || {
        produce(&mut |item| {
            let (result_sender, result_receiver) = sync_channel(1);
            let is_queued = to_consumer.send(result_receiver).is_ok() && to_workers.send((item, result_sender)).is_ok();
            ensure!(is_queued, "the consumer has stopped");
            Ok(())
        })
    };

    std::thread::scope(|scope| {
        let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
        for _ in 0..workers {
            thread("training").spawn_scoped(scope, work).context("cannot start a thread")?;
        }
        let producer = thread("training-input").spawn_scoped(scope, run_producer).context("cannot start a thread")?;

        // An error drops `result_receivers`, which ends the producer and with it the workers.
        let consumed = result_receivers.into_iter().try_for_each(|receiver| consume(receiver.recv()?));
        consumed.and(producer.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use anyhow::{bail, ensure};

    /// Doubles the numbers from 0, until the producer fails at one number or the consumer at another.
    fn doubled(producer_fails: u64, consumer_fails: u64) -> (Vec<u64>, String) {
        let mut seen = Vec::new();
        let ended = super::pipeline(
            3,
            |send| (0..producer_fails).try_for_each(send).and_then(|()| bail!("producer")),
            || |item| item * 2,
            |result| {
                ensure!(result / 2 < consumer_fails, "consumer");
                seen.push(result);
                Ok(())
            },
        );
        (seen, ended.unwrap_err().to_string())
    }

    #[test]
    fn a_pipeline_keeps_the_order_of_results_and_errors() {
        let first: Vec<u64> = (0..2000).step_by(2).collect();
        assert_eq!(doubled(1000, u64::MAX), (first.clone(), "producer".to_owned()));
        assert_eq!(doubled(1001, 1000), (first.clone(), "consumer".to_owned()));
        assert_eq!(doubled(u64::MAX, 1000), (first, "consumer".to_owned()));
    }

    #[test]
    #[should_panic(expected = "a scoped thread panicked")]
    fn a_panic_of_the_only_worker_ends_the_pipeline() {
        let _ = super::pipeline(1, |send| (0..).try_for_each(send), || |item: u64| assert!(item < 10), Ok);
    }

    #[test]
    fn results_keep_the_order_of_the_items() {
        assert!(super::map(3, 0..10_000, || |item| item * 2).into_iter().eq((0..20_000).step_by(2)));
    }
}
