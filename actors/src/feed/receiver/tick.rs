//! Renews the subscriptions of a feed receiver when expected frames do not arrive.

use featuregrid_protocol::ids::{Generation, Offset};
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::ReceiverEffect;

impl FeedReceiver {
    /// Resubscribes each group of ranges whose next frame is overdue, because the log reader may have restarted. `end`
    /// is the log's end offset. Call this about every
    /// [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY).
    pub fn on_tick(&mut self, now: Timestamp, end: Offset, out: &mut Vec<ReceiverEffect>) {
        if self.halted.is_some() {
            return;
        }

        // The timeout does not run for a group that expects no frame.
        for group in self.groups.values_mut() {
            if group.is_at_rest(now, end) {
                group.waiting_since = now;
            }
        }

        let silent: Vec<Generation> =
            self.groups.iter().filter(|(_, group)| group.is_overdue(now)).map(|(generation, _)| *generation).collect();
        for generation in silent {
            self.statistics.resubscribes += 1;
            self.subscribe(now, generation, out);
        }
        // Time has passed, so a group may have to stop waiting for a lagging one.
        self.reconcile(now, out);
    }
}
