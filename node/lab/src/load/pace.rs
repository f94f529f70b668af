//! Open-loop load generation. Each operation has a scheduled time that does not depend on earlier operations, and its
//! latency is measured from that time, which avoids coordinated omission.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Yields each scheduled time when it has come, `rate` times per second. A slow caller does not shift the schedule: it
/// gets later times late. Blocks the thread.
pub(crate) fn schedule(rate: f64, duration: Duration) -> impl Iterator<Item = Instant> + Send {
    let begin = Instant::now();
    let offsets = (0_u64..).map(move |turn| Duration::from_secs_f64(turn as f64 / rate));
    let due_times = offsets.take_while(move |after| *after < duration).map(move |after| begin + after);
    due_times.map(block_until)
}

/// Blocks the thread until `due`, and returns `due`.
fn block_until(due: Instant) -> Instant {
    while let Some(wait) = due.checked_duration_since(Instant::now()) {
        // Parking is more precise than the runtime's millisecond timers, but may return early.
        std::thread::park_timeout(wait);
    }
    due
}

#[derive(Clone, Copy)]
pub(crate) struct ScheduledRead {
    /// The sequence number of the read, starting at 0.
    pub(crate) number: usize,
    pub(crate) due: Instant,
    /// The number of earlier reads that have not completed.
    pub(crate) in_flight: usize,
}

/// Starts `rate` reads per second, each in a task of its own, until `duration` has passed or `stop` completes. Then
/// waits for those in flight, and returns the results of all.
///
/// # Errors
/// Returns the first error of a read, and cancels the other reads.
pub(crate) async fn send_reads<T: Send + 'static, F: Future<Output = anyhow::Result<T>> + Send + 'static>(
    rate: f64,
    duration: Duration,
    stop: impl Future<Output = ()>,
    mut read: impl FnMut(ScheduledRead) -> F + Send + 'static,
) -> anyhow::Result<Vec<T>> {
    // The thread sends only while `running` exists, so it also stops when the caller drops the future.
    let running = Arc::new(());
    let caller = Arc::downgrade(&running);
    let mut sending = tokio::task::spawn_blocking(move || {
        let mut tasks = JoinSet::new();
        let mut results = Vec::new();
        for (number, due) in schedule(rate, duration).take_while(|_| caller.strong_count() > 0).enumerate() {
            while let Some(ended) = tasks.try_join_next() {
                results.push(ended.context("a read panicked")??);
            }
            tasks.spawn(read(ScheduledRead { number, due, in_flight: tasks.len() }));
        }

        while let Some(ended) = Handle::current().block_on(tasks.join_next()) {
            results.push(ended.context("a read panicked")??);
        }
        Ok(results)
    });

    let ended = tokio::select! {
        ended = &mut sending => ended,
        () = stop => {
            drop(running);
            sending.await
        }
    };
    ended.context("the read loop panicked")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_call_delays_but_does_not_drop() {
        let mut intended = Vec::new();
        for due in schedule(100.0, Duration::from_millis(50)) {
            if intended.is_empty() {
                std::thread::park_timeout(Duration::from_millis(30));
            }
            intended.push(due);
        }
        let gaps: Vec<Duration> = intended.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(gaps, [Duration::from_millis(10); 4]);
    }

    #[tokio::test]
    async fn reads_start_without_earlier_replies_and_all_are_awaited() {
        let all_started = Arc::new(tokio::sync::Barrier::new(5));
        let read = move |scheduled: ScheduledRead| {
            let all_started = Arc::clone(&all_started);
            async move {
                all_started.wait().await;
                Ok(scheduled.in_flight)
            }
        };
        let mut in_flight = send_reads(100.0, Duration::from_millis(50), std::future::pending(), read).await.unwrap();
        in_flight.sort_unstable();
        assert_eq!(in_flight, [0, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn stop_ends_reads_that_have_no_end() {
        send_reads(100.0, Duration::MAX, async {}, |_| async { Ok(()) }).await.unwrap();
    }
}
