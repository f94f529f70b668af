//! Black-box tests of the real binary against real servers, in one test binary.

#![expect(clippy::expect_used, reason = "a test that cannot go on says why and ends")]

mod command_line;
mod demo;
mod digest;
mod durable;
mod eval;
mod cluster;
mod harness;
mod kafka;
mod kills;
mod on_demand;
mod ops;
mod released;
#[cfg(feature = "tls")]
mod secure;
mod store;
mod telemetry;
