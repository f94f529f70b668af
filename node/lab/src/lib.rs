//! Tools that exercise the server: [`mod@bench`], [`demo_modes`] and their parts in [`demo`], [`selftest`], [`load`],
//! [`chaos`] and the proofs of [`operators`]. They use the workloads of the simulator and compare values with the
//! reference implementation.

pub mod bench;
pub mod certificates;
pub mod chaos;
pub mod cpu;
pub mod demo;
pub mod demo_modes;
pub mod load;
pub mod operators;
pub mod outcome;
pub mod processes;
pub mod selftest;
pub mod served;
pub mod sink_check;
#[cfg(test)]
mod tests;
