//! The object store, which holds the control log, leases, manifests and snapshots.
//!
//! [`object`] defines the interface; [`s3`], [`local`] and [`memory`] implement it, and [`open`] selects one. [`meter`]
//! counts requests, [`kept`] caches snapshots on disk, and [`selftest`] checks conditional writes.

pub mod decided;
pub mod kept;
#[cfg(feature = "plants")]
pub mod lethal;
pub mod local;
pub mod memory;
pub mod meter;
pub mod object;
pub mod once;
pub mod open;
pub mod prices;
pub mod read;
mod s3;
pub mod selftest;
pub mod settings;
#[cfg(test)]
mod suite;
