//! Handles HTTP responses that ask for a later retry: `Retry-After`, and 409 Conflict, which an endpoint returns while
//! an earlier attempt with the same idempotency key is still running.

use std::time::{Duration, Instant, SystemTime};

/// Bounds `Retry-After`, so that a wrong header does not stop a sink for days.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How long a request is repeated after a 409.
const CONFLICT_PATIENCE: Duration = Duration::from_secs(30);
/// If a conflict never resolves, the endpoint may be using 409 to mean "duplicate". Further conflicts are then final
/// for this long, so that the sink does not wait for each of them.
const CONFLICT_MEMORY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct EndpointPatience {
    paused_until: Option<Instant>,
    /// The idempotency key of the first unresolved 409, and its time.
    conflict: Option<(String, Instant)>,
}

impl EndpointPatience {
    /// The remaining time in which no request may start, if any.
    pub(super) fn pause(&self, now: Instant) -> Option<Duration> {
        self.paused_until?.checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Applies a `Retry-After` header, which holds seconds or a date. Any other value is ignored.
    pub(super) fn on_retry_after(&mut self, now: Instant, wall: SystemTime, header: &str) {
        let header = header.trim();
        let pause = match httpdate::parse_http_date(header) {
            Ok(date) => date.duration_since(wall).unwrap_or_default(),
            Err(_) if header.is_empty() || !header.bytes().all(|byte| byte.is_ascii_digit()) => return,
            // Only digits remain, so parsing can fail only by overflow.
            Err(_) => header.parse().map_or(PAUSE_MAX, Duration::from_secs),
        };
        self.paused_until = self.paused_until.max(Some(now + pause.min(PAUSE_MAX)));
    }

    /// Records a 409, and returns whether the request should be retried.
    pub(super) fn on_conflict(&mut self, now: Instant, key: &str) -> bool {
        if self.conflict.as_ref().is_some_and(|(_, since)| now - *since >= CONFLICT_MEMORY) {
            self.conflict = None;
        }

        let (_, since) = self.conflict.get_or_insert_with(|| (key.to_owned(), now));
        now - *since < CONFLICT_PATIENCE
    }

    pub(super) fn on_success(&mut self, key: &str) {
        if self.conflict.as_ref().is_some_and(|(conflicting, _)| conflicting == key) {
            self.conflict = None;
        }
    }

    /// Records a timeout. The request may still be running, so the next conflict is retried for the full time.
    pub(super) fn on_timeout(&mut self) {
        self.conflict = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_given_in_seconds_or_as_a_date_and_is_bounded() {
        let now = Instant::now();
        let wall = httpdate::parse_http_date("Thu, 05 Mar 2026 10:00:00 GMT").unwrap();
        let pause = |header| {
            let mut patience = EndpointPatience::default();
            patience.on_retry_after(now, wall, header);
            patience.pause(now).map(|left| left.as_secs())
        };
        assert_eq!(pause(" 10"), Some(10));
        assert_eq!(pause("Thu, 05 Mar 2026 10:01:00 GMT"), Some(60));
        assert_eq!(pause("99999999999999999999999"), Some(300));
        assert_eq!(["Thu, 05 Mar 2026 09:00:00 GMT", "0", "-1", "soon", ""].map(pause), [None; 5]);
    }

    #[test]
    fn conflicts_delay_a_sink_once_unless_they_end() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut patience = EndpointPatience::default();
        assert!(patience.on_conflict(at(0), "a") && patience.on_conflict(at(29), "a"));
        patience.on_success("a");
        assert!(patience.on_conflict(at(40), "b"));
        patience.on_success("another");
        assert!(!patience.on_conflict(at(70), "b") && !patience.on_conflict(at(71), "c"));
        patience.on_timeout();
        assert!(patience.on_conflict(at(80), "d") && !patience.on_conflict(at(110), "d"));
        assert!(patience.on_conflict(at(680), "e"));
    }
}
