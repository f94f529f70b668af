//! The lifecycle of replicas (PROTOCOLS F): which ranges a node restores, serves and drops, and for which ranges it may
//! have external effects, such as sending sink records.
//!
//! ```text
//!         wanted           restored            caught up         unwanted          detached
//! Absent -------> Restoring -------> CatchingUp --------> Serving -------> Draining -------> Absent
//!                     ^------ shard lost --+-----------------+
//! ```
//!
//! The [`ReplicaTable`] makes the decisions. It accepts [`ReplicaEvent`]s, returns [`ReplicaCommand`]s, and is
//! published as a [`ReplicaView`] with its [`EffectRights`]. The [`RangeController`] connects the table to ownership
//! and placement. Both the server and the simulator drive the controller.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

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
