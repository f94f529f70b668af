//! The decisions of derived sources (PROTOCOLS L).
//!
//! ```text
//! log of the parent --> loader --> derived log --> log reader --> shards, history
//!                         | reads                                            |
//!                    tables, views         fill: the same reads of the past -+-> backfills, training sets
//! ```
//!
//! The `evaluator` decides which reads an `event` needs and what their answers mean, for the `loader` and for fills
//! alike. A `partition` of the loader turns the records of the parent into segments. `repair` decides when marked
//! values are computed again.

mod evaluator;
mod event;
mod loader;
mod partition;
mod repair;

pub use self::evaluator::{LookupEvaluator, LookupRead};
pub use self::event::EventLookups;
pub use self::loader::{DerivedLoader, LookupBatch};
pub use self::repair::{DueRepair, RepairSchedule};

#[cfg(test)]
mod tests;
