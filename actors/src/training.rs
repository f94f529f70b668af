//! Training sets: computes the results of past reads from logged events, with the same shard code as serving.
//!
//! The *spine* lists the keys and times of a training set. Each read that it requests is a *query*. The work has two
//! steps, which may run on different machines.
//!
//! 1. Decode the records of each partition in offset order (`history`; `drafts` does most of this in parallel). Select
//!    the rows of the requested keys (`filter`), and distribute them over buckets (`rows`). Summarize what else is
//!    needed from the log (`facts`, `timeline`, `counted`).
//! 2. Replay each bucket (`replay`). Drop repeated events (`duplicates`), order the rows by the queries that must see
//!    them (`schedule`), and pass one entity at a time through a shard.
//!
//! A read depends on its rows, and also on T, the maximum event time of its source. The mode determines both:
//!
//! - *As known*: the rows that were visible to the query, and the T of that moment (`clocks`). So tiling, rounding and
//!   rejections match those of the serving node.
//! - *As happened*: all events before the evaluation time, regardless of arrival. T is just before that time, so no
//!   read is out of range or rounded.
//!
//! `event_rows` makes a spine from the events of a source. `in_memory` runs both steps for small inputs.
//! `import_stages` tells which imported rows a served reply has seen.

mod clocks;
mod counted;
mod drafts;
mod duplicates;
mod event_rows;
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
pub use counted::CountedMeasure;
pub use drafts::{DraftBatch, RecordDrafter, RecordOrigin};
pub use event_rows::{EventCollector, EventPlace, EventRows};
pub use facts::{HistoryFacts, PartitionSpan, ViewEvents};
pub use filter::KeyFilter;
pub use history::{AcceptedDrafts, EventOrder, PartitionStart, TrainingHistory, TrainingHistoryError};
pub use import_stages::{ImportStages, ServedImport, import_of};
pub use in_memory::MemorySpillFile;
pub use queries::{
    QueryAppender, QueryHandler, QueryScope, TrainingMode, TrainingQueries, VisibilityCutoff, VisibleEnd,
};
pub use replay::{ReplayCounts, ReplayShard, TrainingPart, TrainingReplay};
pub use result_batch::{QueryResult, ResultBatch};
pub use rows::{EventChunk, KeyBuckets, RowBuckets, SpillFile};
pub use timeline::LabelTimeline;
