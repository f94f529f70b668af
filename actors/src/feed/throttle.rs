//! Rate limit for a repeated request, so that it is not sent for every frame.

use featuregrid_protocol::time::{Span, Timestamp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Throttle {
    asked: Option<Timestamp>,
}

impl Throttle {
    /// Whether the request may be sent now; `true` counts as having sent it.
    pub(super) fn due(&mut self, now: Timestamp, every: Span) -> bool {
        let due = self.asked.is_none_or(|asked| now - asked >= every);
        if due {
            self.asked = Some(now);
        }
        due
    }

    /// Allows the next request immediately.
    pub(super) fn answered(&mut self) {
        self.asked = None;
    }
}
