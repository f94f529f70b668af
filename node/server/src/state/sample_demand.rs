//! Tells the thread that samples the ends of the log whether anything uses its samples.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct SampleDemand {
    is_wanted: AtomicBool,
    /// The sampling thread, while it takes a long pause.
    resting: Mutex<Option<Thread>>,
}

impl SampleDemand {
    /// Records that a sample was used. Every read calls this, so the flag is written only if it changes.
    pub(super) fn raise(&self) {
        if !self.is_wanted.load(Ordering::Relaxed) {
            self.is_wanted.store(true, Ordering::Relaxed);
            let mut resting = self.resting.lock();
            if let Some(thread) = resting.take() {
                thread.unpark();
            }
        }
    }

    /// Returns whether a sample was used since the last call. Called by the sampling thread.
    ///
    /// `may_rest` means that the thread will park if there was no use. The thread is then registered, so that the next
    /// `raise` unparks it.
    pub fn take(&self, may_rest: bool) -> bool {
        let mut resting = self.resting.lock();
        let is_wanted = self.is_wanted.swap(false, Ordering::Relaxed);
        *resting = (may_rest && !is_wanted).then(std::thread::current);
        is_wanted
    }
}
