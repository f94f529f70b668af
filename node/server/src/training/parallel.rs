//! Spreads independent parts of a training set over all cores.

use std::panic::resume_unwind;
use std::sync::mpsc::sync_channel;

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

/// Like `try_for_each`, while another thread produces the next two items. No item is asked for after an error, because
/// the Parquet library may then panic.
pub(super) fn read_ahead<T: Send, E: Send>(
    items: impl Iterator<Item = Result<T, E>> + Send,
    mut consume: impl FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let items = &Mutex::new(items);
    std::thread::scope(|scope| {
        let (sender, receiver) = sync_channel(1);
        let produce = move || {
            for item in &mut *items.lock() {
                let is_last = item.is_err();
                if sender.send(item).is_err() || is_last {
                    break;
                }
            }
        };
        match std::thread::Builder::new().name("training-input".to_owned()).spawn_scoped(scope, produce) {
            Ok(thread) => {
                // An error drops the receiver, which ends the thread.
                let consumed = receiver.into_iter().try_for_each(|item| consume(item?));
                thread.join().map_or_else(|panic| resume_unwind(panic), |()| consumed)
            }
            Err(_) => items.lock().try_for_each(|item| consume(item?)),
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn reading_ahead_keeps_the_order_and_ends_at_the_first_error() {
        let mut seen = Vec::new();
        let ended = super::read_ahead((0..).map(Ok), |item| {
            seen.push(item);
            if item < 100 { Ok(()) } else { Err(item) }
        });
        assert_eq!((ended, seen), (Err(100), (0..=100).collect()));
    }

    #[test]
    fn nothing_is_read_after_a_failed_item() {
        let items = [Ok(()), Err("damaged")].into_iter().chain(std::iter::repeat_with(|| panic!("read on")));
        assert_eq!(super::read_ahead(items, Ok), Err("damaged"));
    }

    #[test]
    fn results_keep_the_order_of_the_items() {
        assert!(super::map(0..10_000, |item| item * 2).into_iter().eq((0..20_000).step_by(2)));
    }
}
