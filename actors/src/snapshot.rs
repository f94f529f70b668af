//! Snapshot policy: when a range is snapshotted ([`scheduler`]), whether as a base or a delta ([`compaction`]), and how
//! it is restored ([`mod@rebuild`]).

pub mod scheduler;
pub mod compaction;
pub mod rebuild;

pub use rebuild::{RangeLoader, RebuildError, rebuild};
