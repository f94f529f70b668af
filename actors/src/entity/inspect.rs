//! Diagnostic information about the structure of a page (the state of one entity), without any feature values.
//!
//! A *tile* is the aggregate of one time slice. Tiles are grouped in *levels*, and *folding* moves old tiles to coarser
//! levels.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::row::{Position, RowPlace};
use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::page::{EntityPage, POSITION_WORDS, PageMemory};

/// The tiles of one level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelFacts {
    /// The time one tile covers.
    pub hop: Span,
    /// How far back the level is kept.
    pub span: Span,
    /// The number of tiles. Only tiles with events exist.
    pub tiles: usize,
}

/// The last record of one partition that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastApplied {
    pub position: Position,
    /// The newest event time of the partition's records.
    pub newest: Timestamp,
}

/// The structure of one page, after folding it to the maximum event time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageFacts {
    /// Memory use.
    pub bytes: usize,
    /// Rows that are not in tiles yet, or the versions of a table's row.
    pub raw_rows: usize,
    /// The levels of tiles, finest first.
    pub levels: Vec<LevelFacts>,
    /// Whether tiles that leave the finest level are also merged into a lifetime aggregate.
    pub lifetime: bool,
    /// The newest event time; [`Timestamp::MIN`] if all events have expired.
    pub newest: Timestamp,
    /// Ascending by partition. Partitions whose events have all expired are omitted.
    pub positions: Vec<LastApplied>,
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Describes the page, which must be folded.
    pub(crate) fn inspect(&self) -> PageFacts {
        // The page of a table has row versions instead of tiles.
        let levels = self.shape.levels.iter().enumerate().filter(|_| self.shape.table.is_none());
        // A stored position is three words: the partition, its last applied row and its newest event time.
        let entries = self.memory.words()[self.positions_at()..].as_chunks::<POSITION_WORDS>().0.iter();
        let position = |entry: &[u64; POSITION_WORDS]| LastApplied {
            position: Position {
                partition: PartitionId(entry[0] as u32),
                offset: RowPlace::from_word(entry[1]).offset(),
            },
            newest: Timestamp(entry[2] as i64),
        };

        PageFacts {
            bytes: size_of_val(self.memory.words()) + self.memory.heap().bytes(),
            raw_rows: self.raw_len() + self.versions().count(),
            levels: levels
                .map(|(at, level)| LevelFacts { hop: level.hop, span: level.span, tiles: self.level_len(at) })
                .collect(),
            lifetime: self.shape.lifetime,
            newest: self.newest(),
            positions: entries.take(self.positions_len()).map(position).collect(),
        }
    }
}
