//! Timeouts of a receiver.

use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::limits::RESUBSCRIBE_AFTER;
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::ReceiverEffect;

impl FeedReceiver {
    /// Call it about every [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY). A group that received
    /// nothing for `RESUBSCRIBE_AFTER` subscribes again, because the log reader may have restarted.
    pub fn on_tick(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        if self.halted.is_some() {
            return;
        }
        let silent: Vec<Generation> = self
            .groups
            .iter()
            .filter(|(_, group)| now - group.last_received.max(group.last_subscribed) >= RESUBSCRIBE_AFTER)
            .map(|(name, _)| *name)
            .collect();
        for name in silent {
            self.statistics.resubscribes += 1;
            self.subscribe(now, name, out);
        }
        self.reconcile(now, out);
    }
}
