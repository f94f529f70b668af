//! The decisions of a backfill (PROTOCOLS G). The server and the simulator do the I/O.
//!
//! ```text
//! entry k   live frames  -> served views, as before
//!           import, event history, log -> backfill frames -> prepared views, until live frames take over
//! entry m   the prepared ladders answer
//! ```
//! `seam` compares an import with the topic. `start` finds where a partition is read from, `stretch` what a node reads
//! next, `progress` how far it is, and `switch` when all can switch. `fills` adds what derived sources need.

pub mod fills;
mod progress;
mod seam;
mod start;
mod stretch;
mod switch;

pub use self::progress::BackfillProgress;
pub use self::seam::{ImportProposal, ImportSeam, SeamPass};
pub use self::start::{PartitionPast, RetainedLog, needed_from, views_before};
pub use self::stretch::{BackfillDecoder, BackfillStretch, StretchOrigin};
pub use self::switch::{BackfillEnvironment, BackfillTick, BackfillTracker, is_coordinator, may_switch};

#[cfg(test)]
mod tests;
