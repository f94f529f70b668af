//! Clients and events at a rate, for every bench of a running node. Open loop: what is due is due at its own time, whatever
//! became of what was before it, and its latency counts from then. Knows no figure.
//!
//! ```text
//! cases      what is asked: entities x features            pace       calls when something is due
//! ask        the clients of the node                       load       events at a rate into the log
//! latency    percentiles of a round, medians of rounds
//! ```

pub(super) mod ask;
pub(super) mod cases;
pub mod latency;
pub(super) mod load;
pub(crate) mod pace;

use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_server::clock;

/// A present instant for generators: whole milliseconds.
pub(super) fn now() -> Timestamp {
    clock::wall().floor(Span::millis(1))
}
