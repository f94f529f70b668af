//! A node as part of a cluster.
//!
//! [`gossip`] detects members and failures, [`peers`] exchanges heartbeats, rows and reads, [`ownership`] runs the
//! ownership engine against the object store, [`replicas`] adds and removes ranges, and [`snapshots`] writes and
//! restores them. [`joining`] checks that a starting node has the right store.

pub mod gossip;
pub mod joining;
pub mod ownership;
pub mod peers;
pub mod replicas;
pub mod snapshots;
