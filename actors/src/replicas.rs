//! Protocol F: which ranges a node restores, serves and drops, and for which it may have effects.
//!
//! ```text
//!         wanted           restored            caught up         unwanted          detached
//! Absent -------> Restoring -------> CatchingUp --------> Serving -------> Draining -------> Absent
//!                     ^------ shard lost --+-----------------+
//! ```
//!
//! The [`ReplicaTable`] decides. It takes [`ReplicaEvent`]s, returns [`ReplicaCommand`]s, and is published as a
//! [`ReplicaView`] with its [`EffectRights`]. The [`RangeController`] connects it to ownership and placement; server
//! and simulator drive that.

mod command;
mod controller;
mod entry;
mod install;
mod table;
mod view;

pub use command::{ReplicaCommand, ReplicaEvent, RestoreCause, RestoreId};
pub use controller::{ControllerEffect, RangeController};
pub use entry::{ReplicaDemand, ReplicaRole};
pub use install::InstallRequest;
pub use table::ReplicaTable;
pub use view::{EffectRights, ReplicaState, ReplicaView};
