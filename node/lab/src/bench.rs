//! Figures with their limits beside them, measured in the same run. Knows no command line.

pub mod cpu;
pub mod durable;
pub mod fold;
pub mod history;
pub mod ids;
pub mod ingest;
pub mod memory;
pub mod read;
mod rows;
pub mod six;
pub mod traffic;
pub mod training;
pub mod windows;

use featuregrid_protocol::definition;
use featuregrid_protocol::diagnostics::mistake::Mistakes;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_simulations::workload::w1::DEFINITIONS;

/// A figure with so many digits after the point.
#[must_use]
pub fn round(value: f64, digits: i32) -> f64 {
    let power = 10_f64.powi(digits);
    (value * power).round() / power
}

/// W1's plan: one view by user, thirty features.
///
/// # Errors
/// Never, unless the definitions and this release disagree.
pub fn plan() -> Result<Plan, Mistakes> {
    definition::compile(DEFINITIONS, "W1", None, ControlIndex(0))
}
