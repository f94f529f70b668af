//! Protocol C: lease, claim, planned move, takeover, the four outcomes of a conditional write. Knows no store client.
//!
//! A node's right to act is its lease; its right to a range is the range's manifest; effects need both at the same instant.
//!
//! [`LeaseHolder`] keeps the right of this life, [`Observer`] and [`Takeover`] end that of a dead one. Per range, [`Claim`]
//! takes, [`Commit`] makes durable or releases, [`planned_move`] hands over, and [`Tenure`] does one of them at a time.
//! [`Restore`] reads back what was made durable. A range without news writes nothing: the node's lease says where it stands,
//! and so fencing the one freezes the other (C4 to C6).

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
