//! A frontier is the position of a range in every partition. Ranges at equal positions share one frontier, so the cost
//! of a frame does not grow with ranges x partitions. A frontier forks when a frame advances only some of its ranges.
//!
//! A *frame* has the rows of an interval of offsets. To apply one, call `mark` for each of its ranges, then `advance`,
//! and then `moved` for each range.

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions};
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;

/// The maximum event time of each source, by source id. Other comments call it T, or T(v) at the offsets v.
type Clocks = SmallVec<Timestamp, 2>;

fn clocks(positions: &PartitionPositions) -> Clocks {
    let mut clocks = Clocks::new();
    for (partition, position) in positions.iter().filter(|(partition, _)| !partition.is_backfill()) {
        // Partitions sort by source, so the list only grows.
        let source = usize::from(partition.source().0);
        clocks.resize(source + 1, Timestamp::MIN);
        clocks[source] = clocks[source].max(position.max);
    }
    clocks
}

/// The maximum event time of one source, or `Timestamp::MIN` if it has had no event.
pub(crate) fn max_event_time(clocks: &[Timestamp], source: SourceId) -> Timestamp {
    clocks.get(usize::from(source.0)).copied().unwrap_or(Timestamp::MIN)
}

#[derive(Debug, Default)]
struct SharedFrontier {
    positions: PartitionPositions,
    clocks: Clocks,
    /// The number of ranges that use this frontier. At 0 the slot can be reused.
    members: usize,
    /// The number of members that the current frame advances.
    moving: usize,
    /// The index of the frontier that the advanced members now use. If all members advanced, this frontier's own index.
    moved_to: Option<usize>,
}

/// All frontiers of a shard.
#[derive(Debug, Default)]
pub(crate) struct FrontierTable(Vec<SharedFrontier>);

impl FrontierTable {
    /// Adds a range at `positions` and returns its frontier's index.
    pub(crate) fn join(&mut self, positions: PartitionPositions) -> usize {
        if let Some(at) = self.0.iter().position(|frontier| frontier.members > 0 && frontier.positions == positions) {
            self.0[at].members += 1;
            return at;
        }
        let frontier =
            SharedFrontier { clocks: clocks(&positions), positions, members: 1, ..SharedFrontier::default() };
        self.put(frontier)
    }

    /// Removes a range from frontier `at`.
    pub(crate) fn leave(&mut self, at: usize) {
        self.0[at].members -= 1;
    }

    /// Moves a range from frontier `at` to the existing frontier `to`.
    pub(crate) fn follow(&mut self, at: usize, to: usize) {
        self.0[to].members += 1;
        self.leave(at);
    }

    pub(crate) fn positions(&self, at: usize) -> &PartitionPositions {
        &self.0[at].positions
    }

    /// The maximum event time of every source that has one; see [`max_event_time`].
    pub(crate) fn clocks(&self, at: usize) -> &[Timestamp] {
        &self.0[at].clocks
    }

    /// Raises the maximum event time without advancing the positions, which a replay for training does not need.
    #[inline]
    pub(crate) fn raise_clock(&mut self, at: usize, source: SourceId, time: Timestamp) {
        self.0[at].raise_clock(source, time);
    }

    /// Marks one member to be advanced by the current frame.
    pub(crate) fn mark(&mut self, at: usize) {
        self.0[at].moving += 1;
    }

    /// Advances all marked members. [`FrontierTable::moved`] then returns their new frontiers.
    pub(crate) fn advance(&mut self, frame: &Frame) {
        for at in 0..self.0.len() {
            let frontier = &mut self.0[at];
            let moving = std::mem::take(&mut frontier.moving);
            let members = frontier.members;
            if moving == 0 {
                continue;
            }
            if moving == members {
                frontier.advance(frame);
                frontier.moved_to = Some(at);
                continue;
            }

            frontier.members -= moving;
            let mut fork = SharedFrontier {
                positions: frontier.positions.clone(),
                clocks: frontier.clocks.clone(),
                members: moving,
                ..SharedFrontier::default()
            };
            fork.advance(frame);
            let to = self.put(fork);
            self.0[at].moved_to = Some(to);
        }
    }

    /// The new frontier of a marked range of frontier `at`.
    pub(crate) fn moved(&self, at: usize) -> usize {
        self.0[at].moved_to.unwrap_or(at)
    }

    /// Merges frontier `moved` into one with equal positions, if any. Returns (old index, new index).
    pub(crate) fn merge_equal(&mut self, moved: usize) -> Option<(usize, usize)> {
        let frontier = &self.0[moved];
        if frontier.members == 0 {
            return None;
        }
        let equal = self
            .0
            .iter()
            .enumerate()
            .position(|(at, other)| at != moved && other.members > 0 && other.positions == frontier.positions)?;
        self.0[equal].members += std::mem::take(&mut self.0[moved].members);
        Some((moved, equal))
    }

    /// Stores a frontier in a free slot or a new one, and returns its index.
    fn put(&mut self, frontier: SharedFrontier) -> usize {
        match self.0.iter().position(|free| free.members == 0) {
            Some(at) => {
                self.0[at] = frontier;
                at
            }
            None => {
                self.0.push(frontier);
                self.0.len() - 1
            }
        }
    }
}

impl SharedFrontier {
    fn advance(&mut self, frame: &Frame) {
        let position =
            self.positions.entry(frame.partition).or_insert_with(|| PartitionPosition::start(frame.chunk.from));
        frame.chunk.advance(position);
        self.raise_clock(frame.partition.source(), frame.chunk.max_after);
    }

    #[inline]
    fn raise_clock(&mut self, source: SourceId, time: Timestamp) {
        let source = usize::from(source.0);
        if self.clocks.len() <= source {
            self.clocks.resize(source + 1, Timestamp::MIN);
        }
        self.clocks[source] = self.clocks[source].max(time);
    }
}
