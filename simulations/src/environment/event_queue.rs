//! The event queue, ordered by (time, sequence) so that simultaneous events keep their insertion order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Simulated microseconds since the run began.
pub type SimMicros = i64;

#[derive(Debug)]
pub struct EventQueue<E> {
    entries: BinaryHeap<Reverse<Entry<E>>>,
    sequence: u64,
    now: SimMicros,
}

#[derive(Debug)]
struct Entry<E> {
    at: SimMicros,
    sequence: u64,
    event: E,
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl<E> Eq for Entry<E> {}

impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Entry<E> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self { entries: BinaryHeap::new(), sequence: 0, now: 0 }
    }
}

impl<E> EventQueue<E> {
    /// The time of the event popped last.
    #[must_use]
    pub fn now(&self) -> SimMicros {
        self.now
    }

    /// Schedules `event`; a time in the past means now.
    pub fn push(&mut self, at: SimMicros, event: E) {
        self.sequence += 1;
        self.entries.push(Reverse(Entry { at: at.max(self.now), sequence: self.sequence, event }));
    }

    /// Moves time to the next event that is not after `until`.
    pub fn pop(&mut self, until: SimMicros) -> Option<E> {
        if self.entries.peek()?.0.at > until {
            self.now = until;
            return None;
        }
        let Reverse(entry) = self.entries.pop()?;
        self.now = entry.at;
        Some(entry.event)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_times_keep_their_order() {
        let mut heap = EventQueue::default();
        heap.push(5, "b");
        heap.push(3, "a");
        heap.push(5, "c");
        assert_eq!([heap.pop(9), heap.pop(9)], [Some("a"), Some("b")]);
        heap.push(1, "late");
        assert_eq!([heap.pop(9), heap.pop(4), heap.pop(9)], [Some("c"), None, Some("late")]);
        assert_eq!(heap.now(), 5);
    }
}
