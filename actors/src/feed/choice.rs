//! Selects the log reader of a partition: the node that placement assigns, or the local node.
//!
//! A node reads a partition itself while it lags (a remote reader would have to read the log twice), when its reader
//! leaves, and when no frames arrive. So no node waits for a failed, slow or unreachable reader, and a wrong placement
//! only causes extra decoding.

use featuregrid_protocol::ids::{NodeId, Offset, PartitionId};

/// Ticks without progress, although the log has more records, before a remote reader is abandoned: 500 ms.
const PATIENCE: u32 = 5;
/// Ticks before a remote reader is tried again: 5 s.
const REST: u32 = 50;
/// A remote reader is used after it has been assigned for this many ticks, plus a jitter of up to as many again. A new
/// reader replays a little of the log for each subscriber, so they should not all switch at once. Until then the
/// previous reader is used.
const SETTLED: u32 = 50;
/// Within this many offsets of the log end, a remote reader has the next records in its ring buffer.
const CLOSE: Offset = 1024;

#[derive(Clone, Copy, Debug)]
pub struct Choice {
    me: NodeId,
    /// Ticks for which a reader must be assigned before it is used.
    settled: u32,
    named: Option<NodeId>,
    /// Ticks since the assignment last changed.
    since: u32,
    next: Offset,
    /// Consecutive ticks without progress while records were available.
    stuck: u32,
    /// Ticks left before a remote reader may be used.
    rests: u32,
}

/// A node's current state for one partition.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// The current log reader.
    pub asked: NodeId,
    /// Whether the current reader is expected to stay in the cluster.
    pub stays: bool,
    /// The reader that placement assigns; `None` while no members are known.
    pub placed: Option<NodeId>,
    /// The node's next offset.
    pub next: Offset,
    /// The last known end offset of the log.
    pub end: Offset,
    /// Whether all ranges of the node are at `next`.
    pub is_joined: bool,
}

impl Choice {
    #[must_use]
    pub fn new(me: NodeId, partition: PartitionId) -> Self {
        let settled = SETTLED + me.0.wrapping_add(partition.0.wrapping_mul(17)) % SETTLED;
        Self { me, settled, named: None, since: 0, next: 0, stuck: 0, rests: 0 }
    }

    /// Returns the reader to use from now on. Call it every
    /// [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY) while the node accepts frames.
    pub fn turn(&mut self, standing: Standing) -> NodeId {
        let Standing { asked, stays, placed, next, end, is_joined } = standing;
        self.since = if placed == self.named { self.since.saturating_add(1) } else { 0 };
        self.stuck = if next != self.next || next >= end { 0 } else { self.stuck + 1 };
        self.rests = self.rests.saturating_sub(1);
        (self.named, self.next) = (placed, next);
        if asked != self.me && self.stuck >= PATIENCE {
            self.give_up();
            return self.me;
        }
        let is_ready = self.since >= self.settled && self.rests == 0 && is_joined && next.saturating_add(CLOSE) >= end;
        match placed {
            Some(other) if other == self.me || other == asked || is_ready => other,
            Some(_) if stays => asked,
            _ => self.me,
        }
    }

    /// Starts a backoff during which no new remote reader is selected.
    pub fn give_up(&mut self) {
        (self.stuck, self.rests) = (0, REST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn standing(asked: NodeId, next: Offset, end: Offset) -> Standing {
        Standing { asked, stays: true, placed: Some(OTHER), next, end, is_joined: true }
    }

    /// The first tick, up to `most`, that selects `wanted`.
    fn turns(choice: &mut Choice, wanted: NodeId, most: u32, standing: impl Fn(u32) -> Standing) -> Option<u32> {
        (1..=most).find(|turn| choice.turn(standing(*turn)) == wanted)
    }

    #[test]
    fn lagging_node_reads_the_log_itself() {
        let mut choice = Choice::new(ME, PartitionId(0));
        let behind = |turn: u32| standing(ME, turn.into(), Offset::from(turn) + CLOSE + 1);
        assert_eq!(turns(&mut choice, OTHER, 3 * SETTLED, behind), None);
        assert_eq!(choice.turn(Standing { is_joined: false, ..standing(ME, 10, 10) }), ME);
        assert_eq!(choice.turn(standing(ME, 10, 10)), OTHER);
        // Once subscribed, lag is no reason to switch: the reader has the records in its ring buffer.
        assert_eq!(choice.turn(Standing { is_joined: false, ..standing(OTHER, 11, 10 + 2 * CLOSE) }), OTHER);
    }

    #[test]
    fn briefly_assigned_reader_is_not_selected() {
        let mut choice = Choice::new(ME, PartitionId(3));
        let asked = turns(&mut choice, OTHER, 3 * SETTLED, |_| standing(ME, 7, 7));
        assert!(asked.is_some_and(|turn| (SETTLED..=2 * SETTLED).contains(&turn)), "{asked:?}");
        for placed in [None, Some(ME), Some(NodeId(3))] {
            assert_eq!(choice.turn(Standing { placed, stays: false, ..standing(OTHER, 7, 7) }), ME);
        }
        assert_eq!(choice.turn(standing(ME, 7, 7)), ME, "it was named for a moment only");
    }

    #[test]
    fn previous_reader_is_used_until_the_next_settles_unless_it_leaves() {
        let mut choice = Choice::new(ME, PartitionId(3));
        let joined = NodeId(3);
        let from = |asked, stays| Standing { stays, placed: Some(joined), ..standing(asked, 7, 7) };
        let asked = (1..=3 * SETTLED).find(|_| match choice.turn(from(OTHER, true)) {
            OTHER => false,
            other => other == joined || panic!("{other}"),
        });
        assert!(asked.is_some_and(|turn| (SETTLED..=2 * SETTLED + 1).contains(&turn)), "{asked:?}");
        let mut choice = Choice::new(ME, PartitionId(3));
        assert_eq!(choice.turn(from(OTHER, false)), ME);
    }

    #[test]
    fn stalled_reader_is_abandoned_with_backoff() {
        let mut choice = Choice::new(ME, PartitionId(0));
        assert_eq!(turns(&mut choice, ME, 3 * SETTLED, |_| standing(OTHER, 7, 7)), None, "there is nothing to bring");
        assert_eq!(turns(&mut choice, ME, 3 * SETTLED, |_| standing(OTHER, 7, 8)), Some(PATIENCE));
        assert_eq!(turns(&mut choice, OTHER, 3 * SETTLED, |_| standing(ME, 8, 8)), Some(REST));
    }
}
