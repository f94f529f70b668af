//! When a failing destination or model is tried again.

use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

const DELAY_MIN: Span = Span::millis(50);
/// Short, because waiting events move out of the slack.
const DELAY_MAX: Span = Span::seconds(1);

#[derive(Debug, Default)]
pub(super) struct RetryState {
    delay: Span,
    due: Option<MonotonicTime>,
    /// That of the last attempt.
    pub(super) error: Option<String>,
    pub(super) failures: u64,
}

impl RetryState {
    pub(super) fn is_due(&self, now: MonotonicTime) -> bool {
        self.due.is_none_or(|due| due <= now)
    }

    pub(super) fn fail(&mut self, now: MonotonicTime, error: String) {
        self.delay = (self.delay + self.delay).clamp(DELAY_MIN, DELAY_MAX);
        self.due = Some(now + self.delay);
        self.error = Some(error);
        self.failures += 1;
    }

    pub(super) fn succeed(&mut self) {
        *self = Self { failures: self.failures, ..Self::default() };
    }
}
