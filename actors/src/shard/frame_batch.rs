//! Collects one shard's part of several frames. A *frame* has the rows of an interval of offsets in one partition.
//! Consecutive frames of a partition merge into one, which changes no value (law 1 in docs/internals/architecture.md),
//! so the work of a shard depends on its rows and not on the number of frames or shards.

use std::sync::Arc;

use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::limits::{SHARD_BATCH_BYTES_MAX, SHARD_BATCH_FRAMES_MAX, SHARD_BATCH_ROWS_MAX};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::row::{Row, RowBatch};

/// What one shard needs of an admitted frame. Even without rows, it advances the shard's ranges.
#[derive(Clone, Copy, Debug)]
pub struct FrameShare<'a> {
    pub frame: &'a Frame,
    /// The ranges that the frame advances.
    pub ranges: &'a Arc<RangeSet>,
    /// The rows of the frame that belong to the shard.
    pub rows: &'a [Row<'a>],
}

#[derive(Debug, Default)]
pub struct FrameBatch {
    frames: Vec<(Frame, Arc<RangeSet>)>,
    rows: usize,
    bytes: usize,
}

impl FrameBatch {
    pub fn push(&mut self, FrameShare { frame, ranges, rows }: FrameShare<'_>) {
        let next = &frame.chunk;
        let previous = self.frames.iter().rposition(|(other, _)| other.partition == frame.partition);
        // Merge only if the offsets are adjacent, and the definitions (`index`) and the ranges are the same.
        let continued = previous.filter(|at| {
            let (Frame { chunk, .. }, previous_ranges) = &self.frames[*at];
            chunk.to == next.from && chunk.index == next.index && Arc::ptr_eq(previous_ranges, ranges)
        });
        let at = match continued {
            Some(at) => at,
            None => {
                // Start an empty frame, into which the new one is merged below.
                let chunk = DecodedChunk { deltas: Default::default(), rows: RowBatch::default(), ..*next };
                self.frames.push((Frame { chunk, ..*frame }, Arc::clone(ranges)));
                self.frames.len() - 1
            }
        };

        // The merged chunk ends in the state of the new one, and sums the counter increments (`deltas`).
        let chunk = &mut self.frames[at].0.chunk;
        chunk.to = next.to;
        chunk.max_after = next.max_after;
        chunk.last_after = next.last_after;
        chunk.deltas += &next.deltas;

        self.bytes -= chunk.rows.bytes();
        for row in rows {
            chunk.rows.copy(row);
        }
        self.bytes += chunk.rows.bytes();
        self.rows += rows.len();
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.rows >= SHARD_BATCH_ROWS_MAX
            || self.bytes >= SHARD_BATCH_BYTES_MAX
            || self.frames.len() >= SHARD_BATCH_FRAMES_MAX
    }

    /// The frames in the order in which they must be applied, each with the ranges that it advances.
    #[must_use]
    pub fn frames(&self) -> &[(Frame, Arc<RangeSet>)] {
        &self.frames
    }
}
