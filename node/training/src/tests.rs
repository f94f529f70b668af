//! Builds small training sets from temporary files. The expected values follow from `docs/reference/training-sets.md`.

mod limits;
mod outputs;
mod point_in_time;
mod reports;
mod rig;
mod spines;
