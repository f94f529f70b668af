//! Training sets: computes the results of past reads from logged events, with the same shard code as serving.
//!
//! The *spine* lists the keys and times of a training set, and `queries` has the reads that it requests. The work has
//! two steps, which may run on different machines.
//!
//! 1. `history` decodes the records of each partition in offset order, and `drafts` does most of that in parallel. The
//!    rows that pass the `filter` go into the buckets of `rows`, and the rest is summed up in `facts` and a
//!    `timeline`.
//! 2. `replay` takes one bucket. It drops the `duplicates`, orders the rows by the `schedule` of their queries, and
//!    passes one entity at a time through a shard. `in_memory` joins both steps for small inputs.
//!
//! A read depends on T, the maximum event time of its source. In the mode *as known*, the shard gets the rows that were
//! visible to each query, and the T that `clocks` finds for it. So tiling, rounding and rejections match those of the
//! serving node. In the mode *as happened*, the shard gets all events before the evaluation time, regardless of
//! arrival, and T is just before that time, so no read is out of range or rounded.
//!
//! `import_stages` tells which imported rows a reply has seen.

mod clocks;
mod drafts;
mod duplicates;
mod facts;
mod filter;
mod history;
mod import_stages;
mod in_memory;
mod queries;
mod replay;
mod result_batch;
mod rows;
mod schedule;
mod timeline;

pub use clocks::{ClockAdvance, PartitionCutoff, QueryClocks};
pub use drafts::{DraftBatch, RecordDrafter, RecordOrigin};
pub use facts::{HistoryFacts, PartitionSpan, ViewEvents};
pub use filter::KeyFilter;
pub use history::{AcceptedDrafts, EventOrder, PartitionStart, TrainingHistory, TrainingHistoryError};
pub use import_stages::{ImportStages, ServedImport, import_of};
pub use in_memory::MemorySpillFile;
pub use queries::{QueryHandler, QueryScope, TrainingMode, TrainingQueries, VisibilityCutoff, VisibleEnd};
pub use replay::{ReplayCounts, ReplayShard, TrainingPart, TrainingReplay};
pub use result_batch::{QueryResult, ResultBatch};
pub use rows::{EventChunk, KeyBuckets, RowBuckets, SpillFile};
