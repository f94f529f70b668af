//! A deterministic simulator that runs the product's decision logic under faults. Only [`cli`] may use the real clock,
//! threads or files.
//!
//! ```text
//! seed -> scenario -> plan (JSON) -> world: heap, log, store, net, clocks, nodes -> facts -> invariants -> report
//! ```
//! Reading order: [`plan`], [`scenarios`], [`world`], [`invariants`], [`report`], [`cli`]. [`workload`] generates
//! records for the ingest benchmarks, [`served`] the served values that training sets are compared with. [`windows`]
//! tests random definitions against the reference implementation. [`model`] is an exhaustive model checker for
//! ownership. [`tables`] has a world of its own for the loaders of tables, [`changes`] one for rows that change,
//! [`derived`] one for derived sources, [`replacement`] one for replaced sources, and [`truncation`] one for a log that
//! loses records. [`shrink`] reduces a failing plan, and [`timeline`] is the report of one run.

pub mod changes;
pub mod cli;
mod definitions;
pub mod derived;
pub mod environment;
pub mod invariants;
mod loaders;
pub mod model;
pub mod plan;
pub mod random;
pub mod replacement;
pub mod report;
pub mod scenarios;
pub mod served;
pub mod shrink;
pub mod sinks;
pub mod tables;
pub mod timeline;
pub mod truncation;
pub mod windows;
pub mod workload;
pub mod world;
