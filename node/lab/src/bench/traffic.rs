//! Open-loop reads and events for benchmarks of a running node. Each operation has a scheduled time that does not
//! depend on earlier operations, and its latency counts from then.
//!
//! - `cases`: request shapes (entities x features).
//! - `clients`: gRPC clients.
//! - `latency`: percentiles and medians.
//! - `load`: appends events at a fixed rate.
//! - `pace`: the open-loop timer.

pub(super) mod clients;
pub(super) mod cases;
pub mod latency;
pub(super) mod load;
pub(crate) mod pace;

use featuregrid_base::clock;
use featuregrid_protocol::time::{Span, Timestamp};

/// The current time in whole milliseconds, for event generators.
pub(super) fn now() -> Timestamp {
    clock::wall().floor(Span::millis(1))
}
