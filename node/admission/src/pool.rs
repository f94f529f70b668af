//! An async semaphore with priorities, which shares a [`PermitQueue`] between tasks.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::limits::ReadClass;
use crate::queue::{PermitQueue, PermitRequest};

/// The order in which waiters are served: by priority class, and then by the earliest due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterRank {
    pub(crate) class: ReadClass,
    pub(crate) due: Instant,
}

type SharedQueue = PermitQueue<WaiterRank, oneshot::Sender<HeldPermits>>;

#[derive(Debug)]
pub(crate) struct PermitPool(Mutex<SharedQueue>);

/// Permits that return to their pool on drop.
#[derive(Debug)]
pub(crate) struct HeldPermits {
    pool: Arc<PermitPool>,
    amount: usize,
}

/// A waiter's place in the queue, which is cancelled on drop.
struct QueueEntry<'a> {
    pool: &'a Arc<PermitPool>,
    rank: WaiterRank,
    number: u64,
}

impl PermitPool {
    pub(crate) fn new(size: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(PermitQueue::new(size))))
    }

    /// An empty set of permits, which can be raised later.
    pub(crate) fn none(self: &Arc<Self>) -> HeldPermits {
        self.held(0)
    }

    /// Waits for permits, and returns `None` if they are not granted by `until`. Permits that are free immediately are
    /// granted even after that time.
    pub(crate) async fn take(
        self: &Arc<Self>,
        rank: WaiterRank,
        request: PermitRequest,
        until: Instant,
    ) -> Option<HeldPermits> {
        let (_entry, granted) = {
            let mut queue = self.0.lock();
            if queue.try_take(&rank, request) {
                return Some(self.held(request.amount));
            }
            let (sender, granted) = oneshot::channel();
            let number = queue.wait(rank, request, sender);
            (QueueEntry { pool: self, rank, number }, granted)
        };
        tokio::time::timeout_at(until.into(), granted).await.ok()?.ok()
    }

    pub(crate) fn taken(&self) -> usize {
        self.0.lock().taken
    }

    /// Whether any request has had to wait since the last call. `seen` is the caller's copy of the total number of
    /// waits, and is updated.
    pub(crate) fn was_short(&self, seen: &mut u64) -> bool {
        let queue = self.0.lock();
        let previously_seen = std::mem::replace(seen, queue.arrivals);
        previously_seen != queue.arrivals || queue.has_waiters()
    }

    fn held(self: &Arc<Self>, amount: usize) -> HeldPermits {
        HeldPermits { pool: Arc::clone(self), amount }
    }

    /// Modifies the queue, and then grants permits to the waiters that can now proceed.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut SharedQueue)) {
        let granted: Vec<_> = {
            let mut queue = self.0.lock();
            change(&mut queue);
            std::iter::from_fn(|| queue.grant()).collect()
        };
        for (request, waiter) in granted {
            // If the waiter has just left, the permits are dropped and so return to the pool.
            let _ = waiter.send(self.held(request.amount));
        }
    }
}

impl HeldPermits {
    /// Tries to raise the held permits to `total` without waiting. Returns whether at least that many are now held.
    pub(crate) fn try_raise(&mut self, rank: WaiterRank, total: PermitRequest) -> bool {
        let missing = total.amount.saturating_sub(self.amount);
        if missing == 0 {
            return true;
        }

        let is_raised = self.pool.0.lock().try_take(&rank, PermitRequest { amount: missing, ..total });
        if is_raised {
            self.amount += missing;
        }
        is_raised
    }

    /// Sets the number of held permits. This may overdraw the pool, to account for memory that is already in use.
    pub(crate) fn set(&mut self, amount: usize) {
        let before = std::mem::replace(&mut self.amount, amount);
        if before != amount {
            self.pool.change(|queue| queue.taken = queue.taken + amount - before);
        }
    }

    /// Takes additional permits from the same pool, which may overdraw it, like [`Self::set`].
    pub(crate) fn overdraw(&self, amount: usize) -> Self {
        let mut further = self.pool.none();
        further.set(amount);
        further
    }

    /// Moves all permits into the returned value.
    pub(crate) fn take(&mut self) -> Self {
        self.pool.held(std::mem::take(&mut self.amount))
    }
}

impl Drop for HeldPermits {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.pool.change(|queue| queue.cancel(self.rank, self.number));
    }
}
