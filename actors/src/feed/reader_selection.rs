//! Selects the log reader of a partition, which is the node that decodes the partition and sends this node its rows.
//! The choice is between the node that placement assigns and the local node.
//!
//! A node reads a partition itself while it lags (a remote reader would have to read the log twice), when its reader
//! leaves, and when no frames arrive. So no node waits for a failed, slow or unreachable reader, and a wrong placement
//! only causes extra decoding.

use featuregrid_protocol::ids::{NodeId, Offset, PartitionId};

/// Ticks without progress, although the log has more records, before a remote reader is abandoned: 500 ms.
const STALL_TICKS_MAX: u32 = 5;
/// Ticks before a remote reader is tried again: 5 s.
const BACKOFF_TICKS: u32 = 50;
/// A remote reader is used after it has been assigned for this many ticks, plus a jitter of up to as many again. A new
/// reader replays a little of the log for each subscriber, so they should not all switch at once. Until then the
/// previous reader is used.
pub const SETTLE_TICKS: u32 = 50;
/// Within this many offsets of the log end, a remote reader has the next records in its ring buffer.
const LAG_MAX: Offset = 1024;

#[derive(Clone, Copy, Debug)]
pub struct ReaderSelection {
    me: NodeId,
    /// Ticks for which a reader must be assigned before it is used.
    settle_ticks: u32,
    assigned: Option<NodeId>,
    /// Ticks since the assignment last changed.
    assigned_ticks: u32,
    /// The node's next offset at the previous tick.
    next: Offset,
    /// Consecutive ticks without progress while records were available.
    stalled_ticks: u32,
    /// Ticks left before a remote reader may be used.
    backoff_ticks: u32,
}

/// A node's current state for one partition.
#[derive(Clone, Copy, Debug)]
pub struct SelectionInput {
    /// The current log reader.
    pub current: NodeId,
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

impl ReaderSelection {
    #[must_use]
    pub fn new(me: NodeId, partition: PartitionId, settle_ticks: u32) -> Self {
        // The multiplier only spreads the partitions of one node over different ticks.
        let jitter = me.0.wrapping_add(partition.0.wrapping_mul(17)) % settle_ticks;
        Self {
            me,
            settle_ticks: settle_ticks + jitter,
            assigned: None,
            assigned_ticks: 0,
            next: 0,
            stalled_ticks: 0,
            backoff_ticks: 0,
        }
    }

    /// Returns the reader to use from now on. Call it every
    /// [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY) while the node accepts frames.
    pub fn tick(&mut self, input: SelectionInput) -> NodeId {
        let SelectionInput { current, stays, placed, next, end, is_joined } = input;
        self.assigned_ticks = if placed == self.assigned { self.assigned_ticks.saturating_add(1) } else { 0 };
        let is_stalled = next == self.next && next < end;
        self.stalled_ticks = if is_stalled { self.stalled_ticks + 1 } else { 0 };
        self.backoff_ticks = self.backoff_ticks.saturating_sub(1);
        self.assigned = placed;
        self.next = next;

        if current != self.me && self.stalled_ticks >= STALL_TICKS_MAX {
            self.back_off();
            return self.me;
        }

        let has_waited = self.assigned_ticks >= self.settle_ticks && self.backoff_ticks == 0;
        // A node that cannot read the partition itself keeps trying, because only a reader learns what is wrong.
        let is_advancing = self.stalled_ticks < STALL_TICKS_MAX;
        let is_caught_up = is_joined && is_advancing && next.saturating_add(LAG_MAX) >= end;
        let is_ready = has_waited && is_caught_up;

        let Some(assigned) = placed else { return self.me };
        // Only a switch to a new remote reader has to wait.
        let is_new_remote = assigned != self.me && assigned != current;
        if is_new_remote && !is_ready {
            return if stays { current } else { self.me };
        }
        assigned
    }

