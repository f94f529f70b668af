//! Sinks under test: a simulated [`destination`], the [`expected`] records, a [`rig`] that runs the engine without a
//! cluster, and the exhaustive search of [`handover`].

pub mod destination;
pub mod expected;
pub mod handover;
pub mod rig;
#[cfg(test)]
mod tests;

/// A source and its views, to which a test appends `sinks`.
pub const DEFINITIONS: &str = include_str!("definitions/sinks.yaml");
