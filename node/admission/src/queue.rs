//! Decides who gets permits next. Unlike a semaphore, it has an order of precedence, reserves, and an overdraft.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
pub(crate) struct PermitRequest {
    pub(crate) amount: usize,
    /// This many must remain free.
    pub(crate) leaves: usize,
}

/// Waiters `W` are served by ascending rank `R`, and then in the order of their arrival. None is overtaken by a later rank.
#[derive(Debug)]
pub(crate) struct PermitQueue<R, W> {
    size: usize,
    /// It may exceed the size.
    pub(crate) taken: usize,
    /// How many have had to wait so far.
    pub(crate) arrivals: u64,
    waiting: BTreeMap<(R, u64), (PermitRequest, W)>,
}

impl<R: Ord, W> PermitQueue<R, W> {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, taken: 0, arrivals: 0, waiting: BTreeMap::new() }
    }

    pub(crate) fn try_take(&mut self, rank: &R, request: PermitRequest) -> bool {
        self.waiting.first_key_value().is_none_or(|((first, _), _)| rank < first) && self.take_if_free(request)
    }

    /// Returns the number for [`Self::cancel`].
    pub(crate) fn wait(&mut self, rank: R, request: PermitRequest, waiter: W) -> u64 {
        self.arrivals += 1;
        self.waiting.insert((rank, self.arrivals), (request, waiter));
        self.arrivals
    }

    pub(crate) fn cancel(&mut self, rank: R, number: u64) {
        self.waiting.remove(&(rank, number));
    }

    /// The first waiter, if its request can be met. The permits are then taken.
    pub(crate) fn grant(&mut self) -> Option<(PermitRequest, W)> {
        let (request, _) = self.waiting.values().next()?;
        self.take_if_free(*request).then(|| self.waiting.pop_first())?.map(|(_, granted)| granted)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn take_if_free(&mut self, PermitRequest { amount, leaves }: PermitRequest) -> bool {
        let is_free = self.taken + amount + leaves <= self.size;
        self.taken += if is_free { amount } else { 0 };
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
