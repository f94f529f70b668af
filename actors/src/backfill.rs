//! The decisions of a backfill (`docs/internals/protocols.md`, section G). The server and the simulator do the I/O.
//!
//! A backfill computes new features from past events, in three steps:
//!
//! 1. An entry in the control log (the numbered changes of the definitions) begins the backfill.
//! 2. Hidden *prepared views* are built from imported files, the event history and the topic, until they catch up with
//!    live ingest. Meanwhile, the existing views serve reads as before.
//! 3. A second entry, the *switch*, moves reads to the prepared views.
//!
//! The modules:
//!
//! - `seam` checks that no events are missing between an import and the topic.
//! - `start` finds the offset from which each partition is read.
//! - `stretch` chooses the records that a node reads next.
//! - `progress` measures how far a node is.
//! - `switch` decides when the cluster can switch.
//! - `fills` handles the lookups of derived sources.
//! - `new_paths` counts the past records that lack a new or changed path.

pub mod fills;
mod new_paths;
mod progress;
mod seam;
mod start;
mod stretch;
mod switch;

pub use self::new_paths::NewPathCounts;
pub use self::progress::BackfillProgress;
pub use self::seam::{ImportProposal, ImportSeam, LackingEvents, SeamPass};
pub use self::start::{PartitionPast, RetainedLog, needed_from, views_before};
pub use self::stretch::{BackfillDecoder, BackfillStretch, StretchOrigin};
pub use self::switch::{BackfillEnvironment, BackfillTick, BackfillTracker, is_coordinator, may_switch};

#[cfg(test)]
mod tests;
