//! Benchmarks. Each result comes with a baseline (its "limit") that is measured in the same run.
//!
//! - In-process: `decode`, `fold`, `windows`, `operators`, `memory`, `ids`, `history`, `training`, `sinks`.
//! - With a running node: `ingest` (in `stages`, and in each of the `formats`), `read`, `durable`, `scale`, `cluster`.
//! - Support: `rows` (synthetic frames), `six_windows` (definitions), `topic`, `traffic` (events and reads).

pub mod cluster;
pub mod decode;
pub mod durable;
pub mod fold;
pub mod formats;
pub mod history;
pub mod ids;
pub mod ingest;
pub mod memory;
pub mod operators;
pub mod read;
mod rows;
pub mod scale;
pub mod sinks;
pub mod six_windows;
pub mod stages;
pub(crate) mod topic;
mod traffic;
pub mod training;
pub mod windows;

use featuregrid_protocol::definition;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_simulations::workload::w1::DEFINITIONS;

/// The plan of workload W1: one view by user with thirty features.
pub fn plan() -> Result<Plan, DefinitionErrors> {
    definition::compile(DEFINITIONS, "W1", None, ControlIndex(0))
}
