//! A node's clock, which drifts by up to 5 % from simulated time.

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::time::{Span, Timestamp};

use super::EPOCH;
use crate::environment::event_queue::SimMicros;

#[derive(Clone, Copy, Debug)]
pub struct SimClock {
    ppm: i64,
    since: SimMicros,
    local: SimMicros,
}

impl SimClock {
    /// A clock that was started at an arbitrary value.
    #[must_use]
    pub fn new(start: SimMicros, ppm: i32) -> Self {
        Self { ppm: i64::from(ppm), since: 0, local: start }
    }

    /// Another rate from `now` on.
    pub fn set_rate(&mut self, now: SimMicros, ppm: i32) {
        (self.local, self.since, self.ppm) = (self.local_at(now), now, i64::from(ppm));
    }

    #[must_use]
    pub fn monotonic(&self, now: SimMicros) -> MonotonicTime {
        MonotonicTime(self.local_at(now))
    }

    /// The monotonic clock as a timestamp, for state machines that only use differences.
    #[must_use]
    pub fn feed_time(&self, now: SimMicros) -> Timestamp {
        Timestamp(self.local_at(now))
    }

    /// The wall clock: simulated time plus the drift since the last rate change.
    #[must_use]
    pub fn wall(&self, now: SimMicros) -> Timestamp {
        EPOCH + Span(now + (now - self.since) * self.ppm / 1_000_000)
    }

    fn local_at(&self, now: SimMicros) -> SimMicros {
        self.local + (now - self.since) + (now - self.since) * self.ppm / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_change_keeps_monotonic_clock_continuous() {
        let mut clock = SimClock::new(100, 50_000);
        assert_eq!(clock.monotonic(1_000_000), MonotonicTime(100 + 1_050_000));
        clock.set_rate(1_000_000, -50_000);
        assert_eq!(clock.monotonic(1_000_000), MonotonicTime(100 + 1_050_000));
        assert_eq!(clock.monotonic(2_000_000), MonotonicTime(100 + 2_000_000));
    }
}
