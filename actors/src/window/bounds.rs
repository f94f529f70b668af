//! The boundaries between the levels of a tile ladder at T, the source's maximum event time.
//!
//! A *tile* aggregates one slice of time. A *ladder* has levels of tiles, from fine and recent (level 0) to coarse and
//! old, and a level's `hop` is the length of its tiles. As T advances, a *fold* moves individually stored (*raw*) rows
//! into tiles, and fine tiles into the coarser tiles of the next level.

use featuregrid_protocol::time::{Span, Timestamp};
use smallvec::SmallVec;

use super::LadderShape;

/// An update folds only when level 0 is this many tiles behind its boundary, because a fold moves all of the entity's
/// state in the ladder. Reads and snapshots always fold first.
const OVERDUE_TILES: i64 = 8;

/// The boundaries of one ladder at one T.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LadderBounds {
    /// Rows before this are tiled.
    pub(crate) raw: Timestamp,
    /// Per level: tiles that start before this have left it.
    pub(crate) levels: SmallVec<Timestamp, 4>,
    /// Level-0 tiles that start before this make a fold worth its cost.
    pub(crate) overdue: Timestamp,
}

impl LadderBounds {
    pub(crate) fn at(shape: &LadderShape, t_max: Timestamp) -> Self {
        let mut levels: SmallVec<Timestamp, 4> =
            shape.levels.iter().map(|level| level.boundary(t_max, shape.slack)).collect();
        // Only whole tiles leave the last level.
        let last = levels.len() - 1;
        levels[last] = shape.tile_start(last, levels[last]);
        let tolerated_delay = Span(shape.levels[0].hop.0.saturating_mul(OVERDUE_TILES));
        Self { raw: t_max - shape.slack_exact, overdue: levels[0] - tolerated_delay, levels }
    }

    /// Data before this time affects no valid read, except through the lifetime aggregate.
    pub(crate) fn prune(&self) -> Timestamp {
        self.levels[self.levels.len() - 1]
    }

    /// The level of a row, and the start of its tile; `None` where it is pruned.
    #[inline]
    pub(crate) fn place(&self, shape: &LadderShape, ts: Timestamp) -> Option<(usize, Timestamp)> {
        let level = self.levels.iter().position(|boundary| ts >= *boundary)?;
        Some((level, shape.tile_start(level, ts)))
    }
}
