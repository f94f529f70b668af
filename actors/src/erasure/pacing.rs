//! Polling and retry intervals, which keep an erasure cheap while it cannot make progress.

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

const POLL_MIN: Span = Span::millis(250);
const POLL_MAX: Span = Span::seconds(60);
const RETRY_MIN: Span = Span::seconds(1);
/// The longest pause is a day, because a damaged file needs manual repair and each attempt reads the whole history.
const RETRY_MAX: Span = Span::seconds(86_400);

/// The pause before the next poll of the object store: an eighth of the time since the erasure last made progress, so
/// the delay that polling adds is proportional to the duration of a step.
#[must_use]
pub fn poll_pause(since_last_step: Span) -> Span {
    Span(since_last_step.0 / 8).clamp(POLL_MIN, POLL_MAX)
}

/// Exponential backoff for one step of an erasure. The first pause is as long as the attempt took. A newer erasure
/// resets the backoff.
#[derive(Debug, Default)]
pub struct ErasureRetries {
    /// The erasure of the last attempt. A newer erasure has a larger index.
    erasure: ControlIndex,
    pause: Span,
    /// The earliest time for the next attempt.
    due: MonotonicTime,
}

impl ErasureRetries {
    #[must_use]
    pub fn allows(&self, erasure: ControlIndex, now: MonotonicTime) -> bool {
        erasure > self.erasure || now >= self.due
    }

    /// Records an attempt that ran from `began` to `now`, and schedules the next one.
    pub fn note(&mut self, erasure: ControlIndex, began: MonotonicTime, now: MonotonicTime) {
        let doubled = if erasure > self.erasure { Span(0) } else { self.pause + self.pause };
        let pause = doubled.max(now - began).clamp(RETRY_MIN, RETRY_MAX);
        *self = Self { erasure, pause, due: now + pause };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_day_and_end_at_the_next_erasure() {
        let at = |hour: i64| MonotonicTime(0) + Span::seconds(hour * 3600);
        let mut retries = ErasureRetries::default();
        let mut attempts = Vec::new();
        for hour in 0..80 {
            let erasure = ControlIndex(if hour < 70 { 1 } else { 2 });
            if retries.allows(erasure, at(hour)) {
                retries.note(erasure, at(hour), at(hour + 1));
                attempts.push(hour);
            }
        }
        assert_eq!(attempts, [0, 2, 5, 10, 19, 36, 61, 70, 72, 75]);
    }
}
