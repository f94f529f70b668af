//! Collects the lookups that a fill has made too early. Such a lookup reads a topic's rows for a time that has not come
//! yet, usually because its event is dated ahead. The rows may still change, so the value is marked `later`.

use featuregrid_protocol::time::Span;

use super::EventLookups;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrematureLookups {
    events: u64,
    /// The longest lead that is within [`Self::WAIT_MAX`].
    longest_wait: Option<Span>,
}

impl PrematureLookups {
    /// How long a fill waits for the time of its events. This is the default `max_skew`.
    pub const WAIT_MAX: Span = Span::seconds(300);

    /// Adds events whose lookups are complete.
    pub fn add(&mut self, events: &[EventLookups]) {
        for lead in events.iter().filter_map(|event| event.premature_by) {
            self.events += 1;
            if lead <= Self::WAIT_MAX {
                self.longest_wait = self.longest_wait.max(Some(lead));
            }
        }
    }

    /// How much later the fill should be repeated, if that makes some of these lookups exact.
    #[must_use]
    pub fn repeat_after(&self) -> Option<Span> {
        self.longest_wait
    }

    #[must_use]
    pub fn warning(&self, source: &str) -> Option<String> {
        let events = self.events;
        (events > 0).then(|| format!(
            "{events} events are dated ahead by their time or their Kafka timestamp, so their lookups keep their flags; correct the producer's clock, and once that time has passed, run `featuregrid apply DEFINITIONS --refill {source}`"
        ))
    }
}
