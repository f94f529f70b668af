//! Spreads independent parts of a training set over all cores.

use std::panic::resume_unwind;

use parking_lot::Mutex;

use crate::machine::cores;

/// Applies `work` to each item and returns the results in their order. A free thread takes the next item.
pub(super) fn map<T, R: Send>(items: impl Iterator<Item = T> + Send, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let items = Mutex::new(items.enumerate());
    let run = || std::iter::from_fn(|| items.lock().next()).map(|(at, item)| (at, work(item))).collect::<Vec<_>>();
    let mut results = std::thread::scope(|scope| {
        // If the system has no thread left, this one does all the work.
        let spawn = |_| std::thread::Builder::new().name("training".to_owned()).spawn_scoped(scope, run).ok();
        let threads: Vec<_> = (1..cores()).filter_map(spawn).collect();
        let mut results = run();
        results
            .extend(threads.into_iter().flat_map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic))));
        results
    });
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_keep_the_order_of_the_items() {
        assert!(super::map(0..10_000, |item| item * 2).into_iter().eq((0..20_000).step_by(2)));
    }
}
