//! The transfer of a range between live nodes (PROTOCOLS C7): there is always a serving replica and never two owners.
//! `source` and `target` track the phases of the two sides; [`RangeOwnership`](super::RangeOwnership) performs the
//! writes.
//!
//! ```text
//! source: prepare ->            stop effects, final snapshot, release by CAS -> released ->        hint 10 s -> forget
//! target:         stand by, catch up ->                                                   claim by CAS ->
//! ```
//! Each phase has a deadline, and aborting at any point leaves an owner: the source before the release; after it, the
//! target claims or the source reclaims. Messages only reduce latency: both sides repeat them, and the manifest
//! decides.

mod source;
mod target;

pub use source::{TransferPhase, TransferSource};
pub use target::TransferTarget;
