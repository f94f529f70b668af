//! Range ownership (protocol C): leases, claims, commits, transfers and takeovers. [`engine`] runs them for one node,
//! together with the [`control`] log (protocol B) and the [`garbage`] collector; [`placement`] selects the owners.
//!
//! A *range* is an interval of key hashes, and its *manifest* is the stored object with its owner and its snapshot. A
//! *lease* is the time-limited right of one process to write. A node may act on a range only while its lease is valid
//! and the range's manifest names it as owner.
//!
//! Leases:
//! - [`LeaseHolder`] renews the lease of this process.
//! - [`LeaseObserver`] and [`LeaseTakeover`] detect a failed process and end (*fence*) its lease.
//! - `lease_survey` finds the open leases, and `lease_collector` deletes old ones.
//!
//! Ranges:
//! - [`RangeClaim`] acquires ownership.
//! - [`ManifestCommit`] writes a snapshot or releases the range.
//! - [`transfer`] hands the range over to another node.
//! - [`RangeOwnership`] runs one of these three at a time.
//! - [`RangeRestore`] reads a snapshot back.
//!
//! The protocols are specified in `docs/internals/protocols.md`.

pub mod claim;
pub mod commit;
pub mod control;
mod effect;
pub mod engine;
pub mod garbage;
mod lease_collector;
mod lease_holder;
mod lease_survey;
mod message;
mod observer;
pub mod placement;
pub mod transfer;
mod restore;
#[cfg(test)]
pub(crate) mod script;
mod takeover;
pub mod range_ownership;

pub use claim::RangeClaim;
pub use commit::{CommitError, EncodedSnapshot, ManifestCommit, VersionedManifest};
pub use effect::{OwnershipEffect, ProposalOutcome};
pub use lease_holder::{LeaseHolder, LeaseLoss, ProgressSource};
pub use lease_survey::EndedLeases;
pub use message::OwnershipMessage;
pub use observer::LeaseObserver;
pub use range_ownership::{RangeOwnership, RangeRole, TransferError};
pub use restore::RangeRestore;
pub use takeover::{FencedNodes, LeaseTakeover};