    /// Starts a backoff during which no new remote reader is selected.
    pub fn back_off(&mut self) {
        self.stalled_ticks = 0;
        self.backoff_ticks = BACKOFF_TICKS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn input(asked: NodeId, next: Offset, end: Offset) -> SelectionInput {
        SelectionInput { current: asked, stays: true, placed: Some(OTHER), next, end, is_joined: true }
    }

    /// The first tick, up to `most`, that selects `wanted`.
    fn ticks_until(
        selection: &mut ReaderSelection,
        wanted: NodeId,
        most: u32,
        input: impl Fn(u32) -> SelectionInput,
    ) -> Option<u32> {
        (1..=most).find(|tick| selection.tick(input(*tick)) == wanted)
    }

    #[test]
    fn lagging_node_reads_the_log_itself() {
        let mut selection = ReaderSelection::new(ME, PartitionId(0), SETTLE_TICKS);
        let behind = |tick: u32| input(ME, tick.into(), Offset::from(tick) + LAG_MAX + 1);
        assert_eq!(ticks_until(&mut selection, OTHER, 3 * SETTLE_TICKS, behind), None);
        assert_eq!(selection.tick(SelectionInput { is_joined: false, ..input(ME, 10, 10) }), ME);
        assert_eq!(selection.tick(input(ME, 10, 10)), OTHER);
        // Once subscribed, lag is no reason to switch: the reader has the records in its ring buffer.
        assert_eq!(selection.tick(SelectionInput { is_joined: false, ..input(OTHER, 11, 10 + 2 * LAG_MAX) }), OTHER);
    }

    #[test]
    fn briefly_assigned_reader_is_not_selected() {
        let mut selection = ReaderSelection::new(ME, PartitionId(3), SETTLE_TICKS);
        let asked = ticks_until(&mut selection, OTHER, 3 * SETTLE_TICKS, |_| input(ME, 7, 7));
        assert!(asked.is_some_and(|tick| (SETTLE_TICKS..=2 * SETTLE_TICKS).contains(&tick)), "{asked:?}");
        for placed in [None, Some(ME), Some(NodeId(3))] {
            assert_eq!(selection.tick(SelectionInput { placed, stays: false, ..input(OTHER, 7, 7) }), ME);
        }
        assert_eq!(selection.tick(input(ME, 7, 7)), ME, "it was named for a moment only");
    }

    #[test]
    fn previous_reader_is_used_until_the_next_settles_unless_it_leaves() {
        let mut selection = ReaderSelection::new(ME, PartitionId(3), SETTLE_TICKS);
        let joined = NodeId(3);
        let from = |asked, stays| SelectionInput { stays, placed: Some(joined), ..input(asked, 7, 7) };
        let asked = (1..=3 * SETTLE_TICKS).find(|_| match selection.tick(from(OTHER, true)) {
            OTHER => false,
            other => other == joined || panic!("{other}"),
        });
        assert!(asked.is_some_and(|tick| (SETTLE_TICKS..=2 * SETTLE_TICKS + 1).contains(&tick)), "{asked:?}");
        let mut selection = ReaderSelection::new(ME, PartitionId(3), SETTLE_TICKS);
        assert_eq!(selection.tick(from(OTHER, false)), ME);
    }

    #[test]
    fn stalled_reader_is_abandoned_with_backoff() {
        let mut selection = ReaderSelection::new(ME, PartitionId(0), SETTLE_TICKS);
        assert_eq!(
            ticks_until(&mut selection, ME, 3 * SETTLE_TICKS, |_| input(OTHER, 7, 7)),
            None,
            "there is nothing to bring"
        );
        assert_eq!(ticks_until(&mut selection, ME, 3 * SETTLE_TICKS, |_| input(OTHER, 7, 8)), Some(STALL_TICKS_MAX));
        assert_eq!(ticks_until(&mut selection, OTHER, 3 * SETTLE_TICKS, |_| input(ME, 8, 8)), Some(BACKOFF_TICKS));
    }
}
