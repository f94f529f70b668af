//! Sinks under test: a simulated [`destination`], the [`expected`] records, a [`rig`] that runs the engine without a
//! cluster, the exhaustive search of [`handover`], and the scenario [`restore`].

pub mod destination;
pub mod expected;
pub mod handover;
pub mod restore;
pub mod rig;
#[cfg(test)]
mod tests;

/// A source and its views, to which a test appends `sinks`.
pub const DEFINITIONS: &str = include_str!("definitions/sinks.yaml");
