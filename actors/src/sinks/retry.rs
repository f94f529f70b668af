//! Exponential backoff for a destination or a model that fails.

use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

const DELAY_MIN: Span = Span::millis(50);
/// The longest delay is short, because events that wait longer than the source's `slack` can no longer be evaluated.
const DELAY_MAX: Span = Span::seconds(1);

#[derive(Debug, Default)]
pub(super) struct RetryState {
    delay: Span,
    due: Option<MonotonicTime>,
    /// The error of the last attempt, if it failed.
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
