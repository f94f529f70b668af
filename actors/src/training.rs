//! Training sets: computes the results of past reads from logged events, with the same shard code as serving.
//!
//! - `queries`: the reads that the spine requests.
//! - `history`: decodes the records of all partitions, in offset order. `drafts` does most of that in parallel.
//! - `retention`: selects the rows to retain. `unsorted` finds duplicates among records that are in no order.
//! - `rows`, `visibility`: the retained rows, and the partition positions visible to each query.
//! - `replay`: replays one entity at a time through a shard and evaluates its queries.
//!
//! *As known*, the shard gets the rows below each query's offsets, so T, tiling, rounding and rejections match those of
//! the serving node. *As happened*, it gets all events before the evaluation time, regardless of arrival, and T is just
//! before that time, so no read is out of range or rounded.

mod drafts;
mod history;
mod queries;
mod retention;
mod rows;
mod unsorted;
mod visibility;
mod replay;

pub use drafts::{DraftBatch, RecordDrafter, RecordOrigin};
pub use history::{AcceptedDrafts, EventOrder, TrainingHistory, TrainingHistoryError};
pub use queries::{QueryHandler, TrainingMode, TrainingQueries, VisibilityCutoff};
pub use replay::{ReplayShard, TrainingPart};
pub use retention::ViewEvents;
