//! The transfer of a range between live nodes (PROTOCOLS C7): there is always a serving replica and never two owners.
//! `source` and `target` track the phases of the two sides; [`RangeOwnership`](super::RangeOwnership) performs the
//! writes.
//!
//! 1. The source, which owns the range, asks the target to prepare. The target loads a replica and catches up.
//! 2. The source uploads a final snapshot, and stops the range's external output, such as sink records.
//! 3. The source *releases* the range by a conditional write of its manifest, the stored object that names the owner.
//! 4. The target *claims* the range by another conditional write.
//! 5. For 10 s, the source refers reads to the target. The source may then drop its replica.
//!
//! A transfer that times out still leaves an owner. Before the release, the source remains the owner. After the
//! release, the source claims the range back unless the target has claimed it. Messages only reduce latency, because
//! the manifest decides.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

mod source;
mod target;

pub use source::{TransferPhase, TransferSource};
pub use target::TransferTarget;
