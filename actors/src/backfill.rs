//! The decisions of a backfill (PROTOCOLS G). The server and the simulator do the I/O.
//!
//! A backfill computes new features from past events. The state is built in hidden *prepared views*, between two
//! entries of the control log: entry k begins the backfill, and entry m switches reads to the new state.
//!
//! ```text
//! entry k   live frames  -> served views, as before
//!           import, event history, log -> backfill frames -> prepared views, until live frames take over
//! entry m   the prepared ladders answer
//! ```
//!
//! - `seam` checks that no events are missing between an import and the topic.
//! - `start` finds the offset from which each partition is read.
//! - `stretch` chooses the records that a node reads next.
//! - `progress` measures how far a node is.
//! - `switch` decides when the cluster can switch.
//! - `fills` handles the lookups of derived sources.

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
