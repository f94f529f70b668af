//! How long to pause before the next attempt. Every loop that repeats a request or polls a condition takes its pauses
//! from here, unless a constant beside it says why it cannot.
//!
//! The state machines in `featuregrid_actors` do their own timing, with the spans in `featuregrid_protocol::limits`.

use std::time::{Duration, Instant};

/// Pauses that double from `first` to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    pub first: Duration,
    pub max: Duration,
}

impl RetryPolicy {
    /// The policy for a failure that may last for hours. Recovery is noticed within five seconds.
    pub const OUTAGE: Self = Self { first: Duration::from_millis(100), max: Duration::from_secs(5) };
    /// The policy for a caller that waits for a brief transition, such as the move of a range.
    pub const TRANSITION: Self = Self { first: Duration::from_millis(2), max: Duration::from_millis(100) };

    #[must_use]
    pub fn backoff(self) -> RetryBackoff {
        RetryBackoff { policy: self, last: Duration::ZERO }
    }
}

/// The pauses of one series of attempts.
#[derive(Clone, Copy, Debug)]
pub struct RetryBackoff {
    policy: RetryPolicy,
    last: Duration,
}

impl RetryBackoff {
    pub fn next_delay(&mut self) -> Duration {
        self.last = (self.last * 2).clamp(self.policy.first, self.policy.max);
        self.last
    }

    /// Starts again from the shortest pause. Call this after a success.
    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    pub async fn pause(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Pauses and returns `true`, unless the next attempt would begin after the deadline.
    pub async fn pause_before(&mut self, deadline: Instant) -> bool {
        let next = Instant::now() + self.next_delay();
        if next < deadline {
            tokio::time::sleep_until(next.into()).await;
        }
        next < deadline
    }

    /// Blocks a dedicated thread for the next pause. Unparking the thread ends the pause early.
    pub fn pause_thread(&mut self) {
        std::thread::park_timeout(self.next_delay());
    }
}

/// Polls a condition that no channel announces. For a deadline, wrap it in a timeout.
pub async fn wait_until(mut holds: impl FnMut() -> bool) {
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    while !holds() {
        backoff.pause().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut backoff = RetryPolicy::OUTAGE.backoff();
        assert_eq!([(); 8].map(|()| backoff.next_delay().as_millis()), [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), RetryPolicy::OUTAGE.first);
    }

    #[tokio::test]
    async fn no_attempt_begins_after_the_deadline() {
        let hour = Duration::from_secs(3600);
        assert!(RetryPolicy::TRANSITION.backoff().pause_before(Instant::now() + hour).await);
        assert!(!RetryPolicy { first: hour, max: hour }.backoff().pause_before(Instant::now() + hour).await);
    }

    #[tokio::test]
    async fn a_condition_is_polled_until_it_holds() {
        let mut answers = [false, false, true, false].into_iter();
        wait_until(|| answers.next().unwrap()).await;
        assert_eq!(answers.len(), 1);
    }
}
