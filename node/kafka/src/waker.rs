//! Lets a consumer's poll wait by parking its thread, instead of blocking inside librdkafka. A parked thread can be
//! woken by any other thread. A thread that polls several consumers in turn is thus woken by a message for any of them.

use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;

/// The thread whose last poll found nothing.
#[derive(Debug, Default)]
pub(super) struct PollWaker(Mutex<Option<Thread>>);

impl PollWaker {
    /// librdkafka calls this when the queue stops being empty. It holds the queue's lock meanwhile.
    pub(super) fn wake(&self) {
        if let Some(thread) = self.0.lock().take() {
            thread.unpark();
        }
    }

    /// Returns how many messages `take` found, at once or after parking for at most `wait`. After a result of 0, the
    /// next message still unparks the thread.
    pub(super) fn take_within(&self, wait: Duration, mut take: impl FnMut() -> usize) -> usize {
        let mut register_and_take = || {
            // Register before taking, so that no message arrives unnoticed in between.
            *self.0.lock() = Some(std::thread::current());
            take()
        };

        let mut count = register_and_take();
        if count == 0 && !wait.is_zero() {
            std::thread::park_timeout(wait);
            count = register_and_take();
        }
        if count > 0 {
            *self.0.lock() = None;
        }
        count
    }
}
