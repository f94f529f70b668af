//! Runs erasure passes over a store in memory. The expected results follow from `docs/reference/erasure.md`.

mod progress;
mod released;
mod removal;
mod rig;
