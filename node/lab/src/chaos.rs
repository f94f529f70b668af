//! Faults for real processes: a [`schedule`] for a cluster, and `kills` of a single node at crash points.

pub mod kills;
pub mod schedule;
