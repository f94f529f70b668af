//! Tracks when another node's lease last changed, by the observer's own clock.

use featuregrid_protocol::limits::LEASE_SUCCESSOR;
use featuregrid_protocol::time::Span;

use crate::ports::{MonotonicTime, ObjectEtag};

/// The last observed change. The first observation counts as a change, because its age is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseObserver {
    seen: Option<(ObjectEtag, MonotonicTime)>,
}

impl LeaseObserver {
    /// Records the version in a reply that arrived at `now`.
    pub fn observe(&mut self, now: MonotonicTime, etag: &ObjectEtag) {
        if self.last() != Some(etag) {
            self.seen = Some((etag.clone(), now));
        }
    }

    /// The version seen last.
    #[must_use]
    pub fn last(&self) -> Option<&ObjectEtag> {
        self.seen.as_ref().map(|(etag, _)| etag)
    }

    #[must_use]
    pub fn is_unchanged_for(&self, now: MonotonicTime, span: Span) -> bool {
        self.seen.as_ref().is_some_and(|(_, at)| now - *at >= span)
    }

    /// Whether the lease has been unchanged for so long that its holder must have stopped.
    #[must_use]
    pub fn has_expired(&self, now: MonotonicTime) -> bool {
        self.is_unchanged_for(now, LEASE_SUCCESSOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_begins_with_the_last_change() {
        let mut observer = LeaseObserver::default();
        let etag = |n: u8| ObjectEtag(n.to_string());
        let at = |ms| MonotonicTime(0) + Span::millis(ms);
        assert!(!observer.has_expired(at(99_999)));
        observer.observe(at(100), &etag(1));
        observer.observe(at(1_000), &etag(1));
        assert!(!observer.has_expired(at(3_099)));
        assert!(observer.has_expired(at(3_100)));
        observer.observe(at(3_100), &etag(2));
        assert!(!observer.has_expired(at(6_099)));
        assert!(observer.has_expired(at(6_100)));
    }
}
