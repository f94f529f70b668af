//! Counters of the feed, which sends *frames* of decoded rows from a partition's log reader to the nodes that subscribe
//! to them. The server exports the counters as metrics, and the simulator uses them to measure test coverage.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeedStatistics {
    /// Frames sent that cover at least one offset.
    pub frames: u64,
    /// Times the log was opened again for a subscriber whose next rows were not in memory.
    pub replays: u64,
    /// Subscriptions that fell out of the ring buffer of recent rows, because they acknowledged too slowly.
    pub fell_behind: u64,
    /// Times the log reader had to go back and decode recent records again, as after a change of the definitions.
    pub rereads: u64,
    pub subscriptions_expired: u64,
    pub subscriptions_refused: u64,
    /// Frames that were already applied.
    pub duplicates: u64,
    /// Frames that began after the next offset or spanned it.
    pub gaps: u64,
    /// Resends requested, whatever the reason.
    pub nacks: u64,
    /// Frames that belonged to a subscription that is no longer current.
    pub stale_generation_frames: u64,
    /// Frames decoded under definitions that do not apply at their offsets.
    pub other_index_frames: u64,
    /// Times a leading *group* began to wait for a lagging one, so that the two can merge. A group consists of a node's
    /// key ranges that are at the same offset.
    pub join_waits: u64,
    /// Groups merged.
    pub joins: u64,
    /// Subscriptions repeated after a timeout.
    pub resubscribes: u64,
    /// Times a log reader disagreed with the local position.
    pub mismatches: u64,
}

impl FeedStatistics {
    #[must_use]
    pub fn by_name(self) -> [(&'static str, u64); 15] {
        [
            ("frames", self.frames),
            ("replays", self.replays),
            ("fell_behind", self.fell_behind),
            ("rereads", self.rereads),
            ("subscriptions_expired", self.subscriptions_expired),
            ("subscriptions_refused", self.subscriptions_refused),
            ("duplicates", self.duplicates),
            ("gaps", self.gaps),
            ("nacks", self.nacks),
            ("stale_generation_frames", self.stale_generation_frames),
            ("other_index_frames", self.other_index_frames),
            ("join_waits", self.join_waits),
            ("joins", self.joins),
            ("resubscribes", self.resubscribes),
            ("mismatches", self.mismatches),
        ]
    }
}
