//! Stops every reading thread of a node between two turns, and says how far they had come. Knows not why.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use featuregrid_protocol::position::OffsetVector;

/// A thread that stands still comes back so often, to show that it lives.
const TURN: Duration = Duration::from_millis(20);

/// See the module.
#[derive(Debug, Default)]
pub struct Barrier {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    joined: u64,
    /// By thread: the next offsets after all that it read and its shards applied, while it stands still.
    threads: BTreeMap<u64, Option<OffsetVector>>,
}

/// A thread's part in a barrier, until it is dropped.
#[derive(Debug)]
pub struct Pass {
    barrier: Arc<Barrier>,
    thread: u64,
}

impl Barrier {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A thread takes part from now on.
    #[must_use]
    pub fn join(self: &Arc<Self>) -> Pass {
        let mut state = self.lock();
        state.joined += 1;
        let thread = state.joined;
        state.threads.insert(thread, None);
        Pass { barrier: Arc::clone(self), thread }
    }

    /// No thread begins another turn.
    pub fn close(&self) {
        self.lock().is_closed = true;
    }

    /// Once every thread stands still: the next offsets after all that any of them read or had applied.
    #[must_use]
    pub fn reached(&self) -> Option<OffsetVector> {
        let (state, mut reached) = (self.lock(), OffsetVector::default());
        for thread in state.threads.values() {
            reached.raise(thread.as_ref()?);
        }
        state.is_closed.then_some(reached)
    }

    /// Threads go on.
    pub fn open(&self) {
        let mut state = self.lock();
        state.is_closed = false;
        state.threads.values_mut().for_each(|reached| *reached = None);
        self.opened.notify_all();
    }
}

impl Pass {
    /// Whether the thread has to leave this turn out; then it has waited a moment. `reached` says how far it is.
    pub fn is_stopped(&self, reached: impl FnOnce() -> OffsetVector) -> bool {
        let mut state = self.barrier.lock();
        if !state.is_closed {
            return false;
        }
        state.threads.entry(self.thread).or_default().get_or_insert_with(reached);
        // Woken or not: the next turn looks again.
        drop(self.barrier.opened.wait_timeout(state, TURN));
        true
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.barrier.lock().threads.remove(&self.thread);
    }
}

#[cfg(test)]
mod tests {
    //! Everybody stands, or nothing is said.
    use featuregrid_protocol::ids::PartitionId;

    use super::*;

    fn at(partition: u32, next: u64) -> OffsetVector {
        OffsetVector([(PartitionId(partition), next)].into())
    }

    #[test]
    fn everybody_stands_before_anything_is_said() {
        let barrier = Arc::new(Barrier::default());
        let (one, other) = (barrier.join(), barrier.join());
        assert!(!one.is_stopped(|| unreachable!("it is open")));
        assert_eq!(barrier.reached(), None);
        barrier.close();
        assert!(one.is_stopped(|| at(0, 7)) && one.is_stopped(|| unreachable!("it has not moved")));
        assert_eq!(barrier.reached(), None);
        assert!(other.is_stopped(|| at(0, 9)));
        assert_eq!(barrier.reached(), Some(at(0, 9)));
        // Who comes later stands where it begins; who ends is not waited for.
        let late = barrier.join();
        assert_eq!(barrier.reached(), None);
        drop(late);
        assert_eq!(barrier.reached(), Some(at(0, 9)));
        barrier.open();
        assert!(!one.is_stopped(|| unreachable!("it is open")));
        barrier.close();
        assert_eq!(barrier.reached(), None, "what was said before does not count");
    }
}
