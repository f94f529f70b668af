//! Rate limit for a repeated request, so that it is not sent for every frame.

use featuregrid_protocol::time::{Span, Timestamp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestThrottle {
    last_sent: Option<Timestamp>,
}

impl RequestThrottle {
    /// Whether the request may be sent now; `true` counts as having sent it.
    pub(super) fn due(&mut self, now: Timestamp, every: Span) -> bool {
        let due = self.last_sent.is_none_or(|last_sent| now - last_sent >= every);
        if due {
            self.last_sent = Some(now);
        }
        due
    }

    /// Allows the next request immediately.
    pub(super) fn reset(&mut self) {
        self.last_sent = None;
    }
}
