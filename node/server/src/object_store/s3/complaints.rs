//! Rate-limited logging of object store failures.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Failure;

/// Minimum interval between log lines. Metrics count every failed request.
const EVERY: Duration = Duration::from_secs(5);

/// The time of the last log line, and the number of failures suppressed since.
#[derive(Debug, Default)]
pub(super) struct Complaints(Mutex<(Option<Instant>, u64)>);

impl Complaints {
    /// Logs a failure unless one was logged recently: as a warning if it is transient, otherwise as an error.
    pub(super) fn say(&self, place: &str, failure: &Failure, what: &str) {
        let Some(unsaid) = self.unsaid(Instant::now()) else { return };
        if failure.is_passing() {
            tracing::warn!(store = place, error = %failure, unsaid, "{what}");
        } else {
            tracing::error!(store = place, error = %failure, unsaid, "{what}");
        }
    }

    /// If a log line is due, the number of failures suppressed since the last one.
    fn unsaid(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock();
        let (said, unsaid) = &mut *state;
        if said.is_some_and(|said| now.saturating_duration_since(said) < EVERY) {
            *unsaid += 1;
            return None;
        }
        *said = Some(now);
        Some(std::mem::take(unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_logged_at_most_once_per_interval() {
        let complaints = Complaints::default();
        let begin = Instant::now();
        let said = |seconds| complaints.unsaid(begin + Duration::from_secs(seconds));
        assert_eq!([0, 1, 2, 5, 9, 10].map(said), [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
