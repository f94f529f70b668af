//! Chaos testing: injects faults into a cluster of real processes, and checks the values that the cluster serves.
//!
//! A [`run`] of `featuregrid chaos` takes a [`plan`] of faults and a [`sample`] of records. It rewrites the
//! `definitions` for its own `servers`, and starts a cluster in which the [`injector`] causes the faults, some of them
//! through [`node_faults`]. Meanwhile `load` appends and reads, and at the end `replay` checks the replies.
//!
//! The injector also runs the plans of `featuregrid demo`: a part of those faults for `--chaos`, and the [`kills`] of a
//! single node at crash points. Benchmarks and self-tests use it to start their clusters and to wait for them.

mod definitions;
pub mod injector;
pub mod kills;
mod load;
pub mod node_faults;
pub mod plan;
mod replay;
pub mod run;
pub mod sample;
mod servers;
