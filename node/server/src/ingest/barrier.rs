//! Stops the log reader threads while the definitions change, so that they can report their offsets. This wraps the
//! [`ActivationBarrier`] in a lock, and lets stopped threads sleep until the barrier opens.

use std::sync::Arc;
use std::thread::{Thread, ThreadId};
use std::time::Duration;

use featuregrid_actors::feed::{ActivationBarrier, BarrierSlot};
use featuregrid_protocol::position::ActivationPoint;
use parking_lot::{Condvar, Mutex};

/// A stopped thread wakes at this interval to report liveness.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub struct ReaderBarrier {
    state: Mutex<ActivationBarrier>,
    opened: Condvar,
    /// The participants, which may be waiting for the log.
    threads: Mutex<Vec<Thread>>,
}

/// A thread's registration with the barrier. Deregisters on drop.
#[derive(Debug)]
pub struct BarrierParticipant {
    barrier: Arc<ReaderBarrier>,
    slot: BarrierSlot,
    thread: ThreadId,
}

impl ReaderBarrier {
    /// Registers the calling thread.
    #[must_use]
    pub fn join(self: &Arc<Self>) -> BarrierParticipant {
        let thread = std::thread::current();
        self.threads.lock().push(thread.clone());
        BarrierParticipant { barrier: Arc::clone(self), thread: thread.id(), slot: self.state.lock().join() }
    }

    /// Stops each thread before its next iteration.
    pub fn close(&self) {
        self.state.lock().close();
        for thread in self.threads.lock().iter() {
            thread.unpark();
        }
    }

    /// The highest next offsets that any thread has read or applied; `None` until all threads have stopped.
    #[must_use]
    pub fn reached(&self) -> Option<ActivationPoint> {
        self.state.lock().reached()
    }

    /// Resumes the threads.
    pub fn open(&self) {
        self.state.lock().open();
        self.opened.notify_all();
    }
}

impl BarrierParticipant {
    /// If the barrier is closed, records `reached`, waits briefly and returns `true`: the thread must skip this
    /// iteration.
    pub fn is_stopped(&self, reached: impl FnOnce() -> ActivationPoint) -> bool {
        let mut state = self.barrier.state.lock();
        if !state.stops(self.slot, reached) {
            return false;
        }
        // The next iteration checks again, whatever ended the wait.
        self.barrier.opened.wait_for(&mut state, WAKE_INTERVAL);
        true
    }
}

impl Drop for BarrierParticipant {
    fn drop(&mut self) {
        self.barrier.state.lock().leave(self.slot);
        self.barrier.threads.lock().retain(|thread| thread.id() != self.thread);
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    fn at(partition: u32, next: u64) -> ActivationPoint {
        OffsetVector([(PartitionId(partition), next)].into()).into()
    }

    #[test]
    fn offsets_are_reported_only_when_all_threads_stopped() {
        let barrier = Arc::new(ReaderBarrier::default());
        let one = barrier.join();
        let other = barrier.join();
        assert!(!one.is_stopped(|| unreachable!("it is open")));
        assert_eq!(barrier.reached(), None);
        barrier.close();
        assert!(one.is_stopped(|| at(0, 7)) && one.is_stopped(|| unreachable!("it has not moved")));
        assert_eq!(barrier.reached(), None);
        assert!(other.is_stopped(|| at(0, 9)));
        assert_eq!(barrier.reached(), Some(at(0, 9)));
        // A thread that joins later is waited for until it exits.
        let late = barrier.join();
        assert_eq!(barrier.reached(), None);
        drop(late);
        assert_eq!(barrier.reached(), Some(at(0, 9)));
        barrier.open();
        assert!(!one.is_stopped(|| unreachable!("it is open")));
        barrier.close();
        assert_eq!(barrier.reached(), None, "earlier reports are discarded");
    }
}
