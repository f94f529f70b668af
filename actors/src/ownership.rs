//! Protocol C: leases, claims, commits, transfers and takeovers.
//!
//! A node may act on a range only while its lease is valid and the range's manifest names it as owner.
//!
//! [`LeaseHolder`] renews this incarnation's lease; [`Observer`] and [`Takeover`] fence that of a failed one. Per
//! range, [`Claim`] acquires ownership, [`Commit`] writes a snapshot or releases the range, [`planned_move`] hands it
//! over, and [`Tenure`] runs one of these at a time. [`Restore`] reads a snapshot back. The positions of idle ranges
//! are stored in the lease, so fencing freezes them (traces C4 to C6).

pub mod claim;
pub mod commit;
pub mod control;
mod effect;
pub mod engine;
pub mod garbage;
mod lease_holder;
mod message;
mod observer;
pub mod placement;
pub mod planned_move;
mod restore;
#[cfg(test)]
pub(crate) mod script;
mod takeover;
pub mod tenure;

pub use claim::Claim;
pub use commit::{Commit, CommitError, Known, Snapshot};
pub use effect::{Conclusion, Effect};
pub use lease_holder::{Lapse, LeaseHolder, Progress};
pub use message::Message;
pub use observer::Observer;
pub use restore::Restore;
pub use takeover::{Cleared, Takeover};
pub use tenure::{MoveError, Role, Tenure};
