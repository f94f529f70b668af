//! The logic of derived sources (`docs/internals/protocols.md`, section L).
//!
//! A derived source enriches the events of its parent with values that are looked up in tables or views. One *loader*
//! makes each lookup and writes the result to a log, so that all replicas see the same value. A *fill* computes the
//! lookups of past events. An approximate value gets a *mark*, and a *repair* recomputes it later.
//!
//! ```text
//! log of the parent --> loader --> derived log --> log reader --> shards, history
//!                         | reads                                            |
//!                    tables, views         fill: the same reads of the past -+-> backfills, training sets
//! ```
//!
//! - `evaluator` decides which reads an event needs and what their answers mean, for the loader and for fills.
//! - `event` tracks the progress of one event's lookups.
//! - `loader` batches the reads, and `partition` turns the parent's records into the files of the derived log.
//! - `lanes` orders the writes of several nodes, each of which bundles the files of its partitions.
//! - `repair` finds the marked values to recompute, and `repair_schedule` decides when, within a `repair_budget`.
//! - `lost_hits` reports the values that a fill no longer finds, and `premature` those that it has read too early.

mod evaluator;
mod event;
mod lanes;
mod loader;
mod lost_hits;
mod partition;
mod premature;
mod read_time;
mod repair;
mod repair_budget;
mod repair_schedule;

pub use self::evaluator::{LookupEvaluator, LookupRead};
pub use self::event::EventLookups;
pub use self::lanes::KnownLanes;
pub use self::loader::{DerivedLoader, LookupBatch};
pub use self::lost_hits::LostHits;
pub use self::premature::PrematureLookups;
pub use self::repair::DueRepair;
pub use self::repair_budget::RepairBudget;
pub use self::repair_schedule::{RepairDelay, RepairEnd, RepairSchedule};

#[cfg(test)]
mod tests;
