//! A pool of permits with a priority queue of waiters.
//!
//! Unlike a semaphore, the queue serves waiters by rank, lets a request leave a reserve for more important ones, and
//! can be overdrawn.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
pub(crate) struct PermitRequest {
    pub(crate) amount: usize,
    /// The number of permits that must remain free after the request is granted.
    pub(crate) leaves: usize,
}

/// Waiters `W` are served by ascending rank `R`, and then in the order of their arrival. None is overtaken by a later
/// rank.
#[derive(Debug)]
pub(crate) struct PermitQueue<R, W> {
    size: usize,
    /// The permits in use. Exceeds `size` while the pool is overdrawn.
    pub(crate) taken: usize,
    /// The number of requests that have had to wait so far.
    pub(crate) arrivals: u64,
    /// The waiters, by rank and arrival number.
    waiting: BTreeMap<(R, u64), (PermitRequest, W)>,
}

impl<R: Ord, W> PermitQueue<R, W> {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, taken: 0, arrivals: 0, waiting: BTreeMap::new() }
    }

    /// Takes the permits if they are free and `rank` precedes all waiters. Returns whether they were taken.
    pub(crate) fn try_take(&mut self, rank: &R, request: PermitRequest) -> bool {
        let precedes_waiters = self.waiting.first_key_value().is_none_or(|((first_rank, _), _)| rank < first_rank);
        if !precedes_waiters {
            return false;
        }
        self.take_if_free(request)
    }

    /// Enqueues a waiter, and returns its arrival number for [`Self::cancel`].
    pub(crate) fn wait(&mut self, rank: R, request: PermitRequest, waiter: W) -> u64 {
        self.arrivals += 1;
        self.waiting.insert((rank, self.arrivals), (request, waiter));
        self.arrivals
    }

    pub(crate) fn cancel(&mut self, rank: R, number: u64) {
        self.waiting.remove(&(rank, number));
    }

    /// If the first waiter's request can be met, takes the permits and dequeues that waiter.
    pub(crate) fn grant(&mut self) -> Option<(PermitRequest, W)> {
        let (request, _) = self.waiting.values().next()?;
        let is_granted = self.take_if_free(*request);
        if !is_granted {
            return None;
        }
        self.waiting.pop_first().map(|(_, granted)| granted)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn take_if_free(&mut self, PermitRequest { amount, leaves }: PermitRequest) -> bool {
        let is_free = self.taken + amount + leaves <= self.size;
        if is_free {
            self.taken += amount;
        }
        is_free
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(amount: usize) -> PermitRequest {
        PermitRequest { amount, leaves: 0 }
    }

    #[test]
    fn waiters_are_served_by_rank_and_a_large_one_is_not_overtaken() {
        let mut queue = PermitQueue::new(10);
        assert!(queue.try_take(&1, of(8)));
        let large = queue.wait(2, of(9), "large");
        queue.wait(2, of(1), "small");
        queue.wait(1, of(3), "urgent");
        assert!(!queue.try_take(&1, of(1)) && queue.try_take(&0, of(1)));
        queue.taken = 0;
        assert_eq!([queue.grant(), queue.grant()].map(|it| it.map(|it| it.1)), [Some("urgent"), None]);
        queue.cancel(2, large);
        assert_eq!((queue.grant().unwrap().1, queue.taken), ("small", 4));
    }

    #[test]
    fn reserve_is_left_for_others() {
        let mut queue = PermitQueue::<_, ()>::new(10);
        let requests = [(7, 4), (6, 4), (1, 4), (4, 0), (1, 0)];
        let taken = requests.map(|(amount, leaves)| queue.try_take(&0, PermitRequest { amount, leaves }));
        assert_eq!(taken, [false, true, false, true, false]);
    }
}
