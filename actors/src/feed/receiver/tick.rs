//! Timeouts of a receiver.

use featuregrid_protocol::ids::{Generation, Offset};
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::ReceiverEffect;

impl FeedReceiver {
    /// Call it about every [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY). A group that has
    /// waited in vain for a frame subscribes again, because the log reader may have restarted. `end` is the log's.
    pub fn on_tick(&mut self, now: Timestamp, end: Offset, out: &mut Vec<ReceiverEffect>) {
        if self.halted.is_some() {
            return;
        }
        self.groups.values_mut().filter(|it| it.is_at_rest(now, end)).for_each(|it| it.waiting_since = now);
        let silent: Vec<Generation> =
            self.groups.iter().filter(|(_, group)| group.is_overdue(now)).map(|(name, _)| *name).collect();
        for name in silent {
            self.statistics.resubscribes += 1;
            self.subscribe(now, name, out);
        }
        self.reconcile(now, out);
    }
}
