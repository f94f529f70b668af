//! Black-box tests of the real binary against real servers, in one test binary.

mod client;
mod cluster;
mod command_line;
mod definitions;
mod demo;
mod digest;
mod durable;
mod eval;
mod explode;
mod fields;
mod files;
mod fuzz_targets;
mod harness;
mod kafka;
mod kills;
mod on_demand;
mod ops;
mod released;
mod schemas;
mod secure;
mod store;
mod telemetry;
