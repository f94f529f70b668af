//! Reads what a cluster has stored about itself: its [`control_log`] and the [`manifests`] of its ranges.

pub mod control_log;
mod damaged_object;
pub mod manifests;

pub use self::damaged_object::DamagedObject;
